"""Slot migration between shards, as performed by their primaries.

The target follows the source's log like a replica, and one entry in that log transfers ownership.
Redis Cluster instead moves single keys (MIGRATE), so a slot is split between two nodes, clients are
redirected (ASK), and multi-key commands can fail (TRYAGAIN). docs/design/slot-migration.md has the
protocol, and shows why no key is lost, duplicated or served by two shards.

`coordinator` starts and resumes migrations. `exports` is the source's side, `imports` the target's,
and `jobs` has their shared status and helpers. `routing` decides which keys this node serves
meanwhile, and announces its slots to other nodes.
"""
