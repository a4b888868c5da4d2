"""The workload `blocking`: what happens to clients that wait while keys, roles or slots change."""
