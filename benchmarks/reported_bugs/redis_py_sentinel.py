"""Stores sessions through Sentinel, and retries each command for up to 15 s."""

import itertools
import os
import time
from typing import Any

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

pairs = (each.rsplit(":", 1) for each in os.environ["REDIS_SENTINELS"].split(","))
addresses = [(host, int(port)) for host, port in pairs]
login: dict[str, Any] = {"password": os.environ.get("REDIS_PASSWORD")}
sentinel: Any = redis.Sentinel(addresses, sentinel_kwargs=login, **login)
# With OSError, the client also retries refused connections, and not only those that time out.
retry = Retry(ConstantBackoff(0.25), 60, (redis.ConnectionError, redis.TimeoutError, OSError))
client = sentinel.master_for(os.environ["REDIS_SENTINEL_MASTER"], retry=retry, socket_timeout=1)
for number in itertools.count():
    started = time.monotonic()
    try:
        client.set(f"session:{number}", "open")
        print(f"stored {number} in {time.monotonic() - started:.1f} s", flush=True)
    except redis.RedisError as error:
        print(error, flush=True)
    time.sleep(0.1)
