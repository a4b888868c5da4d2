"""One run of a pooled table, and what it shows about lost writes."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from harness.checkers.health.crashes import has_failed_restart
from harness.errors import HarnessError
from harness.history.fault_table import facts_of
from harness.history.record import RunRecord
from harness.history.results import CheckState, Results, Scope, Verdict
from harness.history.schema.reasons import Reason
from harness.judging.untested_configuration import missing_hazard
from harness.results import Run
from harness.results.listing import Entry
from harness.violations import type_of

_PASSED: Final = Verdict(valid=True, why="")


class Sample(NamedTuple):
    """A run. It has no `results` and no `record` if it has no verdict, or is unreadable."""

    run: Entry
    results: Results | None = None
    record: RunRecord | None = None

    @property
    def checks(self) -> Mapping[str, Verdict]:
        return self.results.claims if self.results else {}

    @property
    def tested(self) -> Scope | None:
        return self.results.tested if self.results else None

    def evidence(self, check: str) -> Mapping[str, Any]:
        return self.checks[check].evidence if check in self.checks else {}

    def state_of(self, check: str) -> CheckState | None:
        """Return a check's state, if the run has the check. A run whose faults missed cannot show
        that a property holds under them."""
        if (listed := self.run.checks.get(check)) is None:
            return None
        has_missed = listed.state is CheckState.HELD and self.faults_missed
        return CheckState.NOT_TESTED if has_missed else listed.state

    @property
    def loss_check(self) -> Verdict | None:
        return self.checks.get("loss") or self.checks.get("kept-writes")

    @property
    def was_evicted(self) -> bool:
        return "loss" in self.checks and Reason.EVICTION in self.checks["loss"].reasons

    @property
    def lost_writes(self) -> int:
        """The number of acknowledged writes that are missing, including evicted ones."""
        return self.run.lost or (self.evidence("loss").get("lost", 0) if self.was_evicted else 0)

    @property
    def needs_repair(self) -> bool:
        """Whether a node could not start again. Its files may still hold every write."""
        return "crashes" in self.checks and has_failed_restart(self.checks["crashes"])

    @property
    def missing_hazard(self) -> str:
        """Why the run shows nothing about its scenario; "" if it does, or if that is unknown."""
        if self.lost_writes or self.needs_repair or not self.record or not self.tested:
            return ""
        return missing_hazard(_PASSED, self.tested, self.record)

    @property
    def faults_missed(self) -> bool:
        """Whether the run had faults, of which none can have disturbed its writes."""
        if not self.missing_hazard or not self.record or not self.tested:
            return False
        had_effect = any(each.effective for each in self.tested.faults.values())
        return bool(self.record.faults) and (bool(self.tested.missed_shards) or not had_effect)

    @property
    def is_lossless(self) -> bool:
        """Whether the hazard occurred, and the final reads found every acknowledged write."""
        if self.lost_writes or self.missing_hazard or not self.loss_check:
            return False
        # A node that cannot restart leaves the coverage unknown, whatever the other nodes hold.
        is_covered = self.needs_repair or self.checks.get("coverage", _PASSED).valid is True
        return self.loss_check.valid is True and is_covered

    @property
    def design_allows_loss(self) -> bool:
        """Whether the target declares that the run's faults and failovers can lose writes."""
        from harness.hunting import RunFacts, hunt_config_of  # slow to import

        record, tested = self.record, self.tested
        if record is None or tested is None:
            return False
        if record.volatile is not None:
            return True
        try:
            hunting = hunt_config_of(record.spec.target, record.spec.program)
        except HarnessError:  # the target of a stored run is not installed
            return False
        facts = RunFacts(
            spec=replace(record.spec, max_loss_s=None),
            injections=[(name, {}) for name, each in tested.faults.items() if each.effective],
            failovers=[(each.old, each.new) for each in tested.failovers or ()],
            restart_involved=any(facts_of(k, record).has("cuts-power") for k in record.faults),
            settings=record.target.common_settings,
        )
        return hunting.excuses("loss", facts, lost=True)

    def anchor_of(self, check: str) -> str:
        """Return the id of a failed check's counterexample in the report, or else of the check."""
        if self.results is None or check not in self.checks:
            return ""
        violations = self.results.violations
        found = [each for each in violations if each.claim == check]
        if check == "loss":  # without --max-loss, it only counts what other checks report
            found += [each for each in violations if type_of(each.kind, each.id).rank == "lost"]
        return f"violation-{found[0].claim}-{found[0].id}" if found else f"check-{check}"


def read_sample(run: Entry, folder: Path) -> Sample:
    """Read the files of a run that `entries(folder)` returned."""
    if run.verdict in ("error", "running"):
        return Sample(run)
    stored = Run(folder / run.path)
    try:
        return Sample(run, stored.read_results(), stored.read_record())
    except HarnessError:
        return Sample(run)
