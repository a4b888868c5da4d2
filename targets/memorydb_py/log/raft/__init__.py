"""Raft consensus (Ongaro's dissertation, 2014) among the availability zones (AZs).

`terms` elects the leader, and `membership` tracks the voting members and the commit index. `leader`
and `replication` are the sending side of log replication, `acceptor` the receiving side.
`targets.memorydb_py.log.replica` connects them.
"""
