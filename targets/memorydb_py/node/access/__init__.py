"""Access control: users, and the commands, keys and channels that each may use.

Users belong to a node, as in Redis, and are in no log: Amazon's come from outside the shard, too.
The rules are those of https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/.
"""
