"""Turns an application's recorded traffic into the operations of a history.

`frames` defines the file that the recording proxy writes, and `operations` reads it.
`reply_matching` matches replies with commands, `sessions` tracks the state of each connection,
`collector` collects the operations and their keys, and `roles` identifies reads at replicas.
`ordering` groups the operations by key and sorts them by time. `values` holds long arguments, which
`compaction` removes from a checked history. `server` is the interface of a server's model.

For example, a client sends MULTI, `SET a 1`, `INCR b` and EXEC. The four requests and four replies
are matched into four exchanges. The session combines them into one transaction, which joins the
keys a and b into one group and becomes one invocation and one completion in the history.
"""
