"""A described cluster whose clients speak Redis' protocol."""

from harness.redis.database import RedisDatabase
from targets.custom.target import CustomDatabase


class CustomRedis(CustomDatabase, RedisDatabase):
    """The cluster that the table [database] of a test file describes, with the Redis client."""

    name = "custom-redis"
