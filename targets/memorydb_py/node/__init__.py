"""A node of the shard: primary or replica, as the log decides.

Nodes neither replicate to each other nor vote: who is the primary and what was written is what the
log accepts (sections 3 and 4.1 of the MemoryDB paper, SIGMOD 2024). A primary executes a command at
once, appends its effects, and holds the reply back until they are committed. The log has effects
and not commands, as SPOP or a script would do something else on each copy; so a command must be
executed before it can be committed, and the data are ahead of the log.

That must not show. If only the writer waited: A's SET is executed, B reads the value, the primary
dies, and its successor has never had it. So a reply also waits for the changes of others that it
shows. It waits for those of its keys alone, as otherwise each read would be as slow as a write
while anybody writes. A primary whose append is refused can't take single changes back, as the
engine keeps no earlier values: it rebuilds everything from snapshot and log.

| idea | module |
| --- | --- |
| what a node consists of, and its requests | `node` |
| whether a command may be executed here and now | `admission` |
| how it is executed, and what its reply waits for | `execution`, `atomic` for EXEC, `tracker` |
| clients that wait or listen | `blocking`, `channels` |
| who the primary is | `shard` (roles), `election`, `lease` (until when it serves) |
| what a primary appends, what a replica applies | `appends`, `follower` |
| keys whose time to live has passed | `expiry` |
| slots that move | `moving/` |
| commands of the node itself, beside the engine's | `commands/` |
"""
