"""Turns an application's recorded traffic into the operations of a history.

- `frames` defines the file that the recording proxy writes, and `operations` reads it.
- `reply_matching` matches replies with commands. A command with its reply is an *exchange*.
- `sessions` tracks the state of each connection.
- `collector` collects the operations, whose types `records` defines. For each command, `key_usage`
  finds the keys, `arguments` converts the arguments, and `outcomes` classifies the reply.
- `scope` finds the keys and databases that unknown commands and untraced scripts may have affected.
- `positions` places each write in the replication history of its node.
- `roles` identifies the reads from replicas.
- `ordering` groups the operations by key and sorts them by time.
- `values` handles long arguments, which `compaction` removes from a checked history.
- `server` is the interface that the recording needs from a server model.

For example, a client sends MULTI, `SET a 1`, `INCR b` and EXEC. The four requests and four replies
are matched into four exchanges. The session combines them into one transaction, which joins the
keys a and b into one group and becomes one invocation and one completion in the history.
"""
