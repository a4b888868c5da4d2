"""Labels the operations of a run with the commands that clients sent and the replies."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable
from functools import cached_property
from typing import Any

from harness.errors import UsageError
from harness.history.exchanges import UNRECORDED, Exchange
from harness.history.names import key_name
from harness.history.operations import Pair
from harness.history.record import RunRecord
from harness.history.sentences import format_count, format_value
from harness.report.drawings.bars import MAX_LIST_ITEMS, MAX_STEPS


class CommandLabels:
    """Labels operations through the method `exchanges` of a run's workload."""

    def __init__(self, record: RunRecord | None) -> None:
        self._record = record

    @cached_property
    def _workload(self) -> Any:
        """The workload, or None unless it describes the commands that the clients sent."""
        record = self._record
        if record is None or record.spec.is_recorded or record.spec.client_program:
            return None
        # The import is slow, and pages about history files do not need it.
        from harness.running.resolution.resolving import workload_of

        with contextlib.suppress(UsageError):
            workload = workload_of(record)
            for kind in type(workload).__mro__:
                if "exchanges" in vars(kind):
                    return workload
                # A subclass that sends other commands must not inherit the description.
                if "apply" in vars(kind) and kind.__module__ != "harness.compat.workloads":
                    break
        return None

    def first_difference(self, pairs: Iterable[Pair]) -> int | None:
        """Return the first position at which the lists that operations returned differ, if any."""
        replies = [each.reply for pair in pairs for each in self._exchanges(pair)]
        columns = zip(*(each for each in replies if isinstance(each, list)), strict=False)
        return next(
            (i for i, (a, *others) in enumerate(columns) if any(a != b for b in others)), None
        )

    def lines(
        self,
        pair: Pair,
        keys: Collection[str] = (),
        focus: Any = None,
        at: int | None = None,
        limit: int | None = 2 * MAX_STEPS,
    ) -> list[str]:
        """Return lines such as `GET k1 → 39`, or none if the commands are not known.

        Args:
            keys: The keys whose commands are shown for a transaction; all keys if empty.
            focus: A value that stays visible when a long reply is abbreviated.
            at: A position that stays visible, with its predecessor, instead of the reply's end.
            limit: The most commands to show.
        """
        exchanges, succeeded = self._exchanges(pair), pair.type == "ok"
        shown = exchanges
        if any(each.key in keys for each in exchanges):
            shown = [each for each in exchanges if each.key is None or each.key in keys]
        lines = [
            f"{each.command} → {_format_reply(each.reply, focus, at)}"
            if each.reply != UNRECORDED and (succeeded or each.certain)
            else each.command
            for each in shown[:limit]
        ]
        if omitted := len(exchanges) - len(lines):
            lines[0] += f" ({format_count(omitted, 'command')} not shown)"
        if lines and not succeeded and not shown[-1].certain:
            lines.append(f"→ {(pair.done and pair.done.error) or 'no reply'}")
        return lines

    def _exchanges(self, pair: Pair) -> list[Exchange]:
        workload = self._workload
        if workload is None:
            return []
        try:
            key = key_name(pair.invoke.value[0]) if isinstance(pair.invoke.value, list) else ""
            # A bare number in a command would look like a value.
            found = workload.exchanges(pair, f"k{key}" if key.isdecimal() else key)
            exchanges = [Exchange(*each) for each in found]
        except (LookupError, TypeError, ValueError):
            # An earlier release may have recorded the operation in another form.
            return []
        concern = workload.options.concern
        if not exchanges or not concern or pair.invoke.f in workload.reads:
            return exchanges
        name, *arguments = map(str, concern.command(workload.options.timeout_s))
        wait, error = " ".join([name, *arguments]), (pair.done and pair.done.error) or ""
        if pair.type == "ok":
            return [*exchanges, Exchange(wait, "confirmed")]
        if not error.startswith((f"{name}: ", f"{name} reached ")):
            return exchanges
        # The write itself succeeded, but the history has none of the values that it returned.
        written = [each._replace(certain=each.reply == "OK") for each in exchanges]
        reply = error.removeprefix(f"{name}: ").removeprefix(f"{name} reached ")
        return [*written, Exchange(wait, reply, certain=True)]


def _format_reply(reply: Any, focus: Any, at: int | None) -> str:
    if not isinstance(reply, list) or len(reply) <= MAX_LIST_ITEMS:
        return reply if isinstance(reply, str) else format_value(reply)
    parts: list[str] = []
    last = len(reply) - 1 if at is None else at
    for position, each in enumerate(reply):
        if each == focus or last - 1 <= position <= last:
            parts.append(format_value(each))
        elif parts[-1:] != ["…"]:
            parts.append("…")
    return f"[{', '.join(parts)}]"
