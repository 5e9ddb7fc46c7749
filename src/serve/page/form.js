// The form that describes a new update.

/** @import { Cluster, Clusters } from './types.js' */
import { showError } from './advice.js';
import { send } from './api.js';
import { $, button, dialog, el, element, input, show } from './dom.js';
import { openPlan, startPlanning } from './plan-dialog.js';
import { fieldValue, now, timeZone } from './text.js';

/** What precedes a command's name in the value of its option. */
const COMMAND = 'Command:';

const START_TIME_PASSED =
  'The start time has passed, so the update would start now. Check whether it should wait for an approval, and show ' +
  'its plan again.';

const form = element('start-form', HTMLFormElement);
const operation = element('start-what', HTMLSelectElement);
const days = element('start-when', HTMLSelectElement);
const moreOptions = element('start-more', HTMLDetailsElement);

let cluster = '';
let mayApprove = false;
let hasChosenGate = false;

const isResize = () => operation.value === 'Ec2InstanceTypeUpdate';

/** The chosen gate. The one before each node includes the leader. */
function gate() {
  if (input('start-each').checked) return 'eachNode';
  return input('start-gate').checked ? 'beforeLeader' : undefined;
}

function operationFields() {
  const { value } = operation;
  if (value.startsWith(COMMAND)) return { strategy: 'Command', run: { command: value.slice(COMMAND.length) } };
  if (!isResize()) return { strategy: value };

  const fallbackTypes = input('start-fallback')
    .value.split(/[\s,]+/)
    .filter(Boolean);
  return {
    strategy: value,
    targetInstanceType: input('start-type').value.trim(),
    ...(fallbackTypes.length > 0 && { fallbackTypes }),
    ...(input('start-canary').value && { canary: { seconds: 60 * input('start-canary').valueAsNumber } }),
  };
}

function maintenanceWindow() {
  const [hour, minute] = input('start-time').value.split(':').map(Number);
  return { cron: `${minute} ${hour} * * ${days.value}`, minutes: 60 * input('start-hours').valueAsNumber, timeZone };
}

function request() {
  const nodes = input('start-nodes')
    .value.split(',')
    .map((name) => name.trim())
    .filter(Boolean);
  return {
    cluster,
    ...operationFields(),
    ...(nodes.length > 0 && nodes.join() !== 'all' && { nodes }),
    ...(input('start-at').value && { notBefore: new Date(input('start-at').value).toISOString() }),
    ...(days.value && { window: maintenanceWindow() }),
    ...(gate() && { gates: [gate()] }),
  };
}

/** Hides fields, and disables them, because a browser refuses a form whose hidden field is invalid. */
function showFields(/** @type {string} */ selector, /** @type {boolean} */ areShown) {
  for (const fields of form.querySelectorAll('fieldset')) {
    if (!fields.matches(selector)) continue;
    fields.hidden = !areShown;
    fields.disabled = !areShown;
  }
}

function refresh() {
  // Nobody may be there to approve during a window or at a start time.
  if (!hasChosenGate) input('start-gate').checked = !days.value && !input('start-at').value;
  showFields('.resize-only', isResize());
  showFields('#start-window', Boolean(days.value));
  const needsAnother = gate() && !mayApprove;
  show('gate-hint', needsAnother && 'Your token cannot approve this update, so someone else must approve.');
  show('start-wrong');
}

function showForm() {
  show('start-title', `Start an update of ${cluster}`);
  $('plan-form').hidden = true;
  form.hidden = false;
}

export function resetForm() {
  form.reset();
  moreOptions.open = false;
  hasChosenGate = false;
}

/** Opens the form. It keeps its values until an update has started, or the cluster or the user changes. */
export function openForm(/** @type {Clusters} */ seen, /** @type {Cluster} */ { name, runnable = [] }) {
  if (name !== cluster) resetForm();
  cluster = name;
  // `approve-others` does not cover the user's own update.
  mayApprove = seen.may.includes('approve');

  const option = (/** @type {string} */ command) => el('option', { value: COMMAND + command }, `Command: ${command}`);
  const chosen = operation.value;
  $('start-commands').replaceChildren(...runnable.map(option));
  $('start-commands').hidden = runnable.length === 0;
  if ([...operation.options].some(({ value }) => value === chosen)) operation.value = chosen;

  // An option that has a value must not be out of sight.
  moreOptions.open = [...moreOptions.querySelectorAll('input')].some(({ type, checked, value }) =>
    type === 'checkbox' ? checked : value,
  );
  input('start-at').min = fieldValue(now());
  startPlanning();
  refresh();
  showForm();
  dialog('start').showModal();
}

$('start-zone').textContent = timeZone;
$('start-gate').addEventListener('input', () => {
  hasChosenGate = true;
});
// A mistyped time in the past would start the update at once.
$('start-look').addEventListener('click', () => {
  input('start-at').min = fieldValue(now());
});
// A browser cannot show the error of a folded field.
moreOptions.addEventListener('invalid', () => moreOptions.setAttribute('open', ''), { capture: true });
$('start-leave').addEventListener('click', () => dialog('start').close());
form.addEventListener('input', refresh);
form.addEventListener('submit', async (event) => {
  event.preventDefault();
  const wanted = request();
  refresh();
  button('start-look').disabled = true;
  button('start-look').textContent = 'Running preflight checks…';
  try {
    await openPlan({
      cluster,
      plan: (fields) => send('api/plan', { ...wanted, ...fields }),
      start: (id, fields) => send(`api/updates/${id}`, { ...wanted, ...fields }, 'PUT'),
      // The form may be edited while the checks run.
      isWanted: () => JSON.stringify(wanted) === JSON.stringify(request()),
      back: () => {
        showForm();
        $('start-look').focus();
      },
      started: resetForm,
      startsNow: () => {
        input('start-at').value = '';
        refresh();
        showForm();
        show('start-wrong', START_TIME_PASSED);
        input('start-gate').focus();
      },
    });
  } catch (error) {
    showError('start-wrong', error);
  }
  button('start-look').disabled = false;
  button('start-look').textContent = 'Show plan';
});
