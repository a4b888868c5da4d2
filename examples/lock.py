"""A worker that updates an account under redis-py's Lock. Run two of them.

With --wait, it uses the lock only after a replica has confirmed the acquisition.
"""

import os
import sys
import time
from typing import Any

import redis
from redis.sentinel import Sentinel


def connect() -> redis.Redis:
    url = os.environ["REDIS_URL"]
    if "REDIS_SENTINELS" not in os.environ:
        return redis.Redis.from_url(url, socket_timeout=1)
    addresses = (each.rsplit(":", 1) for each in os.environ["REDIS_SENTINELS"].split(","))
    login: dict[str, Any] = {  # for both the Sentinels and the servers
        "username": os.environ.get("REDIS_USERNAME"),
        "password": os.environ.get("REDIS_PASSWORD"),
        "ssl": url.startswith("rediss:"),
    }
    sentinels = [(host, int(port)) for host, port in addresses]
    sentinel = Sentinel(sentinels, sentinel_kwargs={"socket_timeout": 0.5, **login}, **login)
    return sentinel.master_for(os.environ["REDIS_SENTINEL_MASTER"], socket_timeout=1)


client = connect()
while True:
    try:
        with client.lock("account", timeout=5):
            # WAIT covers the writes of its own connection; a single thread reuses the same one.
            if "--wait" not in sys.argv or client.wait(1, 500) >= 1:
                time.sleep(0.3)  # update the account
    except redis.RedisError as error:
        print(error, file=sys.stderr)
        client.connection_pool.disconnect()  # look the primary up again
    time.sleep(0.2)
