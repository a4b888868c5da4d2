"""A driver with a client-side cache, which either obeys or ignores invalidation messages."""

import json
import os
import socket
import sys
from urllib.parse import urlsplit

import hiredis

url = urlsplit(os.environ["REDIS_URL"])
cache = {}


def connected(*first):
    """Open a connection, send the setup commands `first`, and return a function to send more."""
    own, reader = (
        socket.create_connection((url.hostname, url.port)),
        hiredis.Reader(encoding="utf-8"),
    )

    def ask(*words):
        own.sendall(hiredis.pack_command(words))
        while True:
            while (reply := reader.gets()) is False:
                reader.feed(own.recv(1 << 16))
            if not isinstance(reply, list):
                return reply
            # A list is an invalidation message, whose second element names the keys.
            for key in reply[1] if sys.argv[1] == "heeds" else ():
                cache.pop(key, None)

    for command in first:
        ask(*command.split())
    return ask


write, read = connected(), connected("HELLO 3", "CLIENT TRACKING ON")
for line in sys.stdin:
    asked = json.loads(line)
    key, command = asked["key"], asked["command"]
    if command[0] != "GET":
        value = (read if asked.get("cached") else write)(*command)
    else:
        value = cache[key] = cache[key] if key in cache else read(*command)
    print(json.dumps({"id": asked["id"], "value": value}), flush=True)
