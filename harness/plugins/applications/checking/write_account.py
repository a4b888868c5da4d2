"""The account of an application's writes, in which each acknowledged write has one fate.

The writes are counted before they are checked, and `write_fates` then enters their fates. A reply
that proves an eviction or a loss can make a fate worse. No fate is a default, so a write that the
check drops leaves the account unbalanced. A fate that excuses a write needs a witness.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Iterator
from functools import cached_property
from operator import attrgetter
from typing import Final, Literal, get_args

from harness.plugins.applications.checking.operations import AppOperation
from harness.plugins.applications.checking.witnesses import Witness
from harness.plugins.applications.history.script_events import AMBIGUOUS_ERROR
from harness.redis.history.recorded_commands import database_of, group_of

# docs/reference/results.md defines the fates. If a write's keys differ in fate, the later one wins.
Fate = Literal["kept", "superseded", "expired", "evicted", "undetermined", "lost"]
FATES: Final[tuple[Fate, ...]] = get_args(Fate)
EXCUSES: Final[tuple[Fate, ...]] = ("superseded", "expired", "evicted")
# Whether the final primary's history contains a write, regardless of whether its loss mattered.
Survival = Literal["kept", "lost", "undetermined"]
_COMPLETION_TIME: Final = attrgetter("completion_time")


class WriteAccount:
    """The fates of the writes of a history.

    Attributes:
        acknowledged: The number of write commands whose reply the application received.
    """

    def __init__(self, verified: int = 0) -> None:
        """`verified` counts the writes that the streaming check found to be kept."""
        self.acknowledged = self._verified = verified
        # The checks copy operations, so the following dicts are keyed by invocation index.
        self._answered: dict[int, AppOperation] = {}
        self._commands: dict[int, Hashable] = {}  # only of acknowledged writes
        self._abandoned: set[int] = set()
        self._survival: dict[int, Survival] = {}
        self._fates: dict[Hashable, tuple[Fate, AppOperation]] = {}  # by command
        self._witnesses: dict[Hashable, Witness | None] = {}  # by command
        self._reported: set[Hashable] = set()

    # --- entries

    def count(self, operations: Iterable[AppOperation]) -> None:
        """Count the writes among some operations, without giving them a fate."""
        answered = [op for op in operations if (op.known and op.writes) or has_ambiguous_error(op)]
        self._answered.update((op.call, op) for op in answered)
        self._commands.update(
            _command_identities(op for op in answered if not (op.known and op.is_undelivered))
        )
        self.acknowledged = self._verified + len(set(self._commands.values()))

    def place(
        self,
        operations: Iterable[AppOperation],
        abandoned: Collection[AppOperation],
        guessed: Collection[AppOperation],
    ) -> None:
        """Record whether the final primary's history contains each write; see `survival`."""
        kept = [op for op in operations if op.writes and op not in abandoned and op not in guessed]
        self._survival.update((op.call, "kept") for op in kept)
        self._survival.update((op.call, "lost") for op in abandoned)
        self._survival.update((op.call, "undetermined") for op in guessed)
        self._abandoned.update(op.call for op in abandoned)

    def enter(
        self, claimed: Fate, writes: Iterable[AppOperation], witness: Witness | None = None
    ) -> None:
        """Give writes a fate, unless they already have a worse one.

        A write whose excuse lacks a complete witness is undetermined.
        """
        for op in writes:
            is_founded = claimed not in EXCUSES or (witness and witness.is_complete(op))
            fate = claimed if is_founded else "undetermined"
            if fate in ("lost", "evicted"):
                self._survival[op.call] = "lost"
            elif fate == "undetermined" and self._survival.get(op.call) != "lost":
                self._survival[op.call] = "undetermined"
            if (command := self._commands.get(op.call)) is not None:
                old = self._fates.get(command)
                if old is None or FATES.index(old[0]) < FATES.index(fate):
                    self._fates[command] = fate, op
                    self._witnesses[command] = witness

    def report(self, writes: Collection[AppOperation]) -> None:
        """Enter the writes that the verdict calls lost. Any other lost write is an imbalance."""
        self._reported.update(map(self.command_of, writes))
        self.enter("lost", (op for op in writes if self.fate_of(op) != "evicted"))

    # --- queries

    def command_of(self, op: AppOperation) -> Hashable | None:
        """Return the id that the operations of one acknowledged write share; None for others."""
        return self._commands.get(op.call)

    def fate_of(self, op: AppOperation) -> Fate | None:
        entry = self._fates.get(self._commands.get(op.call))
        return None if entry is None else entry[0]

    def writes(self, *fates: Fate) -> list[AppOperation]:
        """Return an operation for each write with one of the fates, except for verified writes."""
        found = (op for fate, op in self._fates.values() if fate in fates)
        return sorted(found, key=lambda op: op.call)

    def excused(self) -> list[tuple[AppOperation, Fate, Witness]]:
        """Return each superseded, expired or evicted write with its witness."""
        found = [
            (op, fate, witness)
            for command, (fate, op) in self._fates.items()
            if fate in EXCUSES and (witness := self._witnesses[command]) is not None
        ]
        return sorted(found, key=lambda each: each[0].call)

    def is_discarded(self, op: AppOperation) -> bool:
        """Return whether a failover or restart discarded an acknowledged write, harmful or not."""
        is_missing = op.call in self._abandoned or self.is_missing(op)
        return is_missing and self.fate_of(op) in ("lost", "superseded", "expired")

    def is_missing(self, op: AppOperation) -> bool:
        """Return whether the final primary's history certainly lacks a write, whatever its fate."""
        return self._survival.get(op.call) == "lost"

    def reported_losses(self) -> list[AppOperation]:
        """Return the lost writes, and the evicted writes to keys of --must-keep."""
        return [
            op for op in self.writes("lost", "evicted") if self.command_of(op) in self._reported
        ]

    def harmless_losses(self) -> list[AppOperation]:
        return list(filter(self.is_discarded, self.writes("superseded", "expired")))

    def totals(self) -> dict[str, int]:
        counts = Counter(fate for fate, _ in self._fates.values())
        counts["kept"] += self._verified
        return {"acknowledged": self.acknowledged, **{fate: counts[fate] for fate in FATES}}

    def imbalance(self) -> str | None:
        """Describe how the fates fail to add up to the acknowledged writes; None if they do."""
        settled = self._verified + sum(
            fate != "lost" or command in self._reported
            for command, (fate, _) in self._fates.items()
        )
        if settled == self.acknowledged:
            return None
        return (
            f"the harness accounted for {settled:,} of {self.acknowledged:,} acknowledged writes; "
            "this is a bug in the harness, so please report it with the run's folder"
        )

    def survival(
        self,
        key: bytes,
        since: int,
        until: int | None = None,
        *,
        connection: int | None = None,
        database: int | None = None,
    ) -> Survival:
        """Return whether the database retained the writes to a key that it answered in an interval.

        The times are in ns and inclusive, and `until` defaults to `since`. Writes count even if
        their replies never reached the application. If they differ, the result is undetermined.
        A key that the streaming check verified has no writes here, and has lost nothing.
        """
        writes = self.answered(key, since, since if until is None else until, database)
        found = {self.survival_of(op) for op in writes if connection in (None, op.connection)}
        return "undetermined" if len(found) > 1 else next(iter(found), "kept")

    def survival_of(self, op: AppOperation) -> Survival:
        return self._survival.get(op.call, "undetermined")

    def answered(
        self, key: bytes, since: int, until: int, database: int | None
    ) -> list[AppOperation]:
        """Return the writes to a key that the database answered in an inclusive interval."""
        writes = self._by_key.get(key, [])
        start = bisect_left(writes, since, key=_COMPLETION_TIME)
        end = bisect_left(writes, until + 1, key=_COMPLETION_TIME)
        return [
            op
            for op in writes[start:end]
            if database is None or database_of(op.pair) == str(database)
        ]

    @cached_property
    def _by_key(self) -> dict[bytes, list[AppOperation]]:
        found: dict[bytes, list[AppOperation]] = {}
        for op in sorted(self._answered.values(), key=_COMPLETION_TIME):
            for key in op.keys if op.may_change_data else ():
                found.setdefault(key, []).append(op)
        return found


def has_ambiguous_error(op: AppOperation) -> bool:
    """Return whether a script's error reply may be its own result, returned after it wrote."""
    done = op.pair.done
    return not op.known and done is not None and (done.error or "").startswith(AMBIGUOUS_ERROR)


def _command_identities(writes: Iterable[AppOperation]) -> Iterator[tuple[int, Hashable]]:
    """Yield each write's invocation index, with an id that all operations of its command share.

    A command that involves several databases, or all keys, is recorded as several operations, but
    must be counted once.
    """
    seen = Counter[Hashable]()
    for op in writes:
        if op.whole or op.f == "other":
            command = op.pair.invoke.time, op.connection, op.value.args
            command_in_group = command, repr(group_of(op.pair))
            seen[command_in_group] += 1
            yield op.call, (command, seen[command_in_group])
        else:
            yield op.call, op.call
