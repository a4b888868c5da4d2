"""Faults that are injected with Redis commands."""
