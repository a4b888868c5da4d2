"""Healthy programs whose traffic resembles lost items, a stall or lost session state.

    python -m tests.plugins.applications.healthy.audited NAME SECONDS

Each program keeps its own ledger, and exits with 0 only if it finished every job. The programs
recover from broken connections, but assume that the database loses no writes.
"""

import json
import os
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from functools import partial
from operator import methodcaller as command
from typing import Any, Final

from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.plugins.applications.healthy.connection import ERRORS, TIMEOUT_S, Database
from tests.plugins.applications.healthy.programs import BLOCK_S, concurrently, ticks

JOB_TIMEOUT_S: Final = 2.0
DRAIN_S: Final = 20.0


class Jobs:
    """The program's own ledger, which stands for a table in another database."""

    def __init__(self, seconds: float) -> None:
        self.seconds = seconds
        self.submitted: dict[int, float] = {}  # the time of each job's latest submission
        self.finished: set[int] = set()
        self._is_producing = True

    def finish(self, jobs: Iterable[str | int]) -> None:
        self.finished.update(map(int, jobs))

    def unfinished(self) -> list[int]:
        return [job for job in list(self.submitted) if job not in self.finished]

    def overdue(self) -> list[int]:
        """Return the jobs that have timed out, and restart their timeouts."""
        now = time.monotonic()
        jobs = [job for job in self.unfinished() if now - self.submitted[job] > JOB_TIMEOUT_S]
        self.submitted.update(dict.fromkeys(jobs, now))
        return jobs

    def run(self, submit: Callable[[int, Any], object], *workers: Callable[[Any], None]) -> None:
        """Submit jobs, and call each worker repeatedly until all jobs are finished."""
        concurrently(partial(self._produce, submit), *(partial(self._work, w) for w in workers))

    def _produce(self, submit: Callable[[int, Any], object]) -> None:
        with closing(Database()) as database:
            for job in ticks(self.seconds, 0.05):
                self.submitted[job] = time.monotonic()
                database.call(partial(submit, job))
        self._is_producing = False

    def _work(self, worker: Callable[[Any], None]) -> None:
        with closing(Database()) as database:
            for _ in ticks(self.seconds + DRAIN_S, 0.02):
                if not (self._is_producing or self.unfinished()):
                    return
                database.try_call(worker)


AUDITED: dict[str, Callable[[Jobs], None]] = {}


def audited(function: Callable[[Jobs], None]) -> Callable[[Jobs], None]:
    AUDITED[function.__name__.replace("_", "-")] = function
    return function


def unix_time() -> float:
    return time.time()  # noqa: TID251 (an application has only the real clock)


def push(job: int, client: Any) -> None:
    client.rpush("jobs", job)


@audited
def outbox(jobs: Jobs) -> None:
    """An overdue job is submitted again, in an envelope with a new timestamp."""

    def submit(job: int, client: Any) -> None:
        client.rpush("jobs", json.dumps({"id": job, "enqueued_at": unix_time()}))

    def work(client: Any) -> None:
        if popped := client.blpop("jobs", BLOCK_S):
            jobs.finish([json.loads(popped[1])["id"]])
        for job in jobs.overdue():
            submit(job, client)

    jobs.run(submit, work)


@audited
def wake_up_tokens(jobs: Jobs) -> None:
    """The jobs are in a set. A list of equal tokens only shortens the worker's polling interval."""

    def submit(job: int, client: Any) -> None:
        client.pipeline().sadd("pending", job).rpush("wake", "wake").execute()

    def work(client: Any) -> None:
        client.blpop("wake", BLOCK_S)
        if pending := client.smembers("pending"):
            jobs.finish(pending)
            client.srem("pending", *pending)

    jobs.run(submit, work)


@audited
def orphan_sweeper(jobs: Jobs) -> None:
    """The queue holds the names of job keys. A sweeper finds orphaned keys with SCAN."""

    def submit(job: int, client: Any) -> None:
        client.pipeline().set(f"job:{job}", job).rpush("jobs", f"job:{job}").execute()

    def process(key: str, client: Any) -> None:
        if (job := client.get(key)) is not None:
            jobs.finish([job])
            client.delete(key)

    def work(client: Any) -> None:
        if popped := client.blpop("jobs", BLOCK_S):
            process(popped[1], client)

    def sweep(client: Any) -> None:
        time.sleep(JOB_TIMEOUT_S)
        for key in client.scan_iter("job:*"):
            process(key, client)

    jobs.run(submit, work, sweep)


@audited
def retry_queue(jobs: Jobs) -> None:
    """An overdue job is submitted again, unchanged, to a queue with a higher priority."""

    def work(client: Any) -> None:
        if popped := client.blpop(["retries", "jobs"], BLOCK_S):
            jobs.finish(popped[1:])
        if overdue := jobs.overdue():
            client.rpush("retries", *overdue)

    jobs.run(push, work)


@audited
def requeuing_worker(jobs: Jobs) -> None:
    """Each worker moves its unfinished jobs back to the queue before it takes another job."""

    def work(active: str, client: Any) -> None:
        while client.lmove(active, "jobs", "RIGHT", "LEFT"):
            pass
        if job := client.blmove("jobs", active, BLOCK_S):
            jobs.finish([job])
            client.lpop(active)  # acknowledges the list's only job

    jobs.run(push, partial(work, "active:1"), partial(work, "active:2"))


@audited
def claiming_worker(jobs: Jobs) -> None:
    """A worker claims only the ids of idle entries, and fetches the entries with XRANGE."""

    def work(client: Any) -> None:
        streams = client.xreadgroup("workers", "w1", {"events": ">"}, 10, int(BLOCK_S * 1000))
        entries = streams[0][1] if streams else []
        for claimed in client.xautoclaim("events", "workers", "w1", 1000, justid=True):
            entries += client.xrange("events", claimed, claimed)
        if entries:
            jobs.finish(fields["job"] for _, fields in entries)
            client.xack("events", "workers", *dict(entries))

    def create_group(client: Any) -> None:
        if not client.exists("events"):
            client.xgroup_create("events", "workers", "0", mkstream=True)

    with closing(Database()) as database:
        database.call(create_group)
    jobs.run(lambda job, client: client.xadd("events", {"job": job}), work)


@audited
def polling_fallback(jobs: Jobs) -> None:
    """Every message is also logged. A subscriber that loses its connection polls the log."""
    has_subscribed, offset = False, 0

    def submit(job: int, client: Any) -> None:
        client.pipeline().rpush("log", job).publish("news", job).execute()

    def work(client: Any) -> None:
        nonlocal has_subscribed, offset
        if not has_subscribed:
            has_subscribed = True
            with closing(client.pubsub()) as subscription:
                subscription.subscribe("news")
                while message := subscription.get_message(timeout=TIMEOUT_S):
                    if message["type"] == "message":
                        jobs.finish([message["data"]])
        logged = client.lrange("log", offset, -1)
        jobs.finish(logged)
        offset += len(logged)

    jobs.run(submit, work)


@audited
def optimistic_counter(jobs: Jobs) -> None:
    """Workers count jobs under WATCH, and record errors in the same hash without WATCH."""

    def count(job: int, client: Any) -> None:
        with client.pipeline() as pipeline:
            pipeline.watch("stats")
            total, is_counted = pipeline.hmget("stats", "total", job)
            if not is_counted:
                pipeline.multi()
                pipeline.hset("stats", mapping={"total": int(total or 0) + 1, job: 1}).execute()

    def work(parity: int, client: Any) -> None:
        for job in (each for each in jobs.unfinished() if each % 2 == parity):
            try:
                count(job, client)
                jobs.finish([job])
            except ERRORS as error:
                if "changed" not in str(error):  # a conflict is routine
                    client.pipeline().hset("stats", "last_error", str(error)).execute()

    jobs.run(
        lambda job, client: client.hset("stats", "newest", job), partial(work, 0), partial(work, 1)
    )
    with closing(Database()) as database:
        assert int(database.call(command("hget", "stats", "total"))) == len(jobs.submitted)


@audited
def tenant_import(jobs: Jobs) -> None:
    """Each tenant has its own database. After an error, the import turns to the other tenant."""
    options = {"socket_timeout": TIMEOUT_S, "retry": Retry(NoBackoff(), 0)}
    address = os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"])
    jobs.submitted = dict.fromkeys(range(int(jobs.seconds * 20)), 0.0)
    for turn in ticks(jobs.seconds + DRAIN_S, 0.1):
        if not jobs.unfinished():
            return
        tenant = 1 - turn % 2
        with suppress(*ERRORS), Redis(*address, db=tenant, **options) as client:
            for job in (each for each in jobs.unfinished() if each % 2 == tenant):
                client.set(f"order:{job}", tenant)
                assert int(client.get(f"order:{job}")) == tenant
                jobs.finish([job])
                time.sleep(0.05)


@audited
def leasing_scheduler(jobs: Jobs) -> None:
    """A script leases the next due job by postponing it, and the worker removes it when done."""
    lease = """
    local job = redis.call('ZRANGEBYSCORE', KEYS[1], 0, ARGV[1], 'LIMIT', 0, 1)[1]
    if job then redis.call('ZADD', KEYS[1], ARGV[1] + ARGV[2], job) end
    return job
    """

    def work(client: Any) -> None:
        while job := client.eval(lease, 1, "schedule", unix_time(), JOB_TIMEOUT_S):
            jobs.finish([job])
            client.zrem("schedule", job)

    jobs.run(lambda job, client: client.zadd("schedule", {job: unix_time() + job % 3}), work)


if __name__ == "__main__":
    ledger = Jobs(float(sys.argv[2]))
    AUDITED[sys.argv[1]](ledger)
    print(f"finished {len(ledger.finished)} of {len(ledger.submitted)} jobs")
    sys.exit(bool(ledger.unfinished()) or not ledger.finished)
