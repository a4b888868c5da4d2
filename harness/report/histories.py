"""A page about histories that were checked against a model: `harness check --report`."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Mapping, Sequence
from operator import itemgetter
from pathlib import Path
from typing import Any, Final, NamedTuple

from harness.checkers.health.performance import MIN_OPS_PER_WINDOW, series
from harness.checkers.verdict import Verdict
from harness.checkers.witness import Witness, holds, witness_size
from harness.history.moments import are_real
from harness.history.recorded import Recorded
from harness.report.drawings import charts
from harness.report.evidence import evidence_rows, evidence_tables
from harness.report.explained import explanations
from harness.report.template import TEMPLATES, rendered
from harness.results import write_whole
from harness.verdicts import WORDS

WORST_FIRST: Final = ("error", "invalid", "unknown", "valid")


class Shown(NamedTuple):
    """A history that was checked. `failed`: it could not be judged, as the verdict says. `orders`:
    that explain a valid one."""

    name: str
    verdict: Verdict
    recorded: Recorded
    failed: bool = False
    orders: Sequence[Witness] = ()


def write_histories(path: Path, model: str, histories: Sequence[Shown]) -> None:
    """Write the page. `model`: the name of what they were checked against. Raises `HistoryError`
    when it can't be written."""
    template = TEMPLATES / "histories.html.j2"
    folder = _folder([shown.name for shown in histories])
    parts = sorted((_part(shown, folder) for shown in histories), key=itemgetter("rank"))
    words = [word for word in WORST_FIRST if any(part["word"] == word for part in parts)]
    counts = Counter(part["word"] for part in parts)
    counted = ", ".join(f"{counts[word]} {word}" for word in words)
    page = rendered(template, model=model, histories=parts, counted=counted, folder=folder,
                    worst="invalid" if words[:1] == ["error"] else "".join(words[:1]))  # fmt: skip
    write_whole(path, page)


def _folder(names: Sequence[str]) -> str:
    """Return the folder that all files are in, with a slash; "" if there is none."""
    try:
        return os.path.join(os.path.commonpath(os.path.dirname(name) for name in names), "")
    except ValueError:  # there are none, or some are absolute
        return ""


def shortened(text: str, most: int = 64) -> str:
    """Return a text without its middle if it is long: both ends tell paths apart."""
    if len(text) <= most:
        return text
    return f"{text[: most // 3]}…{text[1 + most // 3 - most :]}"


def _part(shown: Shown, folder: str) -> Mapping[str, Any]:
    verdict, recorded = shown.verdict, shown.recorded
    evidence = verdict.evidence
    details = {name: value for name, value in evidence.items() if name != "models"}
    pairs = recorded.pairs
    timed = are_real(recorded.history)
    word = "error" if shown.failed else WORDS[verdict.valid]
    counts: dict[str, dict[str, int]] = {}
    for p in pairs:
        by_type = counts.setdefault(p.invoke.f, {})
        by_type[p.type] = by_type.get(p.type, 0) + 1
    return {
        "name": shown.name,
        "short": shortened(shown.name.removeprefix(folder).removesuffix("/history.jsonl")),
        "word": word,
        "rank": WORST_FIRST.index(word),
        "why": verdict.why.removeprefix(f"{shown.name}: "),
        "operations": len(pairs) or None,
        "holds": holds(evidence),
        "witness": witness_size(evidence),
        "models": [
            (n, WORDS[its["valid"]], its["why"]) for n, its in evidence.get("models", {}).items()
        ],
        "explained": explanations(verdict, recorded, shown.orders),
        "anomalies": [a for a in evidence.get("anomalies", ()) if a["why"] not in verdict.why],
        "evidence": evidence_rows(details),
        "tables": evidence_tables(details),
        "counts": counts,
        "still": charts.still(series(pairs))
        if timed and len(pairs) >= MIN_OPS_PER_WINDOW
        else None,
    }
