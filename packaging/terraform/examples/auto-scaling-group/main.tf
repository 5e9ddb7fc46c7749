# The settings for a cluster in an Auto Scaling group. Changing `instance_type` resizes its members in place, one at a
# time. This is not a complete cluster: a replacement member has an empty volume and a new address.
# The worker needs `auto_scaling_groups = "suspend"` in the configuration of this cluster.

terraform {
  required_version = ">= 1.5"

  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 6.0"
    }
  }
}

provider "aws" {
  # An update tags the instance that it works on. Terraform would remove the tag as drift.
  ignore_tags {
    key_prefixes = ["esdb-rollout:"]
  }
}

locals {
  # The group's name, and the value of the tag that the worker's policy requires.
  name = "eventstore-${var.cluster}"
}

# A change to the template affects only members that are launched later.
resource "aws_launch_template" "node" {
  name                   = local.name
  image_id               = var.ami
  instance_type          = var.instance_type
  user_data              = base64encode(var.user_data)
  vpc_security_group_ids = var.security_group_ids

  block_device_mappings {
    device_name = "/dev/sdf"

    ebs {
      volume_type = "gp3"
      volume_size = 100
      encrypted   = true
      # `plan` refuses to update a member whose database would be deleted with it.
      delete_on_termination = false
    }
  }
}

# Do not add an `instance_refresh` block: it replaces members without regard to the quorum or their data.
resource "aws_autoscaling_group" "nodes" {
  name                = local.name
  min_size            = 3
  max_size            = 3
  vpc_zone_identifier = var.subnet_ids

  launch_template {
    id      = aws_launch_template.node.id
    version = aws_launch_template.node.latest_version
  }

  tag {
    key                 = "Cluster"
    value               = local.name
    propagate_at_launch = true
  }

  lifecycle {
    # An update suspends the processes that replace a stopped member. If Terraform resumed them while a node is down,
    # the group would terminate that node.
    ignore_changes = [suspended_processes]
  }
}

# Without its volumes' keys, the worker could stop an instance but not start it. The role may use every key of this
# account and region, but only through EC2. If a key is in another account, list all volumes' keys in `kms_key_arns`.
module "worker_role" {
  source = "../../worker-role"

  name                = "esdb-rollout-${var.cluster}"
  tag_value           = local.name
  auto_scaling_groups = "suspend"
}

module "resize" {
  source     = "../../resize"
  depends_on = [aws_autoscaling_group.nodes, module.worker_role]

  cluster       = local.name
  instance_type = var.instance_type
  current_types = [aws_launch_template.node.instance_type]
}

output "worker_instance_profile" {
  description = "The instance profile to attach to the worker's instance."
  value       = module.worker_role.instance_profile_name
}
