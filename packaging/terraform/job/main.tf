# Runs esdb-rollout as a Fargate task, under a Step Functions state machine that repeats the task if it dies.
# docs/how-to/run-in-the-vpc.md explains how to use it.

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
  container = "esdb-rollout"

  security_group_ids = var.security_group_ids == null ? aws_security_group.job[*].id : var.security_group_ids

  # Each `KEY_file = "env:NAME"` in the configuration. The pattern also consumes comments and other strings, so that it
  # finds no setting within a comment, and no comment within a string.
  file_settings = regexall(join("|", [
    "[\"']?(?P<key>\\w+_file)[\"']?\\s*=\\s*[\"']+\\s*env:(?P<name>[^\"']+)[\"']+",
    "#.*",
    "\"(?:[^\"\\\\\\n]|\\\\.)*\"",
    "'[^'\\n]*'",
  ]), var.configuration)

  secret_names = concat(
    [for setting in local.file_settings : setting.name if setting.key != null && setting.key != "ca_file"],
    ["ESDB_ROLLOUT_STORE_PASSWORD"],
  )

  environment = merge(var.files, {
    CONFIG              = var.configuration
    ESDB_ROLLOUT_CONFIG = "env:CONFIG"

    # The requester in an update's history.
    USER = var.name

    # A Fargate task has no instance metadata, and cannot run on one of the cluster's instances.
    AWS_EC2_METADATA_DISABLED = "true"
    ESDB_ROLLOUT_OWN_INSTANCE = "i-00000000000000000"
  })
}

# Creating a cluster, a rule or an alarm takes over an existing one of that name, whereas creating a role fails. So all
# such resources depend on a role, and a second module with this name cannot take over the first one's.
resource "aws_ecs_cluster" "job" {
  name = var.name

  depends_on = [aws_iam_role.execution]
}

data "aws_subnet" "first" {
  count = var.security_group_ids == null ? 1 : 0

  id = var.subnet_ids[0]
}

resource "aws_security_group" "job" {
  count = var.security_group_ids == null ? 1 : 0

  name        = var.name
  description = "The tasks of esdb-rollout"
  vpc_id      = data.aws_subnet.first[0].vpc_id

  # The nodes, AWS and the notification channels can have any address and port.
  egress {
    protocol         = "-1"
    from_port        = 0
    to_port          = 0
    cidr_blocks      = ["0.0.0.0/0"]
    ipv6_cidr_blocks = ["::/0"]
  }
}

resource "aws_cloudwatch_log_group" "job" {
  name              = "/ecs/${var.name}"
  retention_in_days = 365
}

resource "aws_ecs_task_definition" "job" {
  family                   = var.name
  requires_compatibilities = ["FARGATE"]
  network_mode             = "awsvpc"
  cpu                      = 256
  memory                   = 512
  task_role_arn            = module.task_role.role_arn
  execution_role_arn       = aws_iam_role.execution.arn

  runtime_platform {
    operating_system_family = "LINUX"
    cpu_architecture        = var.cpu_architecture
  }

  container_definitions = jsonencode([{
    name                   = local.container
    image                  = var.image
    essential              = true
    readonlyRootFilesystem = true
    linuxParameters        = { initProcessEnabled = true }
    environment            = [for name, value in local.environment : { name = name, value = value }]
    secrets                = [for name, arn in var.secrets : { name = name, valueFrom = arn }]

    # After SIGTERM, `apply` returns its node to service. This is the longest time that Fargate allows for that.
    stopTimeout = 120

    logConfiguration = {
      logDriver = "awslogs"
      options = {
        awslogs-group         = aws_cloudwatch_log_group.job.name
        awslogs-region        = local.region
        awslogs-stream-prefix = "job"
      }
    }
  }])

  depends_on = [aws_iam_role_policy.execution]

  lifecycle {
    # A running execution may need the family's latest revision at any moment.
    create_before_destroy = true

    precondition {
      condition     = length(setintersection(keys(var.files), keys(var.secrets))) == 0
      error_message = "`files` and `secrets` have a name in common. Rename one of them."
    }

    precondition {
      condition     = length(setintersection(keys(var.files), local.secret_names)) == 0
      error_message = "`files` has a login, a key or a webhook's URL, which Terraform and ECS would store as plain text. Keep only what ca_file names there, and move the rest into `secrets`, as ARNs of Secrets Manager secrets. If you have ever applied it, change that password, key or URL."
    }

    precondition {
      condition = alltrue([
        for name in concat(keys(var.files), keys(var.secrets)) : !can(regex("^(CONFIG|REQUEST|USER)$", name))
      ])
      error_message = "The module sets CONFIG, REQUEST and USER itself. Use other names in `files` and `secrets`."
    }
  }
}
