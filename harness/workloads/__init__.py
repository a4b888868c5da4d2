"""Database-neutral workloads: the operations that clients perform, and the properties to check.

Each module defines one workload: its generator, its final operations and its checkers.
"""
