"""Explains missing keys by the evictions that the servers counted.

A server reports how many keys it evicted, but not which. `finder` finds the keys that vanished, and
`settlement` charges each to one of the evictions in `periods`.
"""
