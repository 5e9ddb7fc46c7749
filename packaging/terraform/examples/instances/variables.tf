variable "instance_type" {
  description = "The instance type of the nodes. Changing it resizes them one at a time."
  type        = string
  default     = "m6i.large"
}

variable "cluster" {
  description = "The end of the cluster's name. The instances' tag and the worker's configuration have eventstore-CLUSTER."
  type        = string
  default     = "prod"
}

variable "ami" {
  description = "An image with EventStoreDB that mounts the database volume at boot."
  type        = string
}

variable "user_data" {
  description = "The script that configures a node at its first boot."
  type        = string
}

variable "security_group_ids" {
  description = "Security groups that admit the other nodes, the clients and the worker."
  type        = list(string)
}

variable "nodes" {
  description = "The nodes by name. Use three or more, in different Availability Zones."
  type        = map(object({ subnet_id = string, private_ip = string }))
}
