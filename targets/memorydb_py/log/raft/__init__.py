"""Raft (Ongaro's dissertation, 2014) among the AZs, for `targets.memorydb_py.log.replica`.

`terms` elects the leader, and `membership` has the quorum and the commit index. `leader` and
`replication` are the sending side of log replication, `acceptor` the receiving side.
"""
