"""A producer, and a worker in BLPOP. The argument `socket_timeout` turns on that setting."""

import itertools
import os
import sys
import threading
import time

import redis


def work(socket_timeout: float | None) -> None:
    client = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=socket_timeout)
    while True:
        try:
            print("took", client.blpop(["jobs"], timeout=1), flush=True)
        except redis.RedisError as error:
            print("worker:", error, flush=True)


threading.Thread(target=work, args=[2 if "socket_timeout" in sys.argv else None]).start()
producer = redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=0.5)
for number in itertools.count():
    try:
        producer.rpush("jobs", number)
    except redis.RedisError as error:
        print("producer:", error, flush=True)
    time.sleep(0.1)
