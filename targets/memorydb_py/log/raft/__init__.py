"""Raft consensus (Ongaro's dissertation, 2014) among the availability zones (AZs).

`election` elects the leader, and `membership` tracks the voting members and the commit index.
`leader` and `replication` are the sending side of log replication, `follower` the receiving side.
`targets.memorydb_py.log.replica` connects them.
"""
