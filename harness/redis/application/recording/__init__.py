"""Recording: turns an application's traffic into the operations of a history.

`frames` is the file that the recorder in a link writes, and `operations` reads it. `conversations`
matches replies with commands, `sessions` tracks the state of each connection, `performed` collects
the operations and their keys, and `roles` identifies reads at replicas. `ordering` groups the
operations by key and sorts them by time. `values` holds long arguments, which `compaction` removes
from a checked history. `server` is the interface of a server's model.
"""
