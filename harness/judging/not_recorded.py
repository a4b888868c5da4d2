"""Makes the checks whose evidence a run did not record unknown, with the reason `not-recorded`.

This is the only place that applies that rule. `missing_evidence` lists what a run lacks.
"""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from harness.checkers.verdict import UNKNOWN, Checker, Verdict
from harness.history.migrations.evidence import MissingEvidence, missing_evidence
from harness.history.recorded import Recorded
from harness.history.schema.reasons import Reason


class _NotRecorded(NamedTuple):
    """Stands in for a checker that cannot run."""

    missing: MissingEvidence

    def check(self, recorded: Recorded, /) -> Verdict:
        return Verdict(
            valid=UNKNOWN,
            why=_explain(self.missing),
            reasons=(Reason.NOT_RECORDED,),
            judged=False,
            of_application=self.missing.of_application,
        )


def replace_unsupported(checkers: Mapping[str, Checker], recorded: Recorded) -> dict[str, Checker]:
    """Return the checkers, with a stand-in for each one that cannot run without its evidence."""
    stand_ins = {
        name: _NotRecorded(missing)
        for missing in missing_evidence(recorded.events)
        if not missing.is_deducible
        for name in missing.checks
    }
    return {name: stand_ins.get(name, checker) for name, checker in checkers.items()}


def mark_undeduced(verdicts: Mapping[str, Verdict], recorded: Recorded) -> dict[str, Verdict]:
    """Return the verdicts, marking the checks that could not deduce their missing evidence.

    None of the checks of one `MissingEvidence` passes while another is undecided. A failed
    check stays failed, because its proof consists of what the run did record.
    """
    marked = dict(verdicts)
    for missing in missing_evidence(recorded.events):
        checks = {name: verdicts[name] for name in missing.checks if name in verdicts}
        if not missing.is_deducible or all(each.valid != UNKNOWN for each in checks.values()):
            continue
        for name, check in checks.items():
            if check.valid is not False:
                whys = [check.why] if check.valid == UNKNOWN else []
                marked[name] = replace(
                    check,
                    valid=UNKNOWN,
                    why="; ".join([_explain(missing), *whys]),
                    reasons=(Reason.NOT_RECORDED, *check.reasons),
                )
    return marked


def _explain(missing: MissingEvidence) -> str:
    return f"the run did not record {missing.what}, so repeat it with this release"
