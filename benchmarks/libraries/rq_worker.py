"""An RQ producer and worker. MemoryDB needs a hash tag in $RQ_KEY_PREFIX."""

from typing import Any

import redis
from job_ledger import back_off, connect, log, run, supervise, ticks
from rq import Queue, SimpleWorker  # type: ignore[import-not-found]


class LoggedQueue(Queue):  # type: ignore[misc]
    """Logs the jobs that a worker takes, because it can fail before it runs them."""

    @classmethod
    def lmove(cls, *arguments: Any) -> Any:
        if reply := super().lmove(*arguments):
            job = reply[1].decode()
            log("fetched", job, job)
        return reply


def produce() -> None:
    client = connect()
    queue = Queue("mail", connection=client)
    for number in ticks(6):
        job = f"job-{number}"
        log("queued", job, job)
        try:
            queue.enqueue(run, job, job_id=job)
            log("added", job)
        except redis.RedisError as error:
            back_off(error, client.connection_pool.disconnect)


def work() -> None:
    worker = SimpleWorker(["mail"], connection=connect(), queue_class=LoggedQueue)
    worker.work(logging_level="WARNING")


supervise(produce, work)
