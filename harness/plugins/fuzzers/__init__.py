"""The workloads that fuzz Redis's commands, with their generators and checks."""
