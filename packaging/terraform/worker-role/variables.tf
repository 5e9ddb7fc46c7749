variable "name" {
  description = "The name of the role and of its instance profile."
  type        = string
  default     = "esdb-rollout"
}

variable "tag_key" {
  description = "The key of the tag that marks the cluster's instances and its Auto Scaling group."
  type        = string
  default     = "Cluster"
}

variable "tag_value" {
  description = "The value of that tag. The worker can change only resources that have it."
  type        = string

  validation {
    condition     = can(regex("^[^$*?]+$", var.tag_value))
    error_message = "Expected a tag value without $, * or ?, which have a special meaning in IAM policies."
  }
}

variable "kms_key_arns" {
  description = "The customer managed keys of all the instances' volumes. An empty list allows every key of this account and region, only through EC2."
  type        = list(string)
  default     = []

  validation {
    condition     = alltrue([for arn in var.kms_key_arns : can(regex("^arn:[^:]+:kms:[^:]+:[^:]+:key/", arn))])
    error_message = "Expected the ARN of each key, and not an alias, which matches no key in a policy. To find it: aws kms describe-key --key-id ALIAS --query KeyMetadata.Arn"
  }
}

variable "permissions_boundary" {
  description = "The ARN of the policy that is the permissions boundary of the role."
  type        = string
  default     = null
}

variable "hold_capacity" {
  description = "Whether to allow capacity reservations, for `start --hold-capacity`."
  type        = bool
  default     = false
}

variable "auto_scaling_groups" {
  description = "The cluster's `auto_scaling_groups` setting in the worker's configuration."
  type        = string
  default     = "refuse"

  validation {
    condition     = contains(["refuse", "read-only", "suspend"], var.auto_scaling_groups)
    error_message = "Expected refuse, read-only or suspend."
  }
}

variable "ssm" {
  description = "Whether to allow the packaged maintenance scripts, which run through Systems Manager."
  type        = bool
  default     = false
}

variable "trusted_service" {
  description = "The service that may assume the role. Only EC2 gets an instance profile."
  type        = string
  default     = "ec2.amazonaws.com"
}
