"""Keeps a run from crediting a user's deployment with what only the harness's repairs achieved."""

from collections.abc import Container, Mapping, Sequence

from msgspec import structs

from harness.account.faults import Faults
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Recorded
from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from harness.history.schema.reasons import Reason
from harness.wording.sentences import join_with_and


def discount_repairs(
    verdicts: Mapping[str, Verdict],
    findings: Sequence[ConfigFinding],
    of_workload: Container[str],
    recorded: Recorded,
) -> dict[str, Verdict]:
    """Make the passes unknown that the user's own files might not have earned.

    A violation stands, with the findings beside it, because it did occur with these settings.
    """
    undecided = [each for each in findings if each.effect == Effect.UNDECIDED]
    if all(each.facts.keeps_memory for each in Faults.of(recorded)):  # no data was read from disk
        undecided = [each for each in undecided if each.kind != Kind.MEMORY_DISK]
    of_servers = [each for each in undecided if each.kind != Kind.UNREAD_SENTINEL]
    blocking = [each for each in findings if each.effect == Effect.NO_FAILOVER]
    found = dict(verdicts)
    for name, check in verdicts.items():
        if check.valid is not True or (name != "fails-over" and name not in of_workload):
            continue
        if name == "fails-over" and blocking:
            why = (
                f"with your files, no failover is possible because of {_origins(blocking)}, which "
                f"the harness repaired; with that repair, {check.why}"
            )
        elif differences := undecided if name == "fails-over" else of_servers:
            why = (
                f"your deployment differs from the tested one because of {_origins(differences)}; "
                f"in the tested one, {check.why}"
            )
        else:
            continue
        reasons = (Reason.REPAIRED_CONFIGURATION,)
        found[name] = structs.replace(check, valid=UNKNOWN, why=why, reasons=reasons)
    return found


def _origins(findings: Sequence[ConfigFinding]) -> str:
    return join_with_and([*dict.fromkeys(each.origin for each in findings)])
