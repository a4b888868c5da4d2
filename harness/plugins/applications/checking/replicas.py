"""The check `replica-values`: replicas return only values that the application wrote.

A replica may lag without limit, and after a failover it may have writes that the new primary never
had. So replica reads are not ordered with the other operations. But a replica can only return a
value that the application had sent to that key before, in a command that was not refused.

The check does not try to match each read with a past state of the primary. Concurrent and lost
writes allow too many states, and a wrong guess would be a false positive.
"""

from typing import Final

from harness.checkers.findings import Findings
from harness.checkers.verdict import Verdict
from harness.history.columns import OPEN
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.formatting import connection_label, describe_command
from harness.plugins.applications.checking.model import ServerModel
from harness.plugins.applications.history.application import VERIFIED, TrafficSeen
from harness.redis.history.recorded_commands import command_of
from harness.violations import TYPES
from harness.wording.sentences import format_count

NEVER_WRITTEN: Final = TYPES["application-value-never-written"]


class _WrittenValues:
    """Records the history index from which each key may hold each value.

    Databases are not distinguished, because keys can move between them.
    """

    def __init__(self, recorded: Recorded, model: ServerModel) -> None:
        self._values: dict[tuple[bytes | None, str], int] = {}
        # The history index from which each key may hold any value. The entry None applies to all
        # keys.
        self._unknown_since: dict[bytes | None, int] = {}
        if not all(event.what.empty for event in recorded.events.of(TrafficSeen)):
            # The servers had data before the run, so any key may hold any value from the start.
            self._unknown_since[None] = 0
        for p in recorded.pairs:
            if p.type == "fail" or p.invoke.f == "read":
                continue
            for key, values in model.values_written(p.invoke.f, command_of(p.invoke).args):
                if values is None:
                    self._unknown_since.setdefault(key, p.invoke.index)
                for value in values or ():
                    self._values.setdefault((key, value), p.invoke.index)

    def is_unknown(self, key: bytes, position: int) -> bool:
        """Return whether a key may have held an arbitrary value before a history index."""
        return (
            min(self._unknown_since.get(key, OPEN), self._unknown_since.get(None, OPEN)) < position
        )

    def was_written(self, key: bytes, value: str, position: int) -> bool:
        """Return whether a write of `value` to `key` was invoked before a history index."""
        return self._values.get((key, value), OPEN) < position


class ReplicaValuesChecker:
    """Checks that replicas return only values that were written to the key before."""

    def __init__(self, model: ServerModel) -> None:
        self._model = model

    def check(self, recorded: Recorded, /) -> Verdict:
        reads = [p for p in recorded.pairs if p.type == "ok" and not recorded.on_primary(p)]
        if not reads:
            return Verdict(
                valid=True, why="the application did not read from replicas", judged=False
            )
        written, findings = _WrittenValues(recorded, self._model), Findings(recorded)
        compared = sum(self._check_read(read, written, findings) for read in reads)
        evidence = {"reads": len(reads), "judged": compared}
        if findings:
            return findings.verdict(evidence)
        why = (
            f"{format_count(len(reads), 'replica read')} returned only values that had "
            "been written to "
            "their keys; staleness is not checked"
        )
        if not compared:
            why = (
                f"{format_count(len(reads), 'replica read')} returned no value that this check can "
                "compare with a recorded write"
            )
        elif compared < len(reads):
            why += f"; {compared:,} of them could be compared with recorded writes"
        return Verdict(valid=True, why=why, evidence=evidence, judged=compared > 0)

    def _check_read(self, read: Pair, written: _WrittenValues, findings: Findings) -> bool:
        """Check a read; return whether it had a value that could be checked."""
        assert read.done is not None
        command = command_of(read)
        position, compared = read.done.index, False
        for key, value in self._model.shown(command.args, command.reply):
            if written.is_unknown(key, position):
                continue
            compared = True
            # A verified read is linearizable, and the sample may lack the write that it saw.
            if read.done.how != VERIFIED and not written.was_written(key, value, position):
                findings.report(
                    NEVER_WRITTEN,
                    [(read, f"{describe_command(read)}: {value}")],
                    wrong=read,
                    value=value,
                    command=describe_command(read),
                    connection=connection_label(read),
                )
                break
        return compared
