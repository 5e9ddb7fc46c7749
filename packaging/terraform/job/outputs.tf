output "state_machine_arn" {
  description = "The state machine, for `aws stepfunctions start-execution`."
  value       = aws_sfn_state_machine.job.arn
}

output "log_group_name" {
  description = "The log group with the output of every task."
  value       = aws_cloudwatch_log_group.job.name
}
