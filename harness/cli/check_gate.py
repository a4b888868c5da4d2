"""Applies --gate and --baseline to the results of `harness check`.

A plain check of a file must start quickly, so the modules for runs are imported only when needed.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from harness.checkers.model_names import ALL_MODELS, WEAK_MODELS
from harness.cli.output.checks import Row
from harness.history.results import Results, Verdict

if TYPE_CHECKING:
    from harness.history.record import RunRecord
    from harness.judging.baseline import KnownFailure
    from harness.spec import Spec


class PassRule:
    """The gate and the baseline of one command. Neither changes the files of a run."""

    def __init__(self, gate: Sequence[str], baseline: Path | None) -> None:
        """Raises `UsageError` for an unusable baseline."""
        self.gate = gate
        self._baseline: list[KnownFailure] = []
        if baseline is not None:
            from harness.judging.baseline import read_baseline

            self._baseline = read_baseline(baseline)

    def applied_to(self, record: RunRecord, results: Results) -> RunRecord:
        """Return a run's record with this rule in place of the rule of the original command."""
        from harness.judging.baseline import Gate

        rule = Gate(baseline=self._baseline).applied_to(record, results.with_gate(self.gate))
        return replace(record, applied=rule)

    def apply(self, row: Row, spec: Spec | None) -> Row:
        """Return the row of a run, or of a file (which has no spec), with the rule applied."""
        if spec is None and not self.gate and not self._baseline:
            return row
        from harness.judging.baseline import Gate
        from harness.report.pass_rule import describe_gate, describe_requirements

        results = row.results.with_gate(self.gate) if spec else self._gated_file(row)
        outcome = Gate(baseline=self._baseline).outcome(spec, results)
        required = [f"Required: {describe_requirements(results)}"] if spec else []
        lines = *required, *outcome.notes, describe_gate(results, outcome.code)
        return replace(row, results=results, known=[*outcome.known], rule=[*filter(None, lines)])

    def _gated_file(self, row: Row) -> Results:
        """A file's checks are named after their models; `linearizable` names any data type's."""
        models = row.claims
        strongest = (m for m in models if m not in (*WEAK_MODELS, ALL_MODELS))
        linearizable = "linearizable" if "linearizable" in models else next(strongest, "")
        gate = [linearizable or name if name == "linearizable" else name for name in self.gate]
        named = {
            name: Verdict(valid=valid, why=why, judged=False)
            for name, (valid, why) in models.items()
            if name in gate
        }
        return replace(row.results, claims=named | row.results.claims).with_gate(gate)
