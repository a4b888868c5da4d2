"""Sends commands to an rq worker in a second process, and counts those that reach nobody."""

import json
import os
import subprocess
import sys
import time

import redis
from rq import Worker  # type: ignore[import-not-found]

CHANNEL = "rq:pubsub:mailer"
COMMAND = json.dumps({"command": "kill-horse"})  # has no effect on an idle worker

client = redis.Redis.from_url(os.environ["REDIS_URL"])

if sys.argv[1:] == ["worker"]:
    Worker(["mail"], name="mailer", connection=client).work()
else:
    worker = subprocess.Popen([sys.executable, __file__, "worker"])
    missed = 0
    for _ in range(40):
        try:
            # rq's own send_command() discards the number of receivers.
            missed = 0 if client.publish(CHANNEL, COMMAND) else missed + 1
            print(f"damage: the last {missed} commands were missed", flush=True)
        except redis.RedisError as error:
            print("sender:", error, flush=True)
        time.sleep(0.5)
    # To unsubscribe at shutdown, redis-py briefly restores the lost subscription.
    worker.terminate()
    worker.wait()
