"""Detects servers that log a violation of one of their internal invariants.

A simulated run stops at that moment: later events are noise, and the clients' errors would obscure
when the problem began. A real run continues as after any crash, because its logs are not streamed
and the user may be watching it.

The run's task is cancelled in the manner of `asyncio.timeout`. A task that polled the logs would
change the order of events in every simulated run.
"""

import asyncio
import re
from collections.abc import Callable, Iterator, Mapping

from harness.db import Features
from harness.environments.protocol import StreamsLogs
from harness.history.events import InvariantBroken
from harness.running.context import RunContext

LOG_PREFIX = r"(?:[\d.]+ \S+ )?"  # the time and process that prefix a simulated log line


def broken_invariants(
    features: Features, logs: Mapping[str, str | None]
) -> Iterator[InvariantBroken]:
    """Yield the violations of their own internal invariants that servers have logged."""
    if not features.broken_invariant:
        return
    line = re.compile(f"^{LOG_PREFIX}{re.escape(features.broken_invariant)}(.+)$", re.MULTILINE)
    for process, text in sorted(logs.items()):
        for sentence in line.findall(text or ""):
            yield InvariantBroken(process=process, what=sentence)


class StopOnBrokenInvariant:
    """A context manager that exits its block when a simulated process reports a broken invariant.

    No exception is raised; `broken` says whether it happened.
    """

    def __init__(self, run: RunContext) -> None:
        self.broken = False
        self._env = run.env
        self._prefix = run.target.features.broken_invariant
        self._task: asyncio.Task[object] | None = None
        self._cancelled_before = 0
        self._previous_on_log: Callable[[str, str], None] | None = None

    def __enter__(self) -> StopOnBrokenInvariant:
        self._task = asyncio.current_task()
        if self._task is not None and isinstance(self._env, StreamsLogs):
            self._cancelled_before = self._task.cancelling()
            self._previous_on_log, self._env.on_log = self._env.on_log, self._on_log
        return self

    def _on_log(self, process: str, text: str) -> None:
        prefix = self._prefix
        if prefix and text.startswith(prefix) and not self.broken and self._task is not None:
            self.broken = True
            self._task.cancel()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> bool:
        if isinstance(self._env, StreamsLogs) and self._previous_on_log is not None:
            self._env.on_log = self._previous_on_log
        if not self.broken or self._task is None:
            return False
        # Do not swallow a cancellation that also came from elsewhere, such as Ctrl-C.
        also_cancelled = self._task.uncancel() > self._cancelled_before
        return kind is asyncio.CancelledError and not also_cancelled
