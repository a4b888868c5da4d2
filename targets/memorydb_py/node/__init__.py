"""A node of a shard: the primary or a replica, as decided by the transaction log.

Nodes neither replicate to each other nor vote. The log alone determines which node is the primary
and which writes happened (sections 3 and 4.1 of the MemoryDB paper, SIGMOD 2024). The primary
executes a command immediately, appends its effects (the deterministic writes that reproduce it),
and holds the reply until they are committed. The log contains effects rather than commands, because
SPOP or a script would behave differently on each replica. A command must therefore execute before
it can commit, and the primary's memory runs ahead of the log.

Clients must never observe uncommitted data. Suppose only the writer waited: A's SET executes, B
reads the value, the primary crashes, and its successor never had the write. A reply therefore also
waits for other clients' uncommitted writes that it reveals. It waits only for its own keys;
otherwise every read would be as slow as a write whenever any client writes. A demoted primary
cannot undo single writes, because the engine keeps no old values. If the log lacks one of its
writes, it therefore rebuilds its data from a snapshot and the log.

- `node`: the components of a node, and request dispatch.
- `admission`: whether this node may execute a command now.
- `execution`, `transactions`, `tracker`: executing commands, and what a reply waits for.
- `blocking`, `channels`: blocked clients and pub/sub.
- `shard`, `election`, `lease`: roles and leadership.
- `appends`, `follower`: appending to the log, and applying it.
- `expiry`: key expiry.
- `moving/`: slot migration.
- `commands/`: commands that the node implements, not the engine.
"""
