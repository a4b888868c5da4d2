"""Builds runs of `set` whose data is always correct, for the tables of the health checks.

Times are in ms, as in `judged_runs`.
"""

from msgspec.structs import replace

from harness.history.event_types.observations import ACCESS, BlindSpot, Stall, StallsSeen
from harness.history.events import (
    Ended,
    FinalBegan,
    Healed,
    NodeRole,
    Primaries,
    RolesSeen,
    Settled,
)
from harness.verdicts import worst_code
from tests.support.history_builders import MS
from tests.support.judged_runs import HEALED_MS, VALID, HandMadeRun

# Later than in `judged_runs`, so that the default deadline for recovery can pass first.
FINAL_MS, END_MS = 200_000, 201_000
RECOVERED = Settled(ms=100, waited_ms=100)


def table(**rows):
    """Return the rows of a table, with their names as ids, for `pytest.mark.parametrize`."""
    return {"argvalues": list(rows.values()), "ids": list(rows)}


def stalled(*intervals):
    return StallsSeen(stalls=[Stall(since * MS, until * MS) for since, until in intervals])


def blind(since=None, until=None, observation=ACCESS, where="", what="not observed"):
    since, until = (None if ms is None else ms * MS for ms in (since, until))
    return BlindSpot(observation=observation, what=what, where=where, since=since, until=until)


def primaries(*changes):
    """Return the event for changes (time, new primary) of a shard that starts with n1."""
    return Primaries(changes=[(ms * MS, "s1", node) for ms, node in [(0, "n1"), *changes]])


def roles(*changes):
    """Return the event for changes (time, node, role)."""
    return RolesSeen(changes=[NodeRole(since=ms * MS, node=n, role=r) for ms, n, r in changes])


class HealthRun(HandMadeRun):
    """A run that has the fewest operations that `set` requires, all in its first 60 ms.

    Args:
        faults: Tuples (kind, began, healed), optionally with a dict of options for `fault`.
        events: The events to record at the end of the run.
        asked: Fields of the run's `ResolvedSpec`.
    """

    def __init__(self, *, adds=20, reads=5, faults=(), events=(), asked=None, **spec):
        super().__init__(workload="set", **spec)
        self.record = replace(self.record, asked=replace(self.record.asked, **(asked or {})))
        self.elements, self._attempted = [], 0
        for number in range(adds):
            self.write(2 * number)
        for number in range(reads):
            self.read(50 + 2 * number)
        for kind, began, healed, *options in faults:
            self.fault(kind, began, healed, **(options[0] if options else {"node": "n3"}))
        for event in events:
            self.event(END_MS - 1, event)

    def operation(self, *args, **fields):
        """Add an operation for the primary, so that `node` only names the node that replied."""
        super().operation(*args, **fields)
        self._operations[-2].node = None

    def write(self, at, until=None, error=None, type=None, **fields):
        """Add a new element. A write with an error fails, unless it has another `type`."""
        self._attempted += 1
        type = type or ("fail" if error else "ok")
        self.operation(
            at, "add", [0, self._attempted], until=until, type=type, error=error, **fields
        )
        if type == "ok":
            self.elements.append((at, self._attempted))

    def read(self, at, until=None, error=None, **fields):
        """Read the elements of the earlier writes, which must have been added already."""
        reply = None if error else [0, [each for since, each in self.elements if since < at]]
        type = "fail" if error else "ok"
        self.operation(at, "read", [0, None], reply, until=until, type=type, error=error, **fields)

    def fail_injection(self, kind):
        """Make the first injection of a kind of fault end with an error."""
        self._first_line("info", f"start-{kind}").error = "refused"

    def begin_healing(self, kind, at):
        """Make the first healing of a kind of fault begin early, so that it takes time."""
        self._first_line("invoke", f"stop-{kind}").time = at * MS

    def _first_line(self, type, f):
        return next(op for op in self._operations if (op.type, op.f) == (type, f))

    def finish(self, settled=RECOVERED, error=None, *, final_read=True):
        self.event(HEALED_MS, Healed())
        if settled is not None:
            self.event(HEALED_MS + settled.waited_ms, settled, error)
        self.event(FINAL_MS, FinalBegan())
        if final_read:
            self.read(FINAL_MS + 1)
        self.event(END_MS, Ended())
        return self

    def assert_result(self, check, code, **others):
        """Assert the exit code, that `check` gives `code`, and that only `others` also fail."""
        results = self.judge()
        codes, expected = results.exit_codes(), {check: code, **others}
        assert codes == dict.fromkeys(codes, VALID) | expected, results.why
        assert results.exit_code == worst_code(expected.values())
        return results.claims[check]
