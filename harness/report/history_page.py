"""The page that `harness check --report` writes for histories checked against a model."""

import os
from collections import Counter
from collections.abc import Mapping, Sequence
from operator import itemgetter
from pathlib import Path
from typing import Any, Final, NamedTuple

from harness.checkers.health.performance import MIN_OPS_PER_WINDOW, series
from harness.checkers.verdict import Verdict
from harness.checkers.witness import Witness, strongest_satisfied_models, witness_size
from harness.history.columns import OPEN
from harness.history.recorded import Recorded
from harness.history.values.timestamps import has_real_timestamps
from harness.report.drawings import charts
from harness.report.evidence import evidence_rows, evidence_tables
from harness.report.explanations import explanations
from harness.report.template import TEMPLATES, rendered
from harness.report.transaction_table import transaction_table
from harness.results import write_whole
from harness.verdicts import VERDICT_NAMES
from harness.wording.conclusion import Conclusion

WORST_FIRST: Final = ("error", "invalid", "unknown", "valid")
OWN_SECTIONS: Final = ("models", "contradicted_by", "unexplained")  # fields of the evidence


class CheckedHistory(NamedTuple):
    """A history and its verdict.

    Attributes:
        failed: Whether checking ended with an error, which the verdict describes.
        orders: Orders of operations that show the history to be valid.
    """

    name: str
    verdict: Verdict
    recorded: Recorded
    failed: bool = False
    orders: Sequence[Witness] = ()


def write_histories(
    path: Path, model: str, histories: Sequence[CheckedHistory], outcome: Conclusion | None = None
) -> None:
    """Write the page for histories checked against `model`. Raises `HistoryError` on failure.

    `outcome` is that of the history that set the exit code. It leads if it overrides the verdict.
    """
    template = TEMPLATES / "histories.html.j2"
    folder = _common_folder([checked.name for checked in histories])
    parts = sorted(
        (_history_section(checked, folder) for checked in histories), key=itemgetter("rank")
    )
    labels = [label for label in WORST_FIRST if any(part["word"] == label for part in parts)]
    counts = Counter(part["word"] for part in parts)
    counted = ", ".join(f"{counts[label]} {label}" for label in labels)
    page = rendered(
        template,
        model=model,
        histories=parts,
        counted=counted,
        folder=folder,
        outcome=outcome if outcome is not None and outcome.overrides_verdict else None,
        worst="invalid" if labels[:1] == ["error"] else "".join(labels[:1]),
    )
    write_whole(path, page)


def _common_folder(names: Sequence[str]) -> str:
    """Return the files' common folder with a trailing slash, or "" if there is none."""
    try:
        return os.path.join(os.path.commonpath(os.path.dirname(name) for name in names), "")
    except ValueError:  # no names, or a mix of absolute and relative ones
        return ""


def shortened(text: str, max_length: int = 64) -> str:
    """Elide the middle of a long path, since both ends are needed to distinguish paths."""
    if len(text) <= max_length:
        return text
    return f"{text[: max_length // 3]}…{text[1 + max_length // 3 - max_length :]}"


def _first_of_each_type(findings: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    first: dict[str, Mapping[str, Any]] = {}
    for finding in findings:
        if finding.get("rows"):
            first.setdefault(finding["id"], finding)
    return list(first.values())


def _history_section(checked: CheckedHistory, folder: str) -> Mapping[str, Any]:
    """Return the template variables for the page's section on one history."""
    verdict, recorded = checked.verdict, checked.recorded
    evidence = verdict.evidence
    details = {name: value for name, value in evidence.items() if name not in OWN_SECTIONS}
    pairs = recorded.pairs
    timed = has_real_timestamps(recorded.history)
    fits_columns = all(abs(op.time) < OPEN for op in recorded.history)
    label = "error" if checked.failed else VERDICT_NAMES[verdict.valid]
    counts: dict[str, dict[str, int]] = {}
    for p in pairs:
        by_type = counts.setdefault(p.invoke.f, {})
        by_type[p.type] = by_type.get(p.type, 0) + 1
    return {
        "name": checked.name,
        "short": shortened(checked.name.removeprefix(folder).removesuffix("/history.jsonl")),
        "word": label,
        "rank": WORST_FIRST.index(label),
        "why": verdict.why.removeprefix(f"{checked.name}: "),
        "operations": len(pairs) or None,
        "holds": strongest_satisfied_models(evidence),
        "witness": witness_size(evidence),
        "models": [
            (n, VERDICT_NAMES[result["valid"]], result["why"])
            for n, result in evidence.get("models", {}).items()
        ],
        "explained": [
            (each, transaction_table(each, recorded))
            for each in explanations(verdict, recorded, checked.orders)
        ],
        "findings": _first_of_each_type(evidence.get("findings", ())),
        "anomalies": [a for a in evidence.get("anomalies", ()) if a["why"] not in verdict.why],
        "evidence": evidence_rows(details),
        "tables": evidence_tables(details),
        "counts": counts,
        "still": charts.static_chart(series(pairs))
        if timed and fits_columns and len(pairs) >= MIN_OPS_PER_WINDOW
        else None,
    }
