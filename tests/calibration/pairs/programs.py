"""Applications and drivers for the real pairs: `python -S programs.py FUNCTION broken|correct`.

Each program waits until it has observed its faults, so a busy machine only makes it slower.
"""

import json
import os
import socket
import sys
import time
from contextlib import suppress


class ErrorReply(OSError):
    pass


class Connection:
    """A minimal Redis client, which never retries or reconnects."""

    def __init__(self, *address):
        host, port = address or (os.environ["REDIS_HOST"], os.environ["REDIS_PORT"])
        with socket.create_connection((host, int(port))) as connected:
            self.file = connected.makefile("rwb")

    def __call__(self, *command):
        arguments = "".join(f"${len(each)}\r\n{each}\r\n" for each in map(str, command))
        self.file.write(f"*{len(command)}\r\n{arguments}".encode())
        self.file.flush()
        return self._read()

    def _read(self):
        line = self.file.readline().decode()
        match line[:1], line[1:-2]:
            case "", _:
                raise ConnectionError("the server closed the connection")
            case "-", message:
                raise ErrorReply(message)
            case "$" | "*", "-1":
                return None
            case "$", length:
                return self.file.read(int(length) + 2)[:-2].decode()
            case "*", length:
                return [self._read() for _ in range(int(length))]
            case kind, text:
                return int(text) if kind == ":" else text


def repeat_until_error(connection, *command):
    with suppress(OSError):
        while True:
            connection(*command)
            time.sleep(0.05)


def reconnect():
    while True:
        with suppress(OSError):
            connection = Connection()
            connection("PING")  # fails while the server is loading
            return connection
        time.sleep(0.05)


def count_until_restart(broken):
    repeat_until_error(Connection(), "INCR", "hits")
    reconnect()("SET", "restarted", 1)


def flush_after_restart(broken):
    """If broken, erase the data before a read can show whether it survived."""
    redis = Connection()
    redis("SET", "key", "value")
    redis("SAVE")
    repeat_until_error(redis, "GET", "other")
    redis = reconnect()
    redis("GET", "other" if broken else "key")
    redis("FLUSHDB")


def work_through_restart(broken):
    """If broken, stop consuming after the restart, and neither reload nor resubscribe."""

    def set_up():
        subscriber = Connection()
        subscriber("PSUBSCRIBE", "news:*")
        return subscriber, redis("SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])")

    def work(*, consumes):
        redis("RPUSH", "jobs", "job")
        if consumes:
            redis("EVAL", "return redis.call('LPOP', KEYS[1])", 1, "jobs")
        redis("PUBLISH", "news:1", "hello")
        redis("EVALSHA", script, 1, "hits")

    redis = Connection()
    _subscriber, script = set_up()
    with suppress(OSError):
        while True:
            work(consumes=True)
            time.sleep(0.1)
    redis = reconnect()
    # Wait for the harness's MONITOR, because an unobserved script disables sampling.
    while "flags=O" not in redis("CLIENT", "LIST"):
        time.sleep(0.05)
    if not broken:
        _subscriber, script = set_up()
    for _ in range(80):
        with suppress(ErrorReply):
            work(consumes=not broken)
        time.sleep(0.1)


def handle_lost_replies(broken):
    """The first three commands on keys named `lossy*` are executed, but get no reply."""
    redis = Connection()
    redis("SELECT", 3)
    redis("SET", "setting", 1)
    repeat_until_error(redis, "GET", "lossy")
    redis = Connection()
    if not broken:
        redis("SELECT", 3)
    redis("SET", "setting", 2)

    redis = Connection()
    redis("RPUSH", "jobs", "first job", "second job")
    redis("BLPOP", "jobs", 1)
    with suppress(OSError):
        redis(*("BLPOP jobs lossy 1" if broken else "RPOPLPUSH jobs lossy:taken").split())
    with suppress(OSError):
        Connection()("RPUSH", "lossy:mail", "letter")
    redis = Connection()
    if broken or not redis("LLEN", "lossy:mail"):
        redis("RPUSH", "lossy:mail", "letter")
    while redis("LPOP", "lossy:mail"):
        pass
    time.sleep(0.5)  # a loss just before the program exits is only a warning
    assert redis("LPOP", "jobs") or redis("LPOP", "lossy:taken"), "a job was lost"


def lock_across_restart(broken):
    """One worker holds a lock during a restart, after which another one tries to acquire it."""
    redis = Connection()
    redis("SET", "lock", "first", "NX", "PX", 600_000)
    repeat_until_error(redis, "GET", "other")
    redis = reconnect()
    redis("SET", "lock", "second", "NX", "PX", 600_000)
    while "flags=O" not in redis("CLIENT", "LIST"):  # an unobserved script disables sampling
        time.sleep(0.05)
    release = "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end"
    for token in "second", "first":
        redis("EVAL", release, 1, "lock", token)


def replace_connections(broken):
    """Open a new connection after each error. If broken, leave the old connection open."""
    connections = []
    for _ in range(7):
        connections.append(Connection())
        repeat_until_error(connections[-1], "INCR", "hits")
        if not broken:
            connections.pop().file.close()


def write_through_failover(broken):
    """If broken, stay on the old primary although a Sentinel reports its successor."""
    sentinel = Connection(*os.environ["REDIS_SENTINELS"].split(",")[0].split(":"))
    query = "SENTINEL", "GET-MASTER-ADDR-BY-NAME", os.environ["REDIS_SENTINEL_MASTER"]
    old = sentinel(*query)
    redis = Connection(*old)
    redis("INCR", "hits")  # faults begin after the first write
    while (new := sentinel(*query)) == old:
        time.sleep(0.1)
    if not broken:
        redis = Connection(*new)
    for _ in range(70 if broken else 20):
        redis("INCR", "hits")
        time.sleep(0.1)


def read_from_replica(broken):
    primary = Connection()
    primary("SET", "key", "value")
    primary("WAIT", 1, 0)
    host, port, _ = primary("ROLE")[2][0]
    Connection(host, port)("GET", "key")


def write_many_keys(broken):
    redis = Connection()
    for number in range(20):
        with suppress(ErrorReply):
            redis("SET", f"key:{number}", number)


def reconnecting_driver(broken):
    """If broken, keep using the first connection after it has failed."""
    redis = None
    for call in map(json.loads, sys.stdin):
        try:
            redis = redis or Connection()
            result = {"value": redis(*call["command"])}
        except OSError as e:
            result = {"error": str(e)}
            redis = redis if broken else None
        print(json.dumps({"id": call["id"], **result}), flush=True)


if __name__ == "__main__":
    globals()[sys.argv[1]](sys.argv[2] == "broken")
