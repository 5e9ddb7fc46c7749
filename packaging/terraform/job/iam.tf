# The role of the program itself.
module "task_role" {
  source = "../worker-role"

  name                 = "${var.name}-task"
  trusted_service      = "ecs-tasks.amazonaws.com"
  tag_key              = var.tag_key
  tag_value            = var.tag_value
  kms_key_arns         = var.kms_key_arns
  hold_capacity        = var.hold_capacity
  auto_scaling_groups  = var.auto_scaling_groups
  permissions_boundary = var.permissions_boundary
}

locals {
  trust = {
    for service in ["ecs-tasks", "states", "events", "scheduler"] : service => {
      Effect    = "Allow"
      Principal = { Service = "${service}.amazonaws.com" }
      Action    = "sts:AssumeRole"
    }
  }

  # ECS accepts a JSON key and a version after a secret's ARN, and IAM does not.
  secret_arns = distinct([for arn in values(var.secrets) : join(":", slice(split(":", arn), 0, 7))])

  execution_statements = [
    {
      Sid      = "PullImage"
      Action   = ["ecr:GetAuthorizationToken", "ecr:BatchCheckLayerAvailability", "ecr:BatchGetImage", "ecr:GetDownloadUrlForLayer"]
      Resource = ["*"]
    },
    {
      Sid      = "WriteLogs"
      Action   = ["logs:CreateLogStream", "logs:PutLogEvents"]
      Resource = ["${aws_cloudwatch_log_group.job.arn}:*"]
    },
    { Sid = "ReadSecrets", Action = ["secretsmanager:GetSecretValue"], Resource = local.secret_arns },
    { Sid = "DecryptSecrets", Action = ["kms:Decrypt"], Resource = var.secret_kms_key_arns },
  ]

  alarm_statements = length(local.alarms) == 0 ? [] : [
    # CloudWatch describes a composite alarm only to a role that may describe every alarm.
    { Effect = "Allow", Action = ["cloudwatch:DescribeAlarms"], Resource = ["*"] },
    # The history shows whether a stopped execution was only waiting.
    {
      Effect   = "Allow"
      Action   = ["states:GetExecutionHistory"]
      Resource = ["arn:${local.partition}:states:${local.scope}:execution:${var.name}:*"]
    },
  ]
}

# The role with which ECS launches the task.
resource "aws_iam_role" "execution" {
  name                 = "${var.name}-execution"
  permissions_boundary = var.permissions_boundary
  assume_role_policy   = jsonencode({ Version = "2012-10-17", Statement = [local.trust["ecs-tasks"]] })
}

resource "aws_iam_role_policy" "execution" {
  name = "launch-task"
  role = aws_iam_role.execution.id

  policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      for statement in local.execution_statements : merge(statement, { Effect = "Allow" }) if length(statement.Resource) > 0
    ]
  })
}

resource "aws_iam_role" "state_machine" {
  name                 = "${var.name}-state-machine"
  permissions_boundary = var.permissions_boundary
  assume_role_policy   = jsonencode({ Version = "2012-10-17", Statement = [local.trust.states] })
}

resource "aws_iam_role_policy" "state_machine" {
  name = "run-task"
  role = aws_iam_role.state_machine.id

  policy = jsonencode({
    Version = "2012-10-17"
    Statement = concat(local.alarm_statements, [
      {
        Effect    = "Allow"
        Action    = ["ecs:RunTask"]
        Resource  = ["arn:${local.partition}:ecs:${local.scope}:task-definition/${aws_ecs_task_definition.job.family}:*"]
        Condition = { ArnEquals = { "ecs:cluster" = aws_ecs_cluster.job.arn } }
      },
      {
        Effect   = "Allow"
        Action   = ["ecs:DescribeTasks", "ecs:StopTask"]
        Resource = ["arn:${local.partition}:ecs:${local.scope}:task/${aws_ecs_cluster.job.name}/*"]
      },
      # Step Functions learns through this rule that a task has stopped.
      {
        Effect   = "Allow"
        Action   = ["events:DescribeRule", "events:PutRule", "events:PutTargets"]
        Resource = ["arn:${local.partition}:events:${local.scope}:rule/StepFunctionsGetEventsForECSTaskRule"]
      },
      {
        Effect    = "Allow"
        Action    = ["iam:PassRole"]
        Resource  = [module.task_role.role_arn, aws_iam_role.execution.arn]
        Condition = { StringEquals = { "iam:PassedToService" = "ecs-tasks.amazonaws.com" } }
      },
    ])
  })
}

# The role with which the rules and the schedules start an execution.
resource "aws_iam_role" "trigger" {
  name                 = "${var.name}-trigger"
  permissions_boundary = var.permissions_boundary

  assume_role_policy = jsonencode({
    Version = "2012-10-17"
    Statement = [
      local.trust.events,
      merge(local.trust.scheduler, { Condition = { ArnEquals = { "aws:SourceArn" = aws_scheduler_schedule_group.job.arn } } }),
    ]
  })
}

resource "aws_iam_role_policy" "trigger" {
  name = "start-execution"
  role = aws_iam_role.trigger.id

  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = ["states:StartExecution"], Resource = [aws_sfn_state_machine.job.arn] }]
  })
}
