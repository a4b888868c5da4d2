"""Another user of an attached deployment, who writes to whichever server is the primary.

Run it with the servers' addresses. When its input is closed, it prints a JSON object with the
number of writes that each server acknowledged, and the number that the first server lacks.
"""

import json
import select
import sys
from itertools import count

import redis


def main(addresses: list[str]) -> None:
    clients = [redis.Redis.from_url(f"redis://{at}", socket_timeout=30) for at in addresses]
    written: list[set[int]] = [set() for _ in clients]
    clients[0].delete("outside")
    current = 0
    for number in count():
        if select.select([sys.stdin], [], [], 0.002)[0]:
            break
        try:
            clients[current].sadd("outside", number)
            written[current].add(number)
        except redis.RedisError:
            current = (current + 1) % len(clients)
    lost = set().union(*written) - set(map(int, clients[0].smembers("outside")))
    print(json.dumps({"acknowledged": [*map(len, written)], "lost": len(lost)}))


if __name__ == "__main__":
    main(sys.argv[1:])
