"""Generates calls of a command from its syntax in COMMAND DOCS, with boundary values.

`Shapes` chooses a call's options, and `Arguments` its values. A workload supplies its keys, their
contents and its TTLs in a subclass of `Values`.
"""
