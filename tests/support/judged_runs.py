"""Builds small runs by hand and checks them with `judge()`, for the tables of excuses.

A table starts from a run that passes, and each row changes one condition:

    run = set_run()
    run.fault("kill", 1000, 1200, node="n1")
    run.event(1100, Crashed(process="n2", kind="signal", cause="x"))
    assert run.judge().exit_code == INVALID

Times are in ms, and calls may come in any order.
"""

import itertools

from msgspec.structs import replace

from harness.checkers.guarantees import applicable_record
from harness.history import History, Op
from harness.history.events import (
    Ended,
    FaultBegan,
    FaultEnded,
    FinalBegan,
    Healed,
    Settled,
    operations,
)
from harness.history.record import ResolvedSpec
from harness.history.recorded import Recorded
from harness.judging.judge import judge
from harness.running.resolution.resolving import complete_record, workload_of
from tests.support.history_builders import MS, make_run_record

VALID, INVALID, UNKNOWN = 0, 1, 2  # exit codes
HEALED_MS, FINAL_MS, END_MS = 60_000, 61_000, 62_000
ELEMENTS = list(range(30))


class HandMadeRun:
    """A history and its test.json.

    Args:
        guarantees: The target's `Promise` under each kind of fault.
        **spec: Fields of the run's `Spec`. Replace `record` to change anything else.
    """

    def __init__(self, guarantees=None, **spec):
        self.record = replace(make_run_record(**spec), asked=ResolvedSpec(under=guarantees or {}))
        self._operations = []
        self._processes = itertools.count()
        self._fault_numbers = itertools.count()

    def operation(
        self, at, f, request, reply=None, *, until=None, type="ok", process=None, **fields
    ):
        """Add an operation, by default of a new client and of 1 ms. `fields` are those of `Op`."""
        process = next(self._processes) if process is None else process
        until = at + 1 if until is None else until
        value = request if reply is None else reply
        served_by = fields.pop("served_by", "n1")  # unlike `node`, the client did not choose it
        self._operations += [
            Op(0, round(at * MS), "invoke", process, f, request, node=fields.get("node")),
            Op(0, round(until * MS), type, process, f, value, **{"node": served_by, **fields}),
        ]

    def event(self, at, what, error=None):
        self._operations += operations(what, error, 0, round(at * MS))

    def fault(self, kind, began, healed=None, *, effective=True, effect=None, skipped=None, **did):
        """Plan and inject a fault. `did` holds its details, such as the node."""
        number = next(self._fault_numbers)
        if kind not in self.record.faults:
            self.record = replace(self.record, faults=[*self.record.faults, kind])
        self.event(began, FaultBegan(fault=kind, number=number, did=did, skipped=skipped))
        if healed is not None:
            ended = FaultEnded(fault=kind, number=number, effective=effective, effect=effect or {})
            self.event(healed, ended)

    def finish(self, *, recovers=True):
        """Add the events of a complete run. Final reads belong between `FINAL_MS` and `END_MS`."""
        self.event(HEALED_MS, Healed())
        if recovers:
            self.event(HEALED_MS + 100, Settled(ms=100, waited_ms=100))
        self.event(FINAL_MS, FinalBegan())
        self.event(END_MS, Ended())

    def judge(self):
        """Return the `Results`, by the same steps as `harness check`."""
        ordered = sorted(self._operations, key=lambda op: op.time)
        record = complete_record(self.record)
        history = History(replace(op, index=i) for i, op in enumerate(ordered))
        recorded = self.recorded = Recorded(
            history, record, fenced="fenced" in record.asked.promises
        )
        return judge(recorded, applicable_record(record, recorded), workload_of(record))


def set_run(final=ELEMENTS, *, recovers=True, **options):
    """Return a complete run of `set` that adds and reads `ELEMENTS` in its first 100 ms.

    The last read returns `final`. `options` are those of `HandMadeRun`.
    """
    run = HandMadeRun(workload="set", **options)
    for element in ELEMENTS:
        run.operation(2 * element, "add", [0, element])
    for at in range(70, 90, 2):
        run.operation(at, "read", [0, None], [0, ELEMENTS])
    run.finish(recovers=recovers)
    run.operation(FINAL_MS + 1, "read", [0, None], [0, list(final)])
    return run
