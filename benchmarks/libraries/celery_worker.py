"""A Celery producer and a worker with late acknowledgements."""

import os
from typing import Any

import redis
from celery import Celery  # type: ignore[import-not-found]
from job_ledger import SENTINELS, back_off, log, run, supervise, ticks
from kombu.exceptions import OperationalError  # type: ignore[import-not-found]
from kombu.transport import redis as transport  # type: ignore[import-not-found]
from kombu.utils.json import dumps, loads  # type: ignore[import-not-found]

app = Celery(broker=";".join(f"sentinel://{each}" for each in SENTINELS) or os.environ["REDIS_URL"])
app.conf.update(
    task_acks_late=True,
    task_ignore_result=True,
    broker_transport_options={
        "global_keyprefix": "{jobs}",  # MemoryDB needs the keys of a transaction in one slot
        "master_name": os.environ.get("REDIS_SENTINEL_MASTER"),
    },
)


def serialize(message: Any) -> str:
    """Serialize as Kombu does, and log the payload, which Celery's API does not expose."""
    payload: str = dumps(message)
    if isinstance(message, dict) and "id" in message.get("headers", {}):
        log("queued", message["headers"]["id"], payload)
    return payload


def deserialize(payload: str) -> Any:
    message = loads(payload)
    if isinstance(message, dict) and "id" in message.get("headers", {}):
        log("fetched", message["headers"]["id"], payload)
    return message


def produce() -> None:
    connection = app.connection_for_write()
    for number in ticks(15):
        job = f"job-{number}"
        try:
            task.apply_async((job,), task_id=job, connection=connection)
            log("added", job)
        except (OperationalError, redis.RedisError) as error:
            back_off(error, connection.collect)
            connection = app.connection_for_write()


def work() -> None:
    app.worker_main(["--quiet", "worker", "--pool=solo", "--without-mingle", "--without-gossip"])


task = app.task(run)
transport.dumps, transport.loads = serialize, deserialize
supervise(produce, work)
