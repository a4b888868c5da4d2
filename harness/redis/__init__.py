"""The Redis plug-in: everything in the harness that knows RESP or Redis' commands.

The database-independent rest of the harness never imports this package. It finds databases,
workloads and faults by entry point.
"""
