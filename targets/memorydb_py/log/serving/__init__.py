"""The services that an AZ offers to nodes, on the connections of `log.service`.

`requests` handles appends and reads of the log's tail, `feeds` streams committed entries, and
`node_registry` relays information between nodes.
"""
