"""Differential fuzzing: compares a primary with its replicas, its files and a reference."""
