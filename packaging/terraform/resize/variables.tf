variable "cluster" {
  description = "The cluster's name in the worker's configuration."
  type        = string
}

variable "instance_type" {
  description = "The instance type of the nodes. Changing it starts a rolling resize."
  type        = string

  validation {
    condition     = can(regex("^[a-z0-9-]+\\.[a-z0-9-]+$", var.instance_type))
    error_message = "Expected one EC2 instance type, such as m6i.xlarge."
  }
}

variable "current_types" {
  description = "The types that the instances have now. The first apply resizes only if one differs from instance_type."
  type        = list(string)
}

variable "config_file" {
  description = "The esdb-rollout configuration file, which names the event store. Null uses the program's default."
  type        = string
  default     = null
}

variable "start_arguments" {
  description = "More arguments for `esdb-rollout start`, such as [\"--why\", \"more memory\"]."
  type        = list(string)
  default     = []
}

variable "timeout" {
  description = "How long Terraform waits for an update, such as 90m or 3h. The update continues after that."
  type        = string
  default     = "3h"
}

variable "executable" {
  description = "The path of the esdb-rollout program, or its name on PATH."
  type        = string
  default     = "esdb-rollout"
}
