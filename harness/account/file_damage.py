"""What each power failure of a run did to the files."""

from harness.account.faults import Faults
from harness.history.event_types.damaged_files import FileDamaged
from harness.history.fault_timeline import FaultSpan
from harness.history.recorded import Recorded


def files_damaged_by(fault: FaultSpan, recorded: Recorded) -> list[FileDamaged]:
    """Return the files that a fault damaged. Each node's most suspicious damage comes first."""
    return recorded.derived(_by_fault).get(fault.number, [])


def has_lost_data(fault: FaultSpan) -> bool | None:
    """Return whether a power failure discarded anything; None if that was not measured.

    Runs of older releases have only these totals.
    """
    if fault.details.get("zero_tails") or any(map(fault.effect.get, ("lost_bytes", "lost_names"))):
        return True
    is_partial = any(map(fault.effect.get, ("bypassed", "untracked_files")))
    return False if "lost_bytes" in fault.effect and not is_partial else None


def damaging_power_failures(recorded: Recorded) -> Faults:
    """Return the power failures that are known to have damaged a file."""
    failures = Faults.of(recorded).injected().tagged("cuts-power")
    return failures.where(lambda each: files_damaged_by(each, recorded) or has_lost_data(each))


def damaged_nodes(fault: FaultSpan, recorded: Recorded) -> set[str]:
    """Return the processes whose files a damaging power failure hit, or may have hit."""
    return {each.node for each in files_damaged_by(fault, recorded)} or fault.victims


def _by_fault(recorded: Recorded) -> dict[int | None, list[FileDamaged]]:
    found: dict[int | None, list[FileDamaged]] = {}
    for event in recorded.events.of(FileDamaged):
        found.setdefault(event.what.fault, []).append(event.what)
    return found
