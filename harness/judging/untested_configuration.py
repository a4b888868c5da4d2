"""Makes a run unknown if its faults did not test the configuration files that the user passed."""

from collections.abc import Mapping
from typing import Final

from harness.account.faults import Faults
from harness.checkers.verdict import Verdict
from harness.history.fault_table import facts_of
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.history.results import Scope, UnreachedLimit
from harness.judging.limits import Limit
from harness.judging.unreached_limits import as_unreached, needs_failover, schedule_remedy

NO_FAILOVER: Final = "no failover occurred"
IDLE_SHARDS: Final = Limit.IDLE_SHARDS.value


def with_untested_configuration(
    checks: Mapping[str, Verdict], scope: Scope, recorded: Recorded, record: RunRecord
) -> dict[str, Verdict]:
    """Return the checks, of which `coverage` is unknown if the files were not tested."""
    spec, found = record.spec, dict(checks)
    if not (spec.config or spec.sentinel_config) or checks["coverage"].valid is not True:
        return found
    option = "--config" if spec.config else "--sentinel-config"
    limit = _of_timeouts(option, scope, recorded, record)
    # A variant's run is a cell of the table that compares configurations.
    is_cell = bool(spec.variant and record.faults)
    if limit is None and is_cell and (why := missing_hazard(checks.get("loss"), scope, record)):
        remedy = "choose a fault that causes one" if why == NO_FAILOVER else "try another seed"
        changes = {} if why == NO_FAILOVER else {"seed": spec.seed + 1}
        limit = UnreachedLimit(option=option, why=why, remedy=remedy, changes=changes)
    if limit is not None:
        found["coverage"] = as_unreached(checks["coverage"], limit).as_required()
    return found


def _of_timeouts(
    option: str, scope: Scope, recorded: Recorded, record: RunRecord
) -> UnreachedLimit | None:
    asked = record.asked
    if asked is None or not asked.configured_hold_s or scope.failovers:
        return None
    if len(record.nodes) == 1 or (record.spec.hold_s is not None and not asked.fails_over):
        return None  # no timeout causes a failover
    kinds = Faults.of(recorded).injected().where(lambda each: needs_failover(each, record)).names()
    planned = (*record.plan, *record.overtime_faults)
    durations_s = [round(each.until_s - each.at_s, 2) for each in planned if each.fault in kinds]
    if not durations_s or max(durations_s) >= asked.configured_hold_s:
        return None
    why = "the faults ended before the configured timeouts could expire"
    return schedule_remedy(option, why, "hold", asked.configured_hold_s, record, cycles=1)


def missing_hazard(loss: Verdict | None, scope: Scope, record: RunRecord) -> str:
    """Return why a run without a loss shows nothing about its scenario; "" if it does.

    A fault that takes a primary away from its replicas loses writes only through a failover.
    An instant restart is the opposite: a failover hides the data that the primary returns with.
    """
    if loss is None or loss.valid is not True or loss.evidence.get("lost"):
        return ""
    if not any(each.effective for each in scope.faults.values()):
        return "no fault had an effect" if record.faults else "no fault was injected"
    if scope.missed_shards:
        return IDLE_SHARDS
    facts = [facts_of(kind, record) for kind in record.faults]
    only_restarts = all(each.built_in == "restart" for each in facts)
    if only_restarts and scope.failovers and record.spec.config and record.volatile:
        return "a failover replaced the restarted primary"
    is_needed = record.spec.node_count > 1 and any(
        each.has("network-partition", "down", "paused") and not each.has("cuts-power")
        for each in facts
    )
    return NO_FAILOVER if is_needed and scope.failovers == [] else ""
