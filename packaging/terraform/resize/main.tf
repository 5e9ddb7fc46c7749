# Resizes a cluster one node at a time whenever `instance_type` changes. A worker that runs elsewhere does the work, so
# an interrupted `terraform apply` leaves no node down.

terraform {
  required_version = ">= 1.5"
}

# Records the time of the apply that created this module.
resource "terraform_data" "first_apply" {
  input      = plantimestamp()
  depends_on = [var.current_types]

  lifecycle {
    ignore_changes = [input]
  }
}

locals {
  # The instances of a new cluster already have the type, and its worker may not be running yet.
  is_new_cluster = (
    terraform_data.first_apply.output == plantimestamp() &&
    alltrue([for type in var.current_types : type == var.instance_type])
  )
}

# A failed provisioner taints its resource, and the next apply replaces that resource. Here that only repeats the
# resize. On an `aws_instance`, it would terminate a node.
resource "terraform_data" "resize" {
  triggers_replace = var.instance_type

  provisioner "local-exec" {
    # Terraform appends `command` to this list and runs it without a shell, so no value is expanded.
    interpreter = concat(["sh", "${path.module}/resize.sh"], var.start_arguments)
    command     = "--target-type=${var.instance_type}"

    environment = merge(
      {
        RESIZE_EXECUTABLE     = var.executable
        RESIZE_CLUSTER        = var.cluster
        RESIZE_TIMEOUT        = var.timeout
        RESIZE_IS_NEW_CLUSTER = local.is_new_cluster
      },
      var.config_file == null ? {} : { ESDB_ROLLOUT_CONFIG = var.config_file },
    )
  }
}
