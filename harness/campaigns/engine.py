"""The loop that executes the jobs of every campaign.

A campaign generates its jobs deterministically. To resume it, the engine therefore consumes the
same jobs again and skips those that the journal lists as completed.
"""

from collections.abc import Callable, Container, Iterator
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass
from typing import Any, Final


@dataclass(frozen=True)
class Job[Key]:
    """A unit of work, usually one run.

    Attributes:
        key: Identifies the job within its campaign.
        call: Does the work. Workers require that the call and its result are picklable.
    """

    key: Key
    call: Callable[[], Any]


@dataclass(frozen=True)
class Executor:
    """Runs the jobs of a campaign, in this process or on `harness.campaigns.workers`.

    Attributes:
        submit: Starts a call and returns its future.
        capacity: Returns how many jobs can run in parallel. Remote workers may join and leave.
        is_remote: Whether jobs may run on a machine that does not have the campaign's folder.
        record_usage: Receives the CPU and wall-clock seconds of each real run, to adapt `capacity`.
    """

    submit: Callable[[Callable[[], Any]], Future[Any]]
    capacity: Callable[[], int]
    is_remote: bool = False
    record_usage: Callable[[float, float], None] = lambda cpu_s, wall_s: None


def _call_now(call: Callable[[], Any]) -> Future[Any]:
    future: Future[Any] = Future()
    future.set_result(call())
    return future


# Runs one job at a time in the caller's thread, which receives Ctrl-C and the job's exceptions.
IN_PROCESS: Final = Executor(_call_now, lambda: 1)


def execute[Key](
    jobs: Iterator[Job[Key] | None],
    executor: Executor,
    *,
    completed: Container[Key] = (),
    on_start: Callable[[Key], None] = lambda key: None,
) -> Iterator[tuple[Key, Future[Any]]]:
    """Execute jobs, and yield the key and the future of each job when it finishes.

    Args:
        jobs: Is advanced only when the executor has free capacity, so a job may depend on the
            results yielded so far. None means that there is no job until another one finishes; if
            none is in flight, the campaign ends.
        completed: The keys of the jobs to skip.
        on_start: Is called just before a job is submitted.
    """
    in_flight: dict[Future[Any], Key] = {}
    while True:
        capacity = executor.capacity()
        while len(in_flight) < capacity and (job := next(jobs, None)) is not None:
            if job.key not in completed:
                on_start(job.key)
                in_flight[executor.submit(job.call)] = job.key
        if not in_flight:
            return
        for future in wait(in_flight, return_when=FIRST_COMPLETED).done:
            yield in_flight.pop(future), future
