"""The transaction log: three processes, one per availability zone (AZ).

- `interface`: the API that nodes use. `client` and `session/` implement it.
- `service`: the process of an AZ. `serving/` handles its requests from nodes.
- `replica`, `raft/`: Raft among the three AZs.
- `store`, `storage/`: the durable log of one AZ.
- `messages`, `wire`: the network protocol.

See docs/design/transaction-log.md.
"""
