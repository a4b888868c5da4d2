"""Implementations of the Redis commands, by data type."""
