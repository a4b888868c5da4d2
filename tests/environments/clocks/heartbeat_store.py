"""A store of sets whose elements live as long as its heartbeat: `heartbeat_store.py CLOCK`.

The elements expire if the heartbeat goes silent, like the keys of a lease in etcd. The heartbeat
waits on a condition variable for a deadline on CLOCK, which is `wall` or `monotonic`.
"""

import ctypes
import json
import sys
import threading
import time

PERIOD_S = 0.05
# The watchdog counts its own periods instead of time, so a stall of the machine cannot trigger it.
MAX_MISSED_BEATS = 20
beat = threading.Event()
rows: list[list[object]] = []


def send_heartbeats(clock: int) -> None:
    libc = ctypes.CDLL(None)
    attributes, condition, lock = (ctypes.create_string_buffer(64) for _ in range(3))
    libc.pthread_condattr_setclock(attributes, clock)
    libc.pthread_cond_init(condition, attributes)
    libc.pthread_mutex_lock(lock)
    while True:
        beat.set()
        deadline = divmod(time.clock_gettime_ns(clock) + round(PERIOD_S * 1e9), 10**9)
        libc.pthread_cond_timedwait(condition, lock, (ctypes.c_long * 2)(*deadline))


def watch_heartbeats() -> None:
    missed = 0
    while missed < MAX_MISSED_BEATS:
        beat.clear()
        time.sleep(PERIOD_S)
        missed = 0 if beat.is_set() else missed + 1
    print("the heartbeat is silent", file=sys.stderr, flush=True)
    rows.clear()


def serve() -> None:
    for request in map(json.loads, sys.stdin):
        value = request["value"]
        if request["f"] == "add":
            rows.append(value)
        elif request["f"] == "read":
            value = [value[0], [element for key, element in rows if key == value[0]]]
        elif request["f"] == "contains":
            element = value[1][0] if isinstance(value[1], list) else value[1]
            value = [value[0], [element, [value[0], element] in rows]]
        print(json.dumps({"id": request["id"], "type": "ok", "value": value}), flush=True)


if __name__ == "__main__":
    clock = {"wall": time.CLOCK_REALTIME, "monotonic": time.CLOCK_MONOTONIC}[sys.argv[1]]
    threading.Thread(target=send_heartbeats, args=(clock,), daemon=True).start()
    threading.Thread(target=watch_heartbeats, daemon=True).start()
    serve()
