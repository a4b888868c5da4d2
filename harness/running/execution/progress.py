"""The progress line of a run: time left, operations per second, and the faults so far."""

import time
from collections.abc import Callable, Sequence

from harness.history import events
from harness.history.events import FaultBegan
from harness.history.operations import NEMESIS, Op
from harness.nemesis.definition import declared_facts
from harness.nemesis.protocol import Fault
from harness.running.events import Event, Message, PhaseBegan, StatusUpdate
from harness.wording.sentences import format_count

Notify = Callable[[str], None]
INTERVAL_NS = 10**9
NEVER_NS = 1 << 62


class Progress:
    """A listener that prints a progress line once per second of the run.

    Args:
        say: Displays a text until the next text replaces it, or permanently if it ends with a line
            break.
    """

    def __init__(self, say: Notify, time_limit_s: float, faults: Sequence[Fault] = ()) -> None:
        self._gradual = {each.name for each in faults if declared_facts(each).has("gradual")}
        self._display = say
        self._time_limit_s = time_limit_s
        self._shown_at = self._done_when_shown = 0
        self._phase_text = ""
        self._wait_ends: float | None = None  # by the monotonic clock
        self._counts = {"invoke": 0, "ok": 0, "fail": 0, "info": 0}
        self._faults: dict[str, None] = {}  # kinds that are active now
        self._injected = 0

    def __call__(self, event: Event) -> None:
        if isinstance(event, Op):
            self._on_operation(event)
        elif isinstance(event, PhaseBegan):
            self._phase_text = event.doing
            self._wait_ends = event.timeout_s and time.monotonic() + event.timeout_s
            self._display(self._phase())
        elif isinstance(event, Message):
            self._display(f"{event.text}\n")
        elif isinstance(event, StatusUpdate):
            # This phase's operations reach the history only later, and must not trigger progress
            # lines when they do.
            self._shown_at = NEVER_NS
            self._display(f"{self._phase()}  {event.text}" if self._wait_ends else event.text)

    def _phase(self) -> str:
        if not self._wait_ends:
            return self._phase_text
        return f"{self._phase_text}, up to {max(0, self._wait_ends - time.monotonic()):.0f} s"

    def _on_operation(self, op: Op) -> None:
        if op.process != NEMESIS:
            self._counts[op.type] += 1
        else:
            self._track_fault(op)
        if op.time - self._shown_at >= INTERVAL_NS:
            self._show(op.time)

    def _track_fault(self, op: Op) -> None:
        found = events.fault_of(op)
        if found is None or op.type == "invoke":
            if found is not None and found[1] in self._gradual:
                self._faults.setdefault(found[1])
            return
        if found[0] is FaultBegan and op.error is None and not events.was_skipped(op):
            self._injected += 1
            self._faults.setdefault(found[1])
        else:
            self._faults.pop(found[1], None)

    def _show(self, now: int) -> None:
        counts = self._counts
        done = counts["ok"] + counts["fail"] + counts["info"]
        rate = (done - self._done_when_shown) * 1e9 / (now - self._shown_at)
        left = f"{max(0.0, self._time_limit_s - now / 1e9):3.0f} s left"
        faults = f"{format_count(self._injected, 'fault')} so far"
        if self._faults:
            faults += f", now {', '.join(self._faults)}"
        self._display(
            f"{self._phase() or left}  {rate:6.0f} ops/s  ok {counts['ok']}  "
            f"fail {counts['fail']}  info {counts['info']}  {faults}"
        )
        self._shown_at, self._done_when_shown = now, done
