output "instance_profile_name" {
  description = "The instance profile to attach to the worker's instance."
  value       = aws_iam_instance_profile.worker.name
}

output "role_name" {
  description = "The role's name, for attaching further policies."
  value       = aws_iam_role.worker.name
}
