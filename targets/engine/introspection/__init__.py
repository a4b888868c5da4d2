"""Metadata of commands, for COMMAND DOCS, COMMAND INFO and ACLs."""
