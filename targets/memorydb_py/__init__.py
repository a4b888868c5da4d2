"""A reference implementation of Amazon MemoryDB: a Redis engine on a transaction log.

The server, which imports little from `harness` beyond the `Host` protocol:

- `log`: the transaction log, replicated over three availability zones (AZs).
- `entries`: the format of log entries.
- `node`: a primary or replica of a shard. `targets.engine` implements its data commands.
- `snapshots`: off-box snapshots, from which nodes recover.
- `slots`: slot ownership and migration between shards.
- `processes`, `__main__`: assemble and run one process.

The other modules connect the server to the harness; start with `target`.
"""
