"""Access control: users, and the commands, keys and channels that each may use.

As in Redis, users are per node and are not replicated through the log; Amazon MemoryDB also manages
them outside the shard. The rules follow
https://redis.io/docs/latest/operate/oss_and_stack/management/security/acl/.
"""
