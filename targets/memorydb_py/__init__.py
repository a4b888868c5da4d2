"""A reference implementation of Amazon MemoryDB: Redis' commands, a transaction log, leases.

`log` is the log, `node` a node of the shard, `snapshots` what nodes recover from, `slots` what
moves between shards, `entries` the content of the log, which all of them use. `processes`
puts the parts of a process together, and `__main__` runs one. Of harness, all these import no more
than the `Host` protocol. The rest faces the harness: `target` is where to begin. The commands are
`targets.engine`'s.
"""
