"""A faulty client driver.

It sends every tenth command twice, or returns a wrong result for every tenth call.
"""

import json
import os
import sys

import redis

client = redis.Redis.from_url(os.environ["REDIS_URL"], decode_responses=True)
print("libraries may print, too", flush=True)
for line in sys.stdin:
    asked = json.loads(line)
    value = client.execute_command(*asked["command"])
    if asked["id"] % 10 == 0 and sys.argv[1] == "twice":
        value = client.execute_command(*asked["command"])
    elif asked["id"] % 10 == 0 and sys.argv[1] == "lies":
        value = 10**9
    print(json.dumps({"id": asked["id"], "value": value}), flush=True)
