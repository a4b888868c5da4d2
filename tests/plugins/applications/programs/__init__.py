"""Generates random applications from a server's COMMAND DOCS, to find false positives."""
