"""The parts of the log client, `targets.memorydb_py.log.client`.

- `connections`, `azs`: the node's connections to the AZs.
- `requests`: appends and tail reads, sent to the leader.
- `entry_stream`: the stream of committed entries.
- `node_directory`: announcements and applied positions of other nodes.
"""
