"""The phases that examine the healed cluster with the workload's own operations.

They give every database the checks `copies` and `recovers`, without any code of its own. `reads`
repeats the final reads at each node, `writes` then proves that writes succeed, and
`stuck_operations` retries what kept failing. `examiner` has their clients and their deadline.
"""
