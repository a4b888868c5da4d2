"""Audits a shard's log against its nodes and snapshots, from outside the server.

`collector` reads each AZ's replica of the log and compares them. `reconstruction` replays the log,
and `auditor` checks that nodes and snapshots contain the resulting data. The log is trimmed during
a run, so it is also read during the run. Entries trimmed before they were read are an audit error.
"""
