"""Processes that end because an invariant, a rule that they check about themselves, is broken.

A simulated run ends there and then: what comes later is noise, and the clients of a primary that is
gone would hide when it began. Real processes are not watched so closely, and people may look at
such a run while it lasts, so it goes on as after any process that ended by itself.

The run is cancelled as by `asyncio.timeout`. A task that looks at the logs now and then was
rejected: it would change the order of events of every simulated run.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterator, Mapping

from harness.db import Features
from harness.environments.protocol import PassesOnLogs
from harness.history.events import InvariantBroken
from harness.running.context import RunContext

STAMP = r"(?:[\d.]+ \S+ )?"  # the time and the process, in logs of a simulation


def broken_in(features: Features, logs: Mapping[str, str | None]) -> Iterator[InvariantBroken]:
    """Yield the invariants that processes found broken, by their logs."""
    if not features.broken_invariant:
        return
    line = re.compile(f"^{STAMP}{re.escape(features.broken_invariant)}(.+)$", re.MULTILINE)
    for process, text in sorted(logs.items()):
        for sentence in line.findall(text or ""):
            yield InvariantBroken(process=process, what=sentence)


class EndedByInvariant:
    """A block that ends when a simulated process finds an invariant broken, without an error.
    `broken`: whether that happened."""

    def __init__(self, run: RunContext) -> None:
        self.broken = False
        self._env = run.env
        self._begins = run.target.features.broken_invariant
        self._task: asyncio.Task[object] | None = None
        self._cancelled_before = 0
        self._heard_before: Callable[[str, str], None] | None = None

    def __enter__(self) -> EndedByInvariant:
        self._task = asyncio.current_task()
        if self._task is not None and isinstance(self._env, PassesOnLogs):
            self._cancelled_before = self._task.cancelling()
            self._heard_before, self._env.on_log = self._env.on_log, self._hear
        return self

    def _hear(self, process: str, text: str) -> None:
        begins = self._begins
        if begins and text.startswith(begins) and not self.broken and self._task is not None:
            self.broken = True
            self._task.cancel()

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> bool:
        if isinstance(self._env, PassesOnLogs) and self._heard_before is not None:
            self._env.on_log = self._heard_before
        if not self.broken or self._task is None:
            return False
        others = self._task.uncancel() > self._cancelled_before  # Ctrl-C, too
        return kind is asyncio.CancelledError and not others
