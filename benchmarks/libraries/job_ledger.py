"""Shared parts of the programs of accounting.py, which log their jobs to ledger.jsonl.

Each line is `[EVENT, JOB, PAYLOAD]`. The events are `added` (the library acknowledged the job),
`queued` (the job appears in its queue as PAYLOAD), `fetched` (a worker got PAYLOAD) and `ran`.

A program adds jobs for $SECONDS. With $BACKLOG, it instead adds that many jobs at once, and
$WORKERS processes run them for at least $SECONDS.
"""

import json
import multiprocessing
import os
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry
from redis.sentinel import Sentinel

LEDGER = Path("ledger.jsonl")
SENTINELS = [each for each in os.environ.get("REDIS_SENTINELS", "").split(",") if each]
SOCKET_TIMEOUT_S = 3
RETRY_DELAY_S = 0.2
RESTART_DELAY_S = 0.5
IDLE_S = 2
SECONDS = float(os.environ["SECONDS"])
BACKLOG = int(os.environ.get("BACKLOG", "0"))
WORKERS = int(os.environ.get("WORKERS", "1"))
JOB_S = 0.1 * WORKERS if BACKLOG else 0


def log(event: str, job: str, payload: str = "") -> None:
    with LEDGER.open("a", encoding="utf-8") as ledger:
        ledger.write(json.dumps([event, job, payload]) + "\n")


def run(job: str) -> None:
    log("ran", job)
    time.sleep(JOB_S)


def connect() -> redis.Redis:
    """Return a client of the current primary."""
    if not SENTINELS:
        return redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=SOCKET_TIMEOUT_S)
    addresses = [(host, int(port)) for host, port in (each.rsplit(":", 1) for each in SENTINELS)]
    sentinel = Sentinel(addresses, socket_timeout=SOCKET_TIMEOUT_S, retry=Retry(NoBackoff(), 0))
    client: redis.Redis = sentinel.master_for(os.environ["REDIS_SENTINEL_MASTER"])
    return client


def ticks(rate: int) -> Iterator[int]:
    """Count from 0 to $BACKLOG, or else for $SECONDS and at most `rate` times per second."""
    if BACKLOG:
        yield from range(BACKLOG)
        return
    end, number = time.monotonic() + SECONDS, 0
    while (now := time.monotonic()) < end:
        yield number
        number += 1
        time.sleep(max(0, now + 1 / rate - time.monotonic()))


def back_off(error: Exception, disconnect: Callable[[], object]) -> None:
    """Wait after an error. After MOVED, only a new connection reaches the primary."""
    print(repr(error), file=sys.stderr)
    disconnect()
    time.sleep(RETRY_DELAY_S)


def supervise(produce: Callable[[], None], work: Callable[[], None]) -> None:
    """Run a producer, and workers that are restarted when they exit, as by a service manager."""
    LEDGER.touch()
    context = multiprocessing.get_context("fork")
    producer = context.Process(target=produce)
    workers = [context.Process(target=work) for _ in range(WORKERS)]
    for process in *workers, producer:
        process.start()
    end = earliest_end = time.monotonic() + SECONDS
    logged_bytes = 0
    while time.monotonic() < max(end, earliest_end):
        time.sleep(RETRY_DELAY_S)
        # Stop only an idle worker, because SIGTERM can make it discard a reply that has arrived.
        if producer.is_alive() or LEDGER.stat().st_size > logged_bytes:
            end, logged_bytes = time.monotonic() + IDLE_S, LEDGER.stat().st_size
        for index, worker in enumerate(workers):
            if not worker.is_alive():
                time.sleep(RESTART_DELAY_S)
                workers[index] = context.Process(target=work)
                workers[index].start()
    for worker in workers:
        worker.terminate()
    for worker in workers:
        worker.join(SOCKET_TIMEOUT_S)
        worker.kill()
    sys.exit(producer.exitcode)
