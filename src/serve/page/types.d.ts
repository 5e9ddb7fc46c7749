// The fields of the API's responses that the page reads. ../openapi.json describes them.

export type Command = 'approve' | 'retry' | 'resume' | 'pause' | 'rollback' | 'cancel';

export type Author = { by?: string | null; attribution?: string; why?: string | null };

export type Notice = {
  code: string;
  severity: 'alert' | 'warning' | 'info';
  node?: string;
  title?: string;
  message: string;
  remedy?: string;
  command?: string;
  inSteps?: boolean;
  since?: string;
  orEarlier?: boolean;
  nextTry?: string;
};

export type Step = { action: string; text?: string; command?: string; alternative?: boolean };

export type Reason = { code: string; found: string; wanted: string; remedy: string };

export type Failure = {
  code?: string;
  cause?: string;
  remedy?: string;
  ec2Message?: string;
  details?: string[];
  output?: string[];
  steps?: Step[];
};

/** A node, as its update's stream has it. */
export type RecordedNode = {
  name: string;
  type: string;
  fromType: string;
  toType: string;
  result: string;
  plannedRole: string;
  seconds: { total: number };
};

/** A node, as the latest poll has it. */
export type PolledNode = {
  name: string;
  state: string | null;
  availability: string;
  needsAttention: boolean;
  version?: string;
  instanceType?: string;
  tlsError?: string;
};

export type Waiver = Author & { check: string; node: string | null };

export type Update = Author & {
  update: string;
  cluster: string | null;
  what: string;
  summary: string;
  heading: { state: string; subject: string; progress: string; timeLeft: string };
  pause?: string;
  state: string;
  verdict: string;
  code?: string;
  remedy?: string;
  requestedAt: string | null;
  notBefore?: string;
  worker: string | null;
  takeover?: { at: string; attribution: string };
  operation?: { name: string };
  canary?: object;
  rollback?: object;
  rollbackOf?: string;
  cancelling: boolean;
  inHand: string | null;
  nodes: RecordedNode[];
  nodeStatus: Record<string, { state: string; label: string }>;
  notRunning: string[];
  next: string[];
  notices: Notice[];
  steps?: Step[];
  waiting?: { code: string; detail: string; remedy?: string };
  waitingNumbers?: string;
  upcomingApproval?: string;
  failure?: Failure;
  taskFailure?: { message: string; output: string[] };
  reasons?: Reason[];
  waivers?: Waiver[];
  doneBy?: string;
  writesWarning?: string;
  drift?: { message: string; ignored?: boolean; nodes: { node: string; type: string }[] };
  unmeasuredSeconds?: number;
  notUndoneMessage?: string;
  commands: Command[];
  recommended?: Command;
  does: Partial<Record<Command, string>>;
  rollbackSteps?: { node: string; role?: string; fromType: string; toType: string }[];
  awaits: number | null;
  awaitedGate: string | null;
  pauseRevision?: number;
  lastRevision?: number;
  retrySkips?: string;
};

export type Booking = Author & {
  update: string;
  what: string;
  dueAt: string;
  warning?: Notice;
  prospect?: string;
  prospectTime?: string;
  commands: ('move' | 'cancel')[];
};

export type AttentionItem = { kind: string; title: string; update?: string; since?: string };

export type Freeze = Author & { until: string };

export type Cluster = {
  name: string;
  summary?: string;
  brief?: string;
  trouble: string | null;
  attention?: 'alert' | 'approval';
  needsOperator?: AttentionItem[];
  notices: Notice[];
  steps?: Step[];
  nodes: PolledNode[];
  frozen?: Freeze;
  freezeRevision?: number;
  awsEvents?: { what: string; command: string }[];
  commands: ('start' | 'freeze' | 'thaw')[];
  bookings?: Booking[];
  runnable?: string[];
  idle?: boolean;
  update: Update | null;
};

export type Clusters = {
  at: string;
  readAt: string | null;
  worker: string;
  you: string;
  may: string[];
  clusters: Cluster[];
};

export type Summary = Author & {
  update: string;
  cluster: string;
  what: string;
  state: string;
  verdict: string;
  requestedAt: string | null;
  dueAt?: string;
  seconds: number;
  notRunning: string[];
  warnings?: object[];
};

export type Updates = { complete: boolean; loading: boolean; updates: Summary[] };

export type StoredEvent = {
  revision: number;
  at: string;
  type: string;
  node: string | null;
  what: string;
  data: { newLeader?: string; by?: string } | null;
};

/** A check's result, or a reason to refuse a request. `message` is `found`, after the node's name if it lacks that. */
export type Finding = {
  code: string;
  found: string;
  message?: string;
  wanted?: string;
  remedy?: string;
  node?: string;
  outcome?: string;
  severity?: string;
  waivedBy?: string;
};

export type TypeSize = { type: string; vcpus: number | null; memoryBytes: number | null; burstable: boolean };

export type Plan = {
  verdict: 'ready' | 'readyWithWarnings' | 'refused';
  cluster: string;
  targetInstanceType: string | null;
  digest: string | null;
  spec: { operation: { name: string; command?: string }; canary?: { seconds: number } };
  reasons: Reason[];
  checks: Finding[];
  waivable?: string[];
  hint?: string;
  steps: {
    node: string;
    role: string;
    fromType: string;
    toType: string;
    fromVersion?: string;
    toVersion?: string;
    outOfServiceSeconds: number | null;
    already?: string;
  }[];
  elections: number;
  hasWork: boolean;
  bookings?: Booking[];
  gates?: string[];
  fallbackTypes?: string[];
  notBefore?: string;
  begins: string | null;
  opens: string[];
  notes: string[];
  caveats?: string[];
  erases?: string;
  queued?: Notice;
  sizes: {
    node: string;
    load: number | null;
    memoryBytes: number | null;
    diskFreeBytes: number | null;
    diskBytes: number | null;
    now: TypeSize;
    then: TypeSize;
  }[];
};
