variable "name" {
  description = "The name of the state machine, and of the resources that belong to it. Each module in an account needs its own."
  type        = string
  default     = "esdb-rollout"

  validation {
    condition     = can(regex("^[A-Za-z0-9_-]{1,48}$", var.name))
    error_message = "Expected at most 48 letters, digits, hyphens and underscores."
  }
}

variable "image" {
  description = "The esdb-rollout image, with a tag or a digest."
  type        = string
}

variable "cpu_architecture" {
  description = "The image's architecture: X86_64 or ARM64."
  type        = string
  default     = "X86_64"
}

variable "subnet_ids" {
  description = "The subnets in which the task may run. They need a route to every node, and to AWS's APIs."
  type        = list(string)

  validation {
    condition     = length(var.subnet_ids) > 0
    error_message = "Expected at least one subnet with a route to the nodes."
  }
}

variable "security_group_ids" {
  description = "The task's security groups. By default, the module creates one that allows all outbound traffic."
  type        = list(string)
  default     = null

  validation {
    condition     = var.security_group_ids == null ? true : length(var.security_group_ids) > 0
    error_message = "Expected at least one security group from which the nodes accept connections. Omit the variable to have one created."
  }
}

variable "assign_public_ip" {
  description = "Whether the task gets a public address, which it needs in a subnet with neither NAT nor VPC endpoints."
  type        = bool
  default     = false
}

variable "configuration" {
  description = "The text of esdb-rollout.toml, for one cluster. It names each file as env:NAME, from `files` or `secrets`."
  type        = string

  validation {
    condition     = !can(regex("(?m)^[^#\\n]*(esdb|kurrentdb)(\\+discover)?://[^/?\\s]*@", var.configuration))
    error_message = "The connection string has a login, which Terraform and ECS would store as plain text. Put user:password into a secret, list that in `secrets` as LOGIN, and set credentials_file = \"env:LOGIN\"."
  }

  validation {
    condition     = length(distinct(regexall("(?m)^\\s*\\[clusters\\.([^.\\]]+)", var.configuration))) <= 1
    error_message = "The configuration has several clusters, so a recovery could not select one. Use one module for each cluster."
  }
}

variable "files" {
  description = "The contents of the files that are not secret, such as a CA certificate, by the NAME in env:NAME."
  type        = map(string)
  default     = {}
}

variable "secrets" {
  description = "The ARNs of the Secrets Manager secrets that hold the other files, by the NAME in env:NAME."
  type        = map(string)
  default     = {}

  validation {
    condition     = alltrue([for arn in values(var.secrets) : can(regex("^arn:[^:]+:secretsmanager:[^:]+:[0-9]+:secret:[^:]+", arn))])
    error_message = "Expected the ARNs of Secrets Manager secrets, not values or parameters of Parameter Store. Store each value in Secrets Manager, and give the ARN of its secret."
  }
}

variable "secret_kms_key_arns" {
  description = "The customer managed keys of those secrets. Without them, the task cannot start."
  type        = list(string)
  default     = []

  validation {
    condition     = alltrue([for arn in var.secret_kms_key_arns : can(regex("^arn:[^:]+:kms:[^:]+:[^:]+:key/", arn))])
    error_message = "Expected the ARN of each key, and not an alias, which matches no key in a policy. To find it: aws kms describe-key --key-id ALIAS --query KeyMetadata.Arn"
  }
}

variable "tag_key" {
  description = "The key of the tag that marks the cluster's instances and its Auto Scaling group."
  type        = string
  default     = "Cluster"
}

variable "tag_value" {
  description = "The value of that tag. The task can change only resources that have it."
  type        = string
}

variable "kms_key_arns" {
  description = "The customer managed keys of all the instances' volumes. An empty list allows every key of this account and region, only through EC2."
  type        = list(string)
  default     = []
}

variable "permissions_boundary" {
  description = "The ARN of the policy that is the permissions boundary of the module's four roles."
  type        = string
  default     = null
}

variable "hold_capacity" {
  description = "Whether to allow capacity reservations, for requests that hold capacity."
  type        = bool
  default     = false
}

variable "auto_scaling_groups" {
  description = "The cluster's `auto_scaling_groups` setting in the configuration."
  type        = string
  default     = "refuse"
}

variable "alarm_actions" {
  description = "The ARNs to notify, such as an SNS topic's, when an execution fails or a node stays down. With [], nobody is notified."
  type        = list(string)
  nullable    = false
}

# The next two variables have no object type, because Terraform would drop a mistyped key without an error. The first
# validation of each checks its shape, so the others pass whatever they cannot read.

variable "schedules" {
  description = "Updates to start on a schedule, by name. Each has `expression`, which is EventBridge Scheduler's cron(…) or at(…), and `request`, which is JSON. It may have `time_zone`, by default UTC, and the list `only_from`."
  type        = any
  default     = {}

  validation {
    condition = try(alltrue([
      for schedule in values(var.schedules) :
      length(setsubtract(keys(schedule), ["expression", "time_zone", "request", "only_from"])) == 0
    ]), false)
    error_message = "Expected a map of schedules, each with no key other than expression, time_zone, request and only_from. To disable a schedule, remove it."
  }

  validation {
    condition     = try(alltrue([for schedule in values(var.schedules) : can(regex("^\\s*(cron|at)\\(", schedule.expression))]), true)
    error_message = "Expected each expression as cron(…), such as \"cron(0 6 1 * ? *)\", or as at(…). A rate(…) would start its first update as soon as it is applied."
  }

  validation {
    condition     = try(alltrue([for trigger in values(var.schedules) : can(keys(jsondecode(trigger.request)))]), true)
    error_message = "Expected each request as a JSON object, such as jsonencode({ targetInstanceType = \"m6i.xlarge\" })."
  }

  validation {
    condition = try(alltrue([
      for trigger in values(var.schedules) : try(trigger.only_from, null) == null || can(join(",", trigger.only_from))
    ]), true)
    error_message = "Expected only_from as a list of instance types, such as [\"m6i.large\"]."
  }

  validation {
    condition = try(alltrue([
      for trigger in values(var.schedules) :
      try(join(",", trigger.only_from), "") != "" || !can(regex("\"[Tt]argetInstanceType\"", trigger.request))
    ]), true)
    error_message = "A resize could undo another one. Add only_from, with the types that it may replace, such as [\"m6i.large\"]."
  }

  validation {
    condition     = try(alltrue([for trigger in values(var.schedules) : !can(regex("\"(notBefore|supersedes)\"\\s*:", trigger.request))]), true)
    error_message = "A request that repeats cannot name one time or one update. Remove notBefore and supersedes."
  }

  validation {
    condition = try(alltrue([
      for trigger in values(var.schedules) :
      !can(jsondecode(trigger.request).waive[0]) || can(regex("\\S", jsondecode(trigger.request).why))
    ]), true)
    error_message = "A waiver needs a reason. Add why to the request that has waive."
  }
}

variable "alarms" {
  description = "Updates to start when a CloudWatch alarm enters the state ALARM, by the alarm's name. Each has `request`, which is JSON, and may have the list `only_from`."
  type        = any
  default     = {}

  validation {
    condition     = try(alltrue([for alarm in values(var.alarms) : length(setsubtract(keys(alarm), ["request", "only_from"])) == 0]), false)
    error_message = "Expected a map of alarms, each with no key other than request and only_from. To disable a trigger, remove it."
  }

  validation {
    condition     = try(alltrue([for trigger in values(var.alarms) : can(keys(jsondecode(trigger.request)))]), true)
    error_message = "Expected each request as a JSON object, such as jsonencode({ targetInstanceType = \"m6i.xlarge\" })."
  }

  validation {
    condition = try(alltrue([
      for trigger in values(var.alarms) : try(trigger.only_from, null) == null || can(join(",", trigger.only_from))
    ]), true)
    error_message = "Expected only_from as a list of instance types, such as [\"m6i.large\"]."
  }

  validation {
    condition = try(alltrue([
      for trigger in values(var.alarms) :
      try(join(",", trigger.only_from), "") != "" || !can(regex("\"[Tt]argetInstanceType\"", trigger.request))
    ]), true)
    error_message = "A resize could undo another one. Add only_from, with the types that it may replace, such as [\"m6i.large\"]."
  }

  validation {
    condition     = try(alltrue([for trigger in values(var.alarms) : !can(regex("\"(notBefore|supersedes)\"\\s*:", trigger.request))]), true)
    error_message = "A request that repeats cannot name one time or one update. Remove notBefore and supersedes."
  }

  validation {
    condition = try(alltrue([
      for trigger in values(var.alarms) :
      !can(jsondecode(trigger.request).waive[0]) || can(regex("\\S", jsondecode(trigger.request).why))
    ]), true)
    error_message = "A waiver needs a reason. Add why to the request that has waive."
  }
}
