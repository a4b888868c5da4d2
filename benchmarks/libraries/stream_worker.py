"""A stream's producer, and a consumer that rereads its pending entries after an error."""

import multiprocessing
import os
from typing import Any

import redis
from job_ledger import back_off, connect, log, run, supervise, ticks


def produce() -> None:
    client: Any = connect()
    for number in ticks(25):
        job = f"job-{number}"
        try:
            log("queued", job, client.xadd("jobs", {"job": job}).decode())
            log("added", job)
        except redis.RedisError as error:
            back_off(error, client.connection_pool.disconnect)


def work() -> None:
    client: Any = connect()
    start, name = "0", f"worker-{os.getpid()}"
    while True:
        try:
            reply = client.xreadgroup("workers", name, {"jobs": start}, count=10, block=500)
            entries = reply[0][1] if reply else []
            for entry, fields in entries:
                log("fetched", fields[b"job"].decode(), entry.decode())
            for entry, fields in entries:
                run(fields[b"job"].decode())
                client.xack("jobs", "workers", entry)
            if not entries:
                start = ">"
        except redis.RedisError as error:
            back_off(error, client.connection_pool.disconnect)
            start = "0"


def create_group() -> None:
    connect().xgroup_create("jobs", "workers", mkstream=True)


# The forks of a process that has connected would all be on its side of a partition.
setup = multiprocessing.get_context("fork").Process(target=create_group)
setup.start()
setup.join()
supervise(produce, work)
