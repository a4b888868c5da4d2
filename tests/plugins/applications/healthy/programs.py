"""The healthy programs.

    python -m tests.plugins.applications.healthy.programs NAME SEED SECONDS

A program exits with 0 unless the database stays unusable for a minute.

No phase has a time limit that can expire during an outage. Such a consumer has the same traffic as
a consumer that died, and is a known false positive; see docs/reference/client-failures.md.
"""

import itertools
import os
import random
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from operator import methodcaller as command
from pathlib import Path
from typing import Any, Final

from redis.exceptions import NoScriptError

from tests.plugins.applications.healthy.connection import (
    ERRORS,
    TIMEOUT_S,
    Database,
    backoff_delays,
)

BLOCK_S: Final = 0.5  # shorter than the socket timeout
JOBS: Final = "{queue}:jobs"
ACTIVE_JOBS: Final = "{queue}:active"
CHANNEL: Final = "news"
RATE_LIMITER: Final = """
local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('EXPIRE', KEYS[1], 600) end
return count
"""

Program = Callable[[random.Random, float], None]  # takes the duration in seconds
PROGRAMS: dict[str, Program] = {}


def program(function: Program) -> Program:
    PROGRAMS[function.__name__.replace("_", "-")] = function
    return function


def ticks(seconds: float, interval_s: float = 0) -> Iterator[int]:
    """Count from 0 for a duration, and sleep between two numbers."""
    deadline = time.monotonic() + seconds
    for number in itertools.count():
        if time.monotonic() >= deadline:
            return
        yield number
        time.sleep(interval_s)


def concurrently(*tasks: Callable[[], object]) -> None:
    with ThreadPoolExecutor(len(tasks)) as threads:
        for future in [threads.submit(task) for task in tasks]:
            future.result()


def produce(seconds: float, interval_s: float = 0.05) -> None:
    with closing(Database()) as database:
        for job in ticks(seconds, interval_s):
            database.try_call(command("rpush", JOBS, job))


def process_job(client: Any, block_s: float = 0) -> bool:
    """Process a job, if there is one. A plain pop would lose the job together with its reply."""
    job = client.lindex(ACTIVE_JOBS, 0)
    if job is None and block_s:
        job = client.blmove(JOBS, ACTIVE_JOBS, block_s)
    elif job is None:
        job = client.lmove(JOBS, ACTIVE_JOBS)
    if job is not None:
        client.lrem(ACTIVE_JOBS, 1, job)
    return job is not None


def publish(seconds: float) -> None:
    with closing(Database()) as database:
        for number in ticks(seconds, 0.05):
            database.try_call(command("set", "news:latest", number))
            database.try_call(command("publish", CHANNEL, number))


def subscribe(seconds: float, limit: float = float("inf"), unsubscribes: bool = False) -> None:
    """Receive up to `limit` messages. The channel is busy, so reconnect if it is silent."""
    deadline, received, delays = time.monotonic() + seconds, 0, backoff_delays()

    def listen(client: Any) -> None:
        nonlocal received, delays
        with closing(client.pubsub()) as subscription:
            subscription.subscribe(CHANNEL)
            while time.monotonic() < deadline and received < limit:
                if (message := subscription.get_message(timeout=TIMEOUT_S)) is None:
                    return  # PING would not reveal a replaced primary, which still replies
                received += message["type"] == "message"
                delays = backoff_delays()
            if unsubscribes:
                subscription.unsubscribe()

    while time.monotonic() < deadline and received < limit:
        with closing(Database()) as database:
            database.try_call(listen)
        time.sleep(next(delays))


@program
def bursty(rng: random.Random, seconds: float) -> None:
    """Write batches of keys, with pauses of up to 3 s."""

    def write_batch(batch: int, size: int, client: Any) -> None:
        pipeline = client.pipeline(transaction=False)
        for item in range(size):
            pipeline.set(f"batch:{batch}:{item}", item)
        pipeline.execute()

    with closing(Database()) as database:
        for batch in ticks(seconds):
            database.call(partial(write_batch, batch, rng.randint(10, 200)))
            time.sleep(rng.choice((0.05, 0.5, 3)))


@program
def idle(rng: random.Random, seconds: float) -> None:
    """Keep a connection open without using it. A failed update is left to the next update."""
    with closing(Database()) as database:
        database.call(command("set", "status", "started"))
        first = rng.uniform(0.2, 0.8)
        for number, fraction in enumerate((first, 1 - first)):
            time.sleep(fraction * seconds)
            database.try_call(command("set", "status", number))


@program
def finished_consumer(rng: random.Random, seconds: float) -> None:
    """A consumer finishes after its share of the jobs, while the producer continues."""
    share = rng.randint(10, 80)

    def consume() -> None:
        done = 0
        with closing(Database()) as database:
            for _ in ticks(seconds):
                done += database.call(partial(process_job, block_s=BLOCK_S))
                if done == share:
                    return

    concurrently(partial(produce, seconds), consume)


@program
def leaving_subscriber(rng: random.Random, seconds: float) -> None:
    """Two subscribers leave on purpose: one sends UNSUBSCRIBE, the other just disconnects."""
    concurrently(
        partial(publish, seconds),
        partial(subscribe, seconds, rng.randint(10, 80), unsubscribes=True),
        partial(subscribe, seconds, rng.randint(10, 80)),
    )


@program
def backlog(rng: random.Random, seconds: float) -> None:
    """A slow consumer works until the end, and leaves a backlog."""
    job_duration_s = rng.choice((0.2, 1, 3, 8))

    def consume() -> None:
        with closing(Database()) as database:
            for _ in ticks(seconds, job_duration_s):
                database.call(process_job)

    concurrently(partial(produce, seconds, 0.02), consume)


@program
def pytest_suite(rng: random.Random, seconds: float) -> None:
    """Run the tests in suite.py."""
    suite = str(Path(__file__).with_name("suite.py"))
    arguments = ["-q", "--noconftest", "-c", os.devnull, "-p", "no:cacheprovider", suite]
    variables = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "SUITE_DURATION_S": str(seconds)}
    os.execve(sys.executable, [sys.executable, "-m", "pytest", *arguments], os.environ | variables)


@program
def pool(rng: random.Random, seconds: float) -> None:
    """Threads share a pool, like a web server's. A failed request is reported to its caller."""

    def serve(rng: random.Random) -> None:
        for number in ticks(seconds * rng.uniform(0.5, 1)):
            key = f"session:{rng.randrange(50)}"
            if database.try_call(command("get", key)) is None or rng.random() < 0.3:
                database.try_call(command("set", key, number, ex=600))
            time.sleep(rng.expovariate(10))

    with closing(Database()) as database:
        concurrently(*(partial(serve, random.Random(rng.random())) for _ in range(8)))


@program
def counter(rng: random.Random, seconds: float) -> None:
    """Send identical INCRs. Each is a new event, and a failed INCR is not retried."""
    with closing(Database()) as database:
        for _ in ticks(seconds, rng.choice((0.01, 0.1))):
            database.try_call(command("incr", "visits"))


@program
def list_worker(rng: random.Random, seconds: float) -> None:
    """Two workers process the jobs of a list, and reconnect after errors."""

    def work() -> None:
        with closing(Database()) as database:
            for _ in ticks(seconds):
                job = database.call(command("blmove", JOBS, ACTIVE_JOBS, BLOCK_S))
                if job is not None:
                    database.call(command("sadd", "done", job))
                    database.call(command("lrem", ACTIVE_JOBS, 0, job))

    concurrently(partial(produce, seconds, rng.choice((0.02, 0.3))), work, work)


@program
def stream_worker(rng: random.Random, seconds: float) -> None:
    """A worker reads a stream in a consumer group, which it recreates if a failover loses it."""

    def read(client: Any) -> Any:
        try:
            pending = client.xreadgroup("workers", "w1", {"events": "0"}, 10)
            if pending[0][1]:
                return pending
            return client.xreadgroup("workers", "w1", {"events": ">"}, 10, int(BLOCK_S * 1000))
        except ERRORS as error:
            if "NOGROUP" not in str(error):
                raise
            client.xgroup_create("events", "workers", "0", mkstream=True)
            return []

    def work() -> None:
        with closing(Database()) as database:
            for _ in ticks(seconds):
                for _, entries in database.call(read):
                    database.call(command("xack", "events", "workers", *dict(entries)))

    def add() -> None:
        with closing(Database()) as database:
            for number in ticks(seconds, rng.choice((0.02, 0.3))):
                database.try_call(command("xadd", "events", {"number": number}))

    concurrently(add, work)


@program
def subscriber(rng: random.Random, seconds: float) -> None:
    """A subscriber renews its subscription after every disconnection."""
    concurrently(partial(publish, seconds), partial(subscribe, seconds))


@program
def script(rng: random.Random, seconds: float) -> None:
    """A rate limiter calls EVALSHA, and falls back to EVAL after NOSCRIPT."""

    def limit(key: str, client: Any) -> Any:
        try:
            return client.evalsha(digest, 1, key)
        except NoScriptError:
            return client.eval(RATE_LIMITER, 1, key)

    with closing(Database()) as database:
        digest = database.call(command("script_load", RATE_LIMITER))
        for _ in ticks(seconds, 0.03):
            database.try_call(partial(limit, f"rate:{rng.randrange(5)}"))


@program
def batch_consumer(rng: random.Random, seconds: float) -> None:
    """A periodic task drains the queue. If a run of the task fails, the jobs wait for the next."""
    period_s = rng.choice((2, 5, 8))

    def drain() -> None:
        for _ in ticks(seconds, period_s):
            with closing(Database()) as database:
                while database.try_call(process_job):
                    pass

    concurrently(partial(produce, seconds), drain)


@program
def circuit_breaker(rng: random.Random, seconds: float) -> None:
    """A cache client bypasses the database for some seconds after three failures in a row."""
    open_s, failures = rng.choice((2, 5)), 0
    with closing(Database()) as database:
        for number in ticks(seconds, 0.05):
            stored = database.try_call(command("set", f"cache:{number % 20}", number, ex=600))
            failures = 0 if stored else failures + 1
            if failures >= 3:
                time.sleep(open_s)


@program
def long_poll(rng: random.Random, seconds: float) -> None:
    """A worker blocks for 5 s at a time on a queue that is mostly empty, and times out at 6 s."""

    def work() -> None:
        with closing(Database(timeout_s=6)) as database:
            # Frequent failovers interrupt every poll, so do not retry until a poll completes.
            for _ in ticks(seconds, 0.1):
                database.try_call(partial(process_job, block_s=5))

    concurrently(partial(produce, seconds, rng.choice((0.5, 2))), work)


@program
def fixed_delay(rng: random.Random, seconds: float) -> None:
    """A worker sleeps for 5 s after every error, so the run may end before its next attempt."""

    def work() -> None:
        with closing(Database()) as database:
            for _ in ticks(seconds):
                try:
                    database.call_once(partial(process_job, block_s=BLOCK_S))
                except ERRORS:
                    time.sleep(5)

    concurrently(partial(produce, seconds), work)


@program
def metrics_poller(rng: random.Random, seconds: float) -> None:
    """A poller keeps getting NOGROUP after the program has destroyed a group on purpose."""

    def poll() -> None:
        for number in ticks(seconds, 0.25):
            database.try_call(command("xpending", "import", "workers"))
            database.try_call(command("set", "metrics:polls", number))

    def destroy() -> None:
        time.sleep(rng.uniform(0.3, 0.6) * seconds)
        database.try_call(command("xgroup_destroy", "import", "workers"))

    with closing(Database()) as database:
        database.try_call(command("xgroup_create", "import", "workers", mkstream=True))
        concurrently(poll, destroy)


if __name__ == "__main__":
    name, seed, seconds = sys.argv[1:]
    PROGRAMS[name](random.Random(seed), float(seconds))
