"""The reader's application: it writes for four seconds, and reconnects after an error."""

import os
import time

import redis

with redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=1) as client:
    for number in range(200):
        try:
            client.set(f"orders:{number}", "paid")
        except redis.RedisError:
            client.connection_pool.disconnect()
        time.sleep(0.02)
