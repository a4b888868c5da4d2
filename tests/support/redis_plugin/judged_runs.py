"""Hand-made runs of the Redis workloads, for the tables of excuses."""

import pytest
from msgspec.structs import replace

from tests.support.judged_runs import HandMadeRun


class RedisRun(HandMadeRun):
    """A complete run that needs no minimum number of operations. Each row adds its own.

    Args:
        server: The version that the servers reported.
        promises: The target's guarantees, such as `log`.
    """

    def __init__(self, workload, *, server="redis 7.0.15", promises=(), clock_error_ms=0, **spec):
        super().__init__(workload=workload, **spec)
        self.record = replace(
            self.record,
            target=replace(self.record.target, version=server, clock_error_ms=clock_error_ms),
            asked=replace(self.record.asked, promises=list(promises), minimum={}),
        )
        self.finish()

    def operation(self, *args, how=None, **fields):
        """Add an operation. Its invocation also has `how`, which names the variant that ran."""
        super().operation(*args, how=how, **fields)
        self._operations[-2].how = how

    def index_at(self, at):
        """Return the history index of the first line at a time, once all lines are added."""
        return sum(op.time < round(at * 10**6) for op in self._operations)


def table(names, rows):
    """Parametrize a test with a dict, whose keys describe the rows."""
    return pytest.mark.parametrize(names, rows.values(), ids=rows)


def assert_exit_code(results, check, expected, *, gated=None):
    """Assert a run's exit code, that `check` has it too, and the code under `--gate CHECK`.

    `gated` defaults to `expected`. A check that passed without its occasion is unknown as a gate.
    """
    reasons = results.claims[check].why, results.why
    assert (results.exit_code, results.exit_codes().get(check, 0)) == (expected, expected), reasons
    gated = expected if gated is None else gated
    if gated == 0 and "not-tested" in results.claims[check].as_required().reasons:
        gated = 2
    assert results.with_gate([check]).exit_codes()[check] == gated, reasons


def set_aside(results, check):
    """Return the amount of evidence that a check set aside, by reason."""
    counts = {}
    for each in results.claims[check].exemptions:
        counts[each.reason] = counts.get(each.reason, 0) + each.count
    return counts
