"""Derives clues from the minimized counterexamples of the workload `differential`."""

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.campaigns.clues import Clues, code_path
from harness.history.event_types.mismatches import MismatchFound
from harness.history.recorded import Recorded
from harness.plugins.fuzzers.differential.events import command_family


def with_trigger(clues: Clues, found: MismatchFound, recorded: Recorded) -> Clues:
    """Add a mismatch's trigger to its clues, and the links to other failures of the same bug."""
    if found.mismatch.failure:  # one command may cause several crashes
        return replace(clues, trigger=found.trigger)
    return replace(
        clues,
        trigger=found.trigger,
        links=tuple(_trigger_links(found) if found.trigger else _fault_links(found, recorded)),
        is_minimized=bool(found.trigger or found.last_write),
    )


def _trigger_links(found: MismatchFound) -> list[str]:
    path = code_path(found.mismatch)
    is_pop = path == "blocked" and found.last_write.startswith("B")  # all are woken alike
    write = "a pop" if is_pop else command_family(found.last_write)
    links = [f"{path} after {found.event or write}"]
    # One faulty command may fail several kinds of comparison. DEBUG only reloads the data.
    if sum(not line.startswith(("#", "DEBUG")) for line in found.script) == 1:
        links.append(f"only {found.trigger}")
    return links


def _fault_links(found: MismatchFound, recorded: Recorded) -> list[str]:
    """A fault may corrupt whichever key is being written, so the symptoms vary."""
    earlier = [each.fault for each in Faults.of(recorded).injected() if each.began < found.at]
    if found.nodes and found.trials and earlier and not found.mismatch.logged:
        return [f"{found.mismatch.comparison} after the fault {earlier[-1]}"]
    return []
