"""The workload `commands`: random commands, whose replies a model checks."""
