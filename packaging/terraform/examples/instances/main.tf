# A cluster of separate instances. Changing `instance_type` resizes it one node at a time.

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
  # The worker's policy allows changes only to instances with this tag.
  cluster_tag = "eventstore-${var.cluster}"
}

resource "aws_instance" "node" {
  for_each = var.nodes

  ami                    = var.ami
  instance_type          = var.instance_type
  user_data              = var.user_data
  subnet_id              = each.value.subnet_id
  private_ip             = each.value.private_ip
  vpc_security_group_ids = var.security_group_ids

  # Terraform ignores a later change of `volume_size`. Grow each volume with `aws ec2 modify-volume`.
  ebs_block_device {
    device_name           = "/dev/sdf"
    volume_type           = "gp3"
    volume_size           = 100
    encrypted             = true
    delete_on_termination = false
  }

  tags = {
    Name    = each.key
    Cluster = local.cluster_tag

    # Tells esdb-rollout that `ignore_changes` has the instance type. Without this tag, it refuses a resize.
    esdb-rollout-accepts = "infrastructureAsCode"
  }

  lifecycle {
    # Terraform would apply these changes to all nodes at once: it stops the instances for a new type or new user data,
    # and replaces them for a new image. The values still apply to instances that are created later.
    ignore_changes = [instance_type, ami, user_data, user_data_base64]

    # A change to `subnet_id` or `private_ip`, or another `ebs_block_device`, would replace all nodes at once.
    prevent_destroy = true
  }
}

# Without its volumes' keys, the worker could stop an instance but not start it. The role may use every key of this
# account and region, but only through EC2. If a key is in another account, list all volumes' keys in `kms_key_arns`.
module "worker_role" {
  source = "../../worker-role"

  name      = "esdb-rollout-${var.cluster}"
  tag_value = local.cluster_tag
}

module "resize" {
  source     = "../../resize"
  depends_on = [module.worker_role]

  cluster       = local.cluster_tag
  instance_type = var.instance_type
  current_types = [for node in aws_instance.node : node.instance_type]
}

output "worker_instance_profile" {
  description = "The instance profile to attach to the worker's instance."
  value       = module.worker_role.instance_profile_name
}
