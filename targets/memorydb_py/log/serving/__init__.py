"""The services that an AZ offers to nodes; `targets.memorydb_py.log.service` has the connections.

`requests` has appends and reads of the tail, `feeds` streams committed entries, and `peers` relays
information between nodes.
"""
