"""The audit of a shard's log, read from outside.

No node is asked what was written. Each AZ's copy of the log is read by itself and compared with
the others (`collector`), and the log is replayed (`reconstruction`). Nodes and snapshots must have
the data that this makes (`auditor`). As the log is trimmed while a run goes on, it is also read
meanwhile. Entries that were trimmed unread are an error of the audit, and not passed over.
"""
