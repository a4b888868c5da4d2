"""Writes a run of a few operations as a list of steps, so that it fits into a row of a table.

    @table("steps, expected", {"lost": ([call(0, "add", 1), final([])], "element-lost")})
    def test_set(steps, expected):
        assert_check(ShortRun("set", steps).judge(), "set", expected)

Times are in ms. Events with equal times are recorded in the order of their steps.
"""

from operator import methodcaller

import pytest
from msgspec.structs import replace

from harness.history import History
from harness.history.events import Ended, FinalBegan, Healed, Primaries, Settled
from harness.history.recorded import Recorded
from harness.running.resolution.resolving import complete_record
from harness.verdicts import worst_code
from tests.support.history_builders import MS
from tests.support.judged_runs import (
    END_MS,
    FINAL_MS,
    HEALED_MS,
    INVALID,
    UNKNOWN,
    VALID,
    HandMadeRun,
)
from tests.support.verdicts import violation_ids

NOT_REQUIRED = None  # instead of an exit code, for a check that decides only under --gate


class ShortRun(HandMadeRun):
    """A complete run that needs no minimum number of operations.

    Args:
        promises: The target's guarantees.
        info: Fields of the record's `TargetInfo`.
        record: Fields of the `RunRecord`.
        protocol: Empty for a workload without the checks that the Redis binding adds.
        recovery_error: Why the database did not recover.
        **spec: Fields of the run's `Spec`.
    """

    def __init__(
        self,
        workload,
        steps,
        /,
        *,
        promises=(),
        info=None,
        record=None,
        protocol="redis",
        recovery_error=None,
        **spec,
    ):
        super().__init__(workload=workload)
        self.record = replace(
            self.record,
            spec=replace(self.record.spec, **spec),
            asked=replace(self.record.asked, minimum={}, promises=[*promises], protocol=protocol),
            target=replace(self.record.target, **info or {}),
            **record or {},
        )
        self.event(HEALED_MS, Healed())
        self.event(HEALED_MS + 100, Settled(ms=100, waited_ms=100), recovery_error)
        self.event(FINAL_MS, FinalBegan())
        for step in steps:
            step(self)
        self.event(max(END_MS, *(op.time / MS + 1 for op in self._operations)), Ended())

    def recorded(self):
        """Return the history, for a rule that no workload's check applies."""
        ordered = sorted(self._operations, key=lambda op: op.time)
        history = History(replace(op, index=i) for i, op in enumerate(ordered))
        return Recorded(history, complete_record(self.record))


def call(at, f, request=None, reply=None, *, key=0, **fields):
    """An operation on one key. `fields` are those of `HandMadeRun.operation`."""
    reply = None if reply is None else [key, reply]
    return methodcaller("operation", at, f, [key, request], reply, **fields)


def read(at, value, **fields):
    """A read at the primary, or at `node`."""
    return call(at, "read", None, value, **fields)


def final(value, after=1, **fields):
    """A read that begins `after` ms into the final phase."""
    return read(FINAL_MS + after, value, **fields)


def replied_by(node, step):
    """The operation `step`, which was routed to the primary and served by `node`."""

    def add(run):
        step(run)
        run._operations[-1].node = node

    return add


def event(at, what):
    return methodcaller("event", at, what)


def fault(kind, began, healed=None, **details):
    return methodcaller("fault", kind, began, healed, **details)


def primaries(*changes, servers=()):
    """The routes of the run, each as (time, node) or (time, node, shard)."""
    routes = [(round(at * MS), shard[0] if shard else "s1", node) for at, node, *shard in changes]
    return event(END_MS, Primaries(changes=routes, servers=[*servers]))


def table(columns, rows):
    """Parametrize a test with rows whose keys describe them."""
    return pytest.mark.parametrize(columns, rows.values(), ids=list(rows))


def assert_check(results, check, expected, *, gated=None, alone=True):
    """Assert the exit code that one check gives, by default and under a --gate that names it.

    Args:
        expected: An exit code, `NOT_REQUIRED`, or the id of the only type of violation.
        gated: The same under --gate, if it differs.
        alone: No other check gives a worse exit code.
    """
    gated = expected if gated is None else gated
    gate = results.with_gate([check])
    verdict = gate.gated_claims[check]
    assert results.exit_codes().get(check) == _exit_code(expected), verdict.why
    if gated == VALID and "not-tested" in verdict.reasons:  # a gate needs the check's occasion
        gated = UNKNOWN
    assert gate.exit_codes()[check] == _exit_code(gated), gate.deciding_checks
    requested = [results.exit_codes()[name] for name in results.requirements.requested]
    assert gate.exit_code == worst_code([_exit_code(gated), *requested]), gate.deciding_checks
    if alone:
        assert results.exit_code == (_exit_code(expected) or VALID), results.why
    if isinstance(gated, str):
        assert violation_ids(verdict) == {gated}


def exemptions_of(results, check):
    """Return the evidence that a check set aside, as (reason, outcome, count)."""
    return [(each.reason, each.outcome, each.count) for each in results.claims[check].exemptions]


def _exit_code(expected):
    return INVALID if isinstance(expected, str) else expected
