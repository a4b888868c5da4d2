"""Takes redis-py's Lock in a loop, and appends `pid since until` to the file in argv[1]."""

import os
import sys
import time

import redis
from redis.sentinel import Sentinel

LEASE_S = 5


def connect() -> redis.Redis:
    if "REDIS_SENTINELS" not in os.environ:
        return redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=1)
    addresses = (each.rsplit(":", 1) for each in os.environ["REDIS_SENTINELS"].split(","))
    sentinel = Sentinel([(host, int(port)) for host, port in addresses], socket_timeout=0.5)
    return sentinel.master_for(os.environ["REDIS_SENTINEL_MASTER"], socket_timeout=1)


def main() -> None:
    client = connect()
    while True:
        try:
            lock, asked = client.lock("account", timeout=LEASE_S), time.monotonic()
            if lock.acquire(blocking=False):
                since = time.monotonic()
                time.sleep(0.3)
                with open(sys.argv[1], "a") as ledger:
                    print(os.getpid(), since, min(time.monotonic(), asked + LEASE_S), file=ledger)
                lock.release()
        except redis.RedisError:
            client.connection_pool.disconnect()
        time.sleep(0.2)


if __name__ == "__main__":
    main()
