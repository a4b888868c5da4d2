"""Runs an application against the database while faults are injected, and reads the final state."""
