output "instance_profile_name" {
  description = "The instance profile to attach to the worker's instance."
  value       = one(aws_iam_instance_profile.worker[*].name)
}

output "role_name" {
  description = "The role's name, for attaching further policies."
  value       = aws_iam_role.worker.name
}

output "role_arn" {
  description = "The role's ARN."
  value       = aws_iam_role.worker.arn

  # Nothing may use the role before it has its policy.
  depends_on = [aws_iam_role_policy.worker]
}
