"""What a primary does to move slots: it copies some to another shard, or takes some over from one.

The target follows the log of the source, as a replica does, and one entry of that log hands the
slots over. In Redis Cluster nodes send each other single keys (MIGRATE): meanwhile a slot is in two
places, clients are sent from one to the other (ASK), and a command on keys in both is refused
(TRYAGAIN). docs/slot-migration.md has the protocol, and why no key is lost, doubled, or served by
two.

`mover` begins and continues moves, `exports` is the side of the source, `imports` that of the
target, and `jobs` has what both need. `routing` decides which keys this node serves meanwhile, and
announces its slots to other nodes.
"""
