"""The implementations of Redis' commands, by data type."""
