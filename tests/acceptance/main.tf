# Three empty instances for aws.sh, in a VPC of their own. Nothing can reach them, and they can reach nothing.

terraform {
  required_version = ">= 1.5"

  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = "~> 6.0"
    }
  }
}

# aws.sh sets both once you have confirmed them.
variable "account" {
  type    = string
  default = null
}

variable "region" {
  type    = string
  default = null
}

provider "aws" {
  region              = var.region
  allowed_account_ids = var.account == null ? null : [var.account]
  # The default of 25 would retry a sold-out type for an hour, and aws.sh never interrupts Terraform.
  max_retries = 8

  default_tags {
    tags = { Project = "esdb-rollout-acceptance" }
  }
}

data "aws_caller_identity" "current" {}

data "aws_region" "current" {}

# Without Local Zones and Wavelength Zones.
data "aws_availability_zones" "regular" {
  state = "available"

  filter {
    name   = "zone-type"
    values = ["availability-zone"]
  }
}

data "aws_ec2_instance_type_offerings" "zones" {
  for_each      = toset(["t3.micro", "t3.small"])
  location_type = "availability-zone"

  filter {
    name   = "instance-type"
    values = [each.key]
  }
}

data "aws_ami" "linux" {
  owners      = ["amazon"]
  most_recent = true

  filter {
    name   = "name"
    values = ["al2023-ami-2023.*-x86_64"]
  }
}

locals {
  zones = sort(setintersection(
    data.aws_availability_zones.regular.names,
    data.aws_ec2_instance_type_offerings.zones["t3.micro"].locations,
    data.aws_ec2_instance_type_offerings.zones["t3.small"].locations,
  ))
}

resource "aws_vpc" "test" {
  cidr_block = "10.213.0.0/24"
  tags       = { Name = "esdb-rollout-acceptance" }

  lifecycle {
    precondition {
      condition     = length(local.zones) > 0
      error_message = "No zone of this region offers both t3.micro and t3.small. Choose another with AWS_REGION."
    }
  }
}

resource "aws_subnet" "test" {
  vpc_id            = aws_vpc.test.id
  cidr_block        = aws_vpc.test.cidr_block
  availability_zone = try(local.zones[0], null)
}

resource "aws_instance" "node" {
  count = 3

  ami           = data.aws_ami.linux.id
  instance_type = "t3.micro"
  subnet_id     = aws_subnet.test.id

  tags = {
    Name                 = "esdb-rollout-acceptance-${count.index + 1}"
    esdb-rollout-accepts = "infrastructureAsCode"
  }

  # Limits the cost if nobody destroys the instance. `plan` refuses one that would terminate instead.
  instance_initiated_shutdown_behavior = "stop"
  # `bootcmd` runs at every boot, possibly before the login service that `shutdown +60` needs.
  user_data = <<-YAML
    #cloud-config
    bootcmd:
      - [systemd-run, --no-block, --on-boot=1h, systemctl, poweroff]
  YAML

  # The default, `unlimited`, can cost extra.
  credit_specification {
    cpu_credits = "standard"
  }

  root_block_device {
    volume_size           = 8
    encrypted             = true
    delete_on_termination = true
  }

  lifecycle {
    ignore_changes = [instance_type]
  }
}

output "account" {
  value = data.aws_caller_identity.current.account_id
}

output "region" {
  value = data.aws_region.current.region
}

output "instances" {
  value = join(",", aws_instance.node[*].id)
}
