# An IAM role and an instance profile for an esdb-rollout worker. The policy equals the output of `esdb-rollout policy
# --tag KEY=VALUE`, and tests compare the two.

terraform {
  required_version = ">= 1.5"

  required_providers {
    aws = {
      source  = "hashicorp/aws"
      version = ">= 6.0"
    }
  }
}

data "aws_caller_identity" "current" {}
data "aws_partition" "current" {}
data "aws_region" "current" {}

locals {
  partition = data.aws_partition.current.partition
  region    = data.aws_region.current.region
  scope     = "${local.region}:${data.aws_caller_identity.current.account_id}"

  instances    = ["arn:${local.partition}:ec2:${local.scope}:instance/*"]
  reservations = ["arn:${local.partition}:ec2:${local.scope}:capacity-reservation/*"]
  groups       = ["arn:${local.partition}:autoscaling:${local.scope}:autoScalingGroup:*:autoScalingGroupName/*"]
  in_cluster   = { StringEquals = { "aws:ResourceTag/${var.tag_key}" = var.tag_value } }

  always = [
    {
      Sid = "Describe"
      Action = [
        "ec2:DescribeInstances", "ec2:DescribeInstanceTypes", "ec2:DescribeInstanceTypeOfferings",
        "ec2:DescribeInstanceStatus", "ec2:DescribeSnapshots", "ec2:DescribeVolumes",
      ]
      Resource = ["*"]
    },
    {
      Sid       = "DescribeAttributes"
      Action    = ["ec2:DescribeInstanceAttribute"]
      Resource  = local.instances
      Condition = local.in_cluster
    },
    {
      Sid       = "StopAndStart"
      Action    = ["ec2:StopInstances", "ec2:StartInstances"]
      Resource  = local.instances
      Condition = local.in_cluster
    },
    {
      Sid    = "StartLicensed"
      Action = ["ec2:StartInstances"]
      Resource = [
        "arn:${local.partition}:license-manager:${local.region}:*:license-configuration:*",
        "arn:${local.partition}:resource-groups:${local.region}:*:group/*",
      ]
    },
    {
      Sid       = "Reboot"
      Action    = ["ec2:RebootInstances"]
      Resource  = local.instances
      Condition = local.in_cluster
    },
    {
      Sid       = "ModifyInstanceTypeOnly"
      Action    = ["ec2:ModifyInstanceAttribute"]
      Resource  = local.instances
      Condition = merge(local.in_cluster, { StringLike = { "ec2:Attribute/InstanceType" = "*" } })
    },
    {
      Sid      = "TagCurrentInstance"
      Action   = ["ec2:CreateTags", "ec2:DeleteTags"]
      Resource = local.instances
      Condition = merge(local.in_cluster, {
        "ForAllValues:StringEquals" = { "aws:TagKeys" = "esdb-rollout:update" }
        Null                        = { "aws:TagKeys" = "false" }
      })
    },
  ]

  # Without its volume's key, a stopped instance cannot start. So unless the keys are listed, EC2 may use any of them.
  lists_keys = length(var.kms_key_arns) > 0
  keys       = local.lists_keys ? sort(var.kms_key_arns) : ["arn:${local.partition}:kms:${local.scope}:key/*"]
  via_ec2    = { StringEquals = { "kms:ViaService" = "ec2.${local.region}.amazonaws.com" } }

  volume_keys = [
    {
      Sid       = "UseVolumeKeys"
      Action    = ["kms:Decrypt", "kms:DescribeKey", "kms:GenerateDataKeyWithoutPlaintext", "kms:ReEncrypt*"]
      Resource  = local.keys
      Condition = local.via_ec2
    },
    {
      Sid       = "GrantVolumeKeys"
      Action    = ["kms:CreateGrant"]
      Resource  = local.keys
      Condition = merge({ Bool = { "kms:GrantIsForAWSResource" = "true" } }, local.lists_keys ? {} : local.via_ec2)
    },
  ]

  hold_capacity = [
    { Sid = "DescribeReservations", Action = ["ec2:DescribeCapacityReservations"], Resource = ["*"] },
    {
      Sid      = "Reserve"
      Action   = ["ec2:CreateCapacityReservation"]
      Resource = local.reservations
      Condition = {
        NumericEquals = { "ec2:InstanceCount" = "1" }
        StringEquals  = { "ec2:EndDateType" = "limited" }
        Null          = { "aws:RequestTag/esdb-rollout:update" = "false" }
      }
    },
    {
      Sid       = "TagOwnReservations"
      Action    = ["ec2:CreateTags"]
      Resource  = local.reservations
      Condition = { StringEquals = { "ec2:CreateAction" = "CreateCapacityReservation" } }
    },
    {
      Sid       = "CancelOwnReservations"
      Action    = ["ec2:CancelCapacityReservation"]
      Resource  = local.reservations
      Condition = { Null = { "aws:ResourceTag/esdb-rollout:update" = "false" } }
    },
    {
      Sid      = "TestCancellation"
      Action   = ["ec2:CancelCapacityReservation"]
      Resource = ["arn:${local.partition}:ec2:${local.scope}:capacity-reservation/cr-00000000000000000"]
    },
  ]

  read_groups = [{
    Sid = "DescribeGroups"
    Action = [
      "autoscaling:DescribeAutoScalingGroups", "autoscaling:DescribeInstanceRefreshes",
      "autoscaling:DescribeScheduledActions", "autoscaling:DescribeLaunchConfigurations",
      "ec2:DescribeLaunchTemplateVersions",
      "elasticloadbalancing:DescribeTargetHealth", "elasticloadbalancing:DescribeInstanceHealth",
    ]
    Resource = ["*"]
  }]

  suspend_groups = [{
    Sid       = "SuspendProcesses"
    Action    = ["autoscaling:SuspendProcesses", "autoscaling:ResumeProcesses"]
    Resource  = local.groups
    Condition = local.in_cluster
  }]

  ssm = [
    { Sid = "SendToInstances", Action = ["ssm:SendCommand"], Resource = local.instances, Condition = local.in_cluster },
    {
      Sid    = "SendDocuments"
      Action = ["ssm:SendCommand"]
      Resource = [
        "arn:${local.partition}:ssm:${local.region}::document/AWS-RunPatchBaseline",
        "arn:${local.partition}:ssm:${local.region}::document/AWS-RunShellScript",
      ]
    },
    {
      Sid      = "FollowCommands"
      Action   = ["ssm:DescribeInstanceInformation", "ssm:ListCommands", "ssm:ListCommandInvocations", "ssm:CancelCommand"]
      Resource = ["*"]
    },
  ]

  # A conditional expression cannot choose between lists of different shapes, so each list is filtered instead.
  statements = concat(
    local.always,
    local.volume_keys,
    [for statement in local.hold_capacity : statement if var.hold_capacity],
    [for statement in local.read_groups : statement if var.auto_scaling_groups != "refuse"],
    [for statement in local.suspend_groups : statement if var.auto_scaling_groups == "suspend"],
    [for statement in local.ssm : statement if var.ssm],
  )
}

resource "aws_iam_role" "worker" {
  name                 = var.name
  permissions_boundary = var.permissions_boundary

  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Principal = { Service = var.trusted_service }, Action = "sts:AssumeRole" }]
  })
}

resource "aws_iam_role_policy" "worker" {
  name = "esdb-rollout"
  role = aws_iam_role.worker.id

  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [for statement in local.statements : merge(statement, { Effect = "Allow" })]
  })
}

resource "aws_iam_instance_profile" "worker" {
  count = var.trusted_service == "ec2.amazonaws.com" ? 1 : 0

  name = var.name
  role = aws_iam_role.worker.name
}
