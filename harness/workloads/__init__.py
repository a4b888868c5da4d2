"""Database-neutral workloads: the operations that clients perform, and the properties to check.

Each module defines one workload: its generator, its final operations and its checkers.

Workloads that need Redis commands are in `harness/redis/workloads/`. Start with `wait.py` there,
which writes with SET and WAIT, and reads with GET.
"""
