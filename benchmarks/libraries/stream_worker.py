"""A stream's producer, and a consumer that rereads its pending entries after an error."""

from __future__ import annotations

from typing import Any

import redis
from job_ledger import back_off, connect, log, supervise, ticks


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
    start = "0"
    while True:
        try:
            reply = client.xreadgroup("workers", "worker", {"jobs": start}, count=10, block=500)
            entries = reply[0][1] if reply else []
            for entry, fields in entries:
                log("fetched", fields[b"job"].decode(), entry.decode())
            for entry, fields in entries:
                log("ran", fields[b"job"].decode())
                client.xack("jobs", "workers", entry)
            if not entries:
                start = ">"
        except redis.RedisError as error:
            back_off(error, client.connection_pool.disconnect)
            start = "0"


with connect() as setup:
    setup.xgroup_create("jobs", "workers", mkstream=True)
supervise(produce, work)
