"""The workload `dialogues`: random scenarios of several connections."""
