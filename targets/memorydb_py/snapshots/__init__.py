"""Off-box snapshots of a shard (section 4.2 of the MemoryDB paper, SIGMOD 2024).

A separate process follows the log and writes snapshots to an object store, from which nodes
recover. `snapshotter` is that process, `object_store` the store and `snapshot` the file format.
`schedule` decides when a snapshot is due, and `recovery` finds the newest usable snapshot.
"""
