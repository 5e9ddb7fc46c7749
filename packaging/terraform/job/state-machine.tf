# The state machine turns its input into a job, runs the job's task, and acts on the exit code.
#
# Nothing can catch the error of a path that does not exist, so each optional field is tested before it is read.
# No state has a timeout, because `apply` must keep running for as long as a node is down.

# Its random ID is hashed into each trigger's update ID, so that no other database user can predict that ID.
resource "terraform_data" "salt" {}

locals {
  max_attempts        = 6
  first_delay_seconds = 15
  see_logs            = "The output is in the log group ${aws_cloudwatch_log_group.job.name}."

  # A refused alarm's request is repeated for two hours.
  max_alarm_repetitions = 24
  alarm_delay_seconds   = 300

  # `apply` has inputs of its own. The other commands either need files, or can send the login to another server.
  commands = [
    "plan", "start", "doctor", "notify", "nodes", "status", "watch", "list", "history", "report",
    "pause", "resume", "approve", "retry", "cancel", "rollback", "freeze", "thaw",
  ]

  # The forms of the input other than a plain request, each with its keys, and the state that reads it.
  forms = {
    Command = { keys = ["command"], next = "CheckCommand", advice = "Put options into its list of arguments." }
    Update  = { keys = ["update"], next = "PrepareUpdate", advice = "An update continues with its own options." }
    Recover = { keys = ["recover"], next = "PrepareRecovery", advice = "A recovery has no options." }
    Request = { keys = ["request", "onlyFrom"], next = "GenerateId", advice = "Put options such as nodes inside request." }
    Trigger = { keys = ["request", "onlyFrom", "event", "alarm"], next = "DeriveId", advice = "Put options such as nodes inside request." }
  }

  # The exit codes that a repetition would not change. A text must have no apostrophe or brace, for States.Format.
  outcomes = {
    InvalidInput  = { code = 2, text = "the input or the configuration is invalid. Correct it, and start another execution." }
    Refused       = { code = 3, text = "it was refused. Fix what the output reports, and start another execution." }
    UpdateFailed  = { code = 4, text = "the update failed, and all nodes are running. The command status shows the cause." }
    NodeDown      = { code = 5, text = "a node is down. The command status shows how to bring it back." }
    Cancelled     = { code = 6, text = "the update was cancelled or rolled back. The command status shows the types of the nodes." }
    NeedsOperator = { code = 7, text = "the update is paused or parked, or waits for an approval. Run the command that status shows, and then continue the update in another execution." }
    TimedOut      = { code = 8, text = "the --timeout expired. The command status shows whether the update is still running." }
  }

  # `has["$.a"]` is the condition that the field exists, and `has_string["$.a"]` that it is also a string.
  has = {
    for path in [
      "$.command", "$.command[0]", "$.command[1]", "$.update", "$.recover", "$.request", "$.onlyFrom", "$.event", "$.source",
      "$.detail.input", "$.stopped.command", "$.stopped.recover", "$.stopped.source", "$.ended.Cause",
      "$.ended.task.StoppedReason", "$.ended.task.Containers[0]", "$.ended.containers[0].ExitCode",
      "$.alarm", "$.refusals", "$.firing.MetricAlarms[0]", "$.firing.CompositeAlarms[0]",
      "$.stopped.alarm", "$.detail.executionArn", "$.Events[0].Type",
      "$.Events[1].StateEnteredEventDetails.Name", "$.Events[2].StateEnteredEventDetails.Name",
    ] : path => { Variable = path, IsPresent = true }
  }
  has_string = { for path, exists in local.has : path => { And = [exists, { Variable = path, IsString = true }] } }

  input_states = {
    ReadInput = {
      Type = "Choice"
      Choices = [
        merge(local.has["$.command"], { Next = "ExpectCommand" }),
        merge(local.has_string["$.update"], { Next = "ExpectUpdate" }),
        { And = [local.has["$.recover"], { Variable = "$.recover", BooleanEquals = true }], Next = "ExpectRecover" },
        { And = [local.has["$.source"], { Variable = "$.source", StringEquals = "aws.states" }], Next = "HasStoppedInput" },
        { And = [local.has["$.request"], local.has_string["$.event"]], Next = "ExpectTrigger" },
        { And = [local.has["$.request"], local.has["$.onlyFrom"]], Next = "ExpectRequest" },
      ]
      # The program refuses an unknown field, so it also reports a mistyped key of the other forms.
      Default = "WrapRequest"
    }

    # No function lists an object's keys. So the form's keys are all set to 0, and any further comma in the JSON text
    # comes from another key.
    MaskKnownKeys = {
      Type       = "Pass"
      Parameters = { "input.$" = "States.JsonMerge($.input, $.form.mask, false)" }
      ResultPath = "$.masked"
      Next       = "CountParts"
    }
    CountParts = {
      Type       = "Pass"
      Parameters = { "parts.$" = "States.ArrayLength(States.StringSplit(States.JsonToString($.masked.input), ','))" }
      ResultPath = "$.masked"
      Next       = "HasUnknownKey"
    }
    HasUnknownKey = {
      Type    = "Choice"
      Choices = [{ Variable = "$.masked.parts", NumericEqualsPath = "$.form.size", Next = "SelectForm" }]
      Default = "UnknownKey"
    }
    UnknownKey = { Type = "Fail", Error = "InvalidInput", CausePath = "$.form.refusal" }
    SelectForm = {
      Type       = "Choice"
      Choices    = [for name, form in local.forms : { Variable = "$.form.name", StringEquals = name, Next = form.next }]
      OutputPath = "$.input"
    }

    CheckCommand = {
      Type = "Choice"
      Choices = [
        { Or = [{ Variable = "$.command", IsString = true }, { Not = local.has["$.command[0]"] }], Next = "InvalidCommand" },
        { Or = [for name in local.commands : { Variable = "$.command[0]", StringEquals = name }], Next = "PrepareCommand" },
        { And = [{ Variable = "$.command[0]", StringEquals = "init" }, { Not = local.has["$.command[1]"] }], Next = "PrepareCommand" },
      ]
      Default = "InvalidCommand"
    }
    PrepareCommand = {
      Type = "Pass"
      Parameters = {
        job = { "arguments.$" = "$.command", request = "{}", subject = "The command", repeats = false, output = {} }
      }
      Next = "FirstAttempt"
    }
    InvalidCommand = {
      Type  = "Fail"
      Error = "InvalidInput"
      Cause = "A command is a list of arguments, such as {\"command\": [\"doctor\"]}. It starts with one of ${join(", ", local.commands)}, or is only init. Instead of apply, give a request, {\"update\": \"ID\"} or {\"recover\": true} as the input."
    }

    PrepareUpdate = {
      Type = "Pass"
      Parameters = {
        job = {
          "arguments.$" = "States.Array('apply', '--yes', '--update', $.update)"
          request       = "{}"
          "subject.$"   = "States.Format('Update {}', $.update)"
          repeats       = true
          output        = { "update.$" = "$.update" }
        }
      }
      Next = "FirstAttempt"
    }

    # The input is the event of a stopped execution. A recovery pauses any update, so a stopped command must not start
    # one. Neither does a stopped recovery, which could otherwise never be stopped.
    HasStoppedInput = {
      Type    = "Choice"
      Choices = [merge(local.has_string["$.detail.input"], { Next = "ParseStoppedInput" })]
      Default = "PrepareRecovery"
    }
    ParseStoppedInput = {
      Type       = "Pass"
      Parameters = { "stopped.$" = "States.StringToJson($.detail.input)", "detail.$" = "$.detail" }
      Next       = "NeedsRecovery"
    }
    NeedsRecovery = {
      Type = "Choice"
      Choices = [
        { Or = [local.has["$.stopped.command"], local.has["$.stopped.recover"], local.has["$.stopped.source"]], Next = "NoRecovery" },
        { And = [local.has["$.stopped.alarm"], local.has["$.detail.executionArn"]], Next = "ReadStoppedHistory" },
      ]
      Default = "PrepareRecovery"
    }

    # A refused alarm has no task while it waits, and a recovery would pause the update for which it waits.
    ReadStoppedHistory = {
      Type     = "Task"
      Resource = "arn:${local.partition}:states:::aws-sdk:sfn:getExecutionHistory"
      Parameters = {
        "ExecutionArn.$"     = "$.detail.executionArn"
        ReverseOrder         = true
        MaxResults           = 3
        IncludeExecutionData = false
      }
      Catch = [{ ErrorEquals = ["States.ALL"], Next = "PrepareRecovery" }]
      Next  = "WasWaiting"
    }
    # The wait's own end may be recorded between its start and the execution's end.
    WasWaiting = {
      Type = "Choice"
      Choices = [
        for name in ["$.Events[1].StateEnteredEventDetails.Name", "$.Events[2].StateEnteredEventDetails.Name"] : {
          And = [
            local.has["$.Events[0].Type"], { Variable = "$.Events[0].Type", StringEquals = "ExecutionAborted" },
            local.has[name], { Variable = name, StringEquals = "AlarmDelay" },
          ]
          Next = "NoRecovery"
        }
      ]
      Default = "PrepareRecovery"
    }
    NoRecovery = { Type = "Succeed" }
    PrepareRecovery = {
      Type = "Pass"
      Result = {
        job = { arguments = ["apply", "--yes", "--recover"], request = "{}", subject = "The recovery", repeats = true, output = {} }
      }
      Next = "FirstAttempt"
    }

    WrapRequest = { Type = "Pass", Parameters = { "request.$" = "$" }, Next = "GenerateId" }
    GenerateId  = { Type = "Pass", Parameters = { "id.$" = "States.UUID()" }, ResultPath = "$.new", Next = "HasOnlyFrom" }
    # An event that is delivered twice gets the same ID, and so requests only one update.
    DeriveId = {
      Type       = "Pass"
      Parameters = { "id.$" = "States.Hash(States.Format('${terraform_data.salt.id} {}', $.event), 'MD5')" }
      ResultPath = "$.new"
      Next       = "HasOnlyFrom"
    }
    HasOnlyFrom = {
      Type = "Choice"
      Choices = [
        merge(local.has_string["$.onlyFrom"], { Next = "PrepareGuardedRequest" }),
        merge(local.has["$.onlyFrom"], { Next = "InvalidOnlyFrom" }),
      ]
      Default = "PrepareRequest"
    }
    InvalidOnlyFrom = {
      Type  = "Fail"
      Error = "InvalidInput"
      Cause = "Give onlyFrom as one string, such as \"m6i.large,m6i.xlarge\"."
    }
  }

  form_states = {
    for name, form in local.forms : "Expect${name}" => {
      Type = "Pass"
      Parameters = {
        "input.$" = "$"
        form = {
          name    = name
          mask    = { for key in form.keys : key => 0 }
          size    = length(form.keys)
          refusal = "Nothing was started, because the input has a key other than ${join(", ", form.keys)}. ${form.advice}"
        }
      }
      Next = "MaskKnownKeys"
    }
  }

  # These states keep the input, whose `alarm` is read after a refusal.
  request_states = {
    for name, options in { PrepareRequest = "", PrepareGuardedRequest = ", '--only-from', $.onlyFrom" } : name => {
      Type                                = "Pass"
      Parameters = {
        "arguments.$" = "States.Array('apply', '--yes', '--id', $.new.id, '--from', 'env:REQUEST'${options})"
        "request.$"   = "States.JsonToString($.request)"
        "subject.$"   = "States.Format('Update {}', $.new.id)"
        repeats       = true
        output        = { "update.$" = "$.new.id" }
      }
      ResultPath = "$.job"
      Next       = "FirstAttempt"
    }
  }

  task_states = {
    FirstAttempt = {
      Type       = "Pass"
      Result     = { number = 1, delaySeconds = local.first_delay_seconds, reason = { text = "" } }
      ResultPath = "$.attempt"
      Next       = "RunTask"
    }
    RunTask = {
      Type     = "Task"
      Resource = "arn:${local.partition}:states:::ecs:runTask.sync"
      Parameters = {
        Cluster    = aws_ecs_cluster.job.arn
        LaunchType = "FARGATE"
        # An execution keeps its definition, so a revision here could be deregistered before the next attempt.
        TaskDefinition = aws_ecs_task_definition.job.family
        NetworkConfiguration = {
          AwsvpcConfiguration = {
            Subnets        = var.subnet_ids
            SecurityGroups = local.security_group_ids
            AssignPublicIp = var.assign_public_ip ? "ENABLED" : "DISABLED"
          }
        }
        Overrides = {
          ContainerOverrides = [{
            Name        = local.container
            "Command.$" = "$.job.arguments"
            Environment = [{ Name = "REQUEST", "Value.$" = "$.job.request" }]
          }]
        }
      }
      ResultSelector = { "task.$" = "$" }
      ResultPath     = "$.ended"
      Catch          = [{ ErrorEquals = ["States.ALL"], ResultPath = "$.ended", Next = "ErrorDescribesTask" }]
      Next           = "HasStoppedReason"
    }

    # The task's description is either the result or an error's cause. Only our container's exit code counts, because
    # the state also fails for a container that AWS has added.
    ErrorDescribesTask = {
      Type = "Choice"
      Choices = [
        {
          And = [
            { Variable = "$.ended.Error", StringEquals = "States.TaskFailed" },
            local.has["$.ended.Cause"],
            { Variable = "$.ended.Cause", StringMatches = "{*}" },
          ]
          Next = "ParseError"
        },
        merge(local.has_string["$.ended.Cause"], { Next = "KeepError" }),
      ]
      Default = "CanRepeat"
    }
    KeepError = {
      Type       = "Pass"
      Parameters = { "text.$" = "States.Format(' The last task could not be run: {}: {}', $.ended.Error, $.ended.Cause)" }
      ResultPath = "$.attempt.reason"
      Next       = "CanRepeat"
    }
    ParseError = {
      Type       = "Pass"
      Parameters = { "task.$" = "States.StringToJson($.ended.Cause)" }
      ResultPath = "$.ended"
      Next       = "HasStoppedReason"
    }
    HasStoppedReason = {
      Type    = "Choice"
      Choices = [merge(local.has_string["$.ended.task.StoppedReason"], { Next = "KeepStoppedReason" })]
      Default = "HasContainers"
    }
    KeepStoppedReason = {
      Type       = "Pass"
      Parameters = { "text.$" = "States.Format(' ECS gives this reason for the end of the last task: {}', $.ended.task.StoppedReason)" }
      ResultPath = "$.attempt.reason"
      Next       = "HasContainers"
    }
    HasContainers = {
      Type    = "Choice"
      Choices = [merge(local.has["$.ended.task.Containers[0]"], { Next = "FindContainer" })]
      Default = "CanRepeat"
    }
    FindContainer = {
      Type       = "Pass"
      Parameters = { "containers.$" = "$.ended.task.Containers[?(@.Name == '${local.container}')]" }
      ResultPath = "$.ended"
      Next       = "HasExitCode"
    }
    HasExitCode = {
      Type    = "Choice"
      Choices = [merge(local.has["$.ended.containers[0].ExitCode"], { Next = "SelectContainer" })]
      Default = "CanRepeat"
    }
    SelectContainer = {
      Type       = "Pass"
      Parameters = { "container.$" = "$.ended.containers[0]" }
      ResultPath = "$.ended"
      Next       = "ReadExitCode"
    }
    ReadExitCode = {
      Type = "Choice"
      Choices = [
        for name, outcome in merge(local.outcomes, { Succeeded = { code = 0 } }) :
        { Variable = "$.ended.container.ExitCode", NumericEquals = outcome.code, Next = name == "Refused" ? "MayRepeatAlarm" : name }
      ]
      Default = "CanRepeat"
    }
    Succeeded = { Type = "Succeed", OutputPath = "$.job.output" }

    CanRepeat = {
      Type = "Choice"
      Choices = [
        { Variable = "$.job.repeats", BooleanEquals = false, Next = "CommandFailed" },
        { Variable = "$.attempt.number", NumericLessThan = local.max_attempts, Next = "Delay" },
      ]
      Default = "AttemptsExhausted"
    }
    Delay = { Type = "Wait", SecondsPath = "$.attempt.delaySeconds", Next = "NextAttempt" }
    NextAttempt = {
      Type = "Pass"
      Parameters = {
        "number.$"       = "States.MathAdd($.attempt.number, 1)"
        "delaySeconds.$" = "States.MathAdd($.attempt.delaySeconds, $.attempt.delaySeconds)"
        reason           = { text = "" }
      }
      ResultPath = "$.attempt"
      Next       = "RunTask"
    }
  }

  # An alarm sends one event, however long it fires. So its refused request is repeated, but only while it still fires.
  alarm_states = {
    MayRepeatAlarm = {
      Type = "Choice"
      Choices = [
        { Not = local.has_string["$.alarm"], Next = "Refused" },
        { Not = local.has["$.refusals"], Next = "FirstRefusal" },
        { Variable = "$.refusals.count", NumericLessThan = local.max_alarm_repetitions, Next = "NextRefusal" },
      ]
      Default = "Refused"
    }
    FirstRefusal = { Type = "Pass", Result = { count = 1 }, ResultPath = "$.refusals", Next = "AlarmDelay" }
    NextRefusal = {
      Type       = "Pass"
      Parameters = { "count.$" = "States.MathAdd($.refusals.count, 1)" }
      ResultPath = "$.refusals"
      Next       = "AlarmDelay"
    }
    AlarmDelay = { Type = "Wait", Seconds = local.alarm_delay_seconds, Next = "DescribeAlarm" }
    DescribeAlarm = {
      Type     = "Task"
      Resource = "arn:${local.partition}:states:::aws-sdk:cloudwatch:describeAlarms"
      Parameters = {
        "AlarmNames.$" = "States.Array($.alarm)"
        AlarmTypes     = ["MetricAlarm", "CompositeAlarm"]
        StateValue     = "ALARM"
      }
      ResultPath = "$.firing"
      Retry      = [{ ErrorEquals = ["States.ALL"], MaxAttempts = 3 }]
      Catch      = [{ ErrorEquals = ["States.ALL"], ResultPath = "$.firing", Next = "AlarmUnknown" }]
      Next       = "IsAlarmFiring"
    }
    IsAlarmFiring = {
      Type    = "Choice"
      Choices = [{ Or = [local.has["$.firing.MetricAlarms[0]"], local.has["$.firing.CompositeAlarms[0]"]], Next = "FirstAttempt" }]
      Default = "Refused"
    }
    AlarmUnknown = {
      Type      = "Fail"
      Error     = "Refused"
      CausePath = "States.Format('{}: ${local.outcomes.Refused.text} ${local.see_logs} It was not repeated, because DescribeAlarms failed with {}.', $.job.subject, $.firing.Error)"
    }
  }

  outcome_states = {
    for name, outcome in local.outcomes : name => {
      Type      = "Fail"
      Error     = name
      CausePath = "States.Format('{}: ${outcome.text} ${local.see_logs}', $.job.subject)"
    }
  }

  # Such a task may have no output, so its error ends with the reason that AWS gave.
  task_failures = {
    CommandFailed     = "it failed, and is not repeated."
    AttemptsExhausted = "the task failed ${local.max_attempts} times, so a node may be down. Fix the cause, and then continue or recover the update in another execution."
  }

  task_failure_states = {
    for name, text in local.task_failures : name => {
      Type      = "Fail"
      Error     = name
      CausePath = "States.Format('{}: ${text} ${local.see_logs}{}', $.job.subject, $.attempt.reason.text)"
    }
  }
}

resource "aws_sfn_state_machine" "job" {
  name     = var.name
  role_arn = aws_iam_role.state_machine.arn

  definition = jsonencode({
    Comment = "Runs esdb-rollout as a Fargate task"
    StartAt = "ReadInput"
    States = merge(
      local.input_states, local.form_states, local.request_states, local.task_states, local.alarm_states,
      local.outcome_states, local.task_failure_states,
    )
  })

  # Step Functions creates its rule for ECS with this role, when the state machine is created.
  depends_on = [aws_iam_role_policy.state_machine]
}
