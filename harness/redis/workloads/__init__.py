"""Workloads that exist only for Redis. Each sends its own commands."""
