"""Recording: what an application says to a database, as operations of a history.

`frames` is the file that the recorder in a link writes, and `operations` reads it: `conversations`
finds the reply to each command, `sessions` what earlier commands of a connection decide of later
ones, `performed` what was done to which keys, `grouping` which keys belong together, and `roles`
which reads were a replica's. `ordering` puts them in order of time. `values` has the long words,
which `shortening` takes out of a judged history. `server` is what is asked of a server's model.
"""
