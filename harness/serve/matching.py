"""Matches the terms of a search against the words that the list shows for a run."""

import re
from collections.abc import Iterator
from typing import Final

from harness.report.run_labels import (
    IN_PROGRESS,
    UNFINISHED,
    label_of,
    needs_reason,
    overrides_verdict,
    tone_of,
)
from harness.results.listing import SIDE_RESULTS, VERDICTS, Entry
from harness.violations.titles import title

_OUTCOME_OF_TONE: Final = {"valid": "passed", "invalid": "failed"}
# These terms match only tags. Otherwise `fail` would find every run with a failover, and `unknown`
# every run whose reason mentions an operation with an unknown outcome.
_TAG_OF_TERM: Final = {
    **{tag: tag for tag in (*VERDICTS, *_OUTCOME_OF_TONE.values(), IN_PROGRESS, UNFINISHED)},
    "fail": "failed",
    "pass": "passed",
}
_PART_RESULT: Final = re.compile(
    rf"({'|'.join(SIDE_RESULTS)}) (passed|failed|unknown)\b", re.IGNORECASE
)
_TERM: Final = re.compile(
    rf"(?:seed|key) [^ ,]+|{_PART_RESULT.pattern}|{UNFINISHED}|[^ ,]+", re.IGNORECASE
)


def terms_of(text: str) -> list[str]:
    """Split a search at spaces and commas, except in pairs such as `seed 7` and `gate failed`."""
    return [found[0] for found in _TERM.finditer(" ".join(text.split()))]


def is_tag(term: str) -> bool:
    return term.lower() in _TAG_OF_TERM or bool(_PART_RESULT.fullmatch(term))


def outcomes_of(run: Entry) -> set[str]:
    """Return a run's leading tag, and `passed` or `failed` if that tag is green or red."""
    return {label_of(run), _OUTCOME_OF_TONE.get(tone_of(run), label_of(run))}


class RunWords:
    """The searchable words of one run."""

    def __init__(self, run: Entry) -> None:
        self._tags = outcomes_of(run)
        if overrides_verdict(run) and not run.has_failed_gate:
            self._tags.add(run.verdict)
        for each in run.side_results:
            self._tags.update((each.word, f"{each.kind} {each.word}"))
        self._text = " ".join(" ".join(_shown_texts(run)).lower().split())

    def has(self, term: str) -> bool:
        """Return whether a word begins with `term`. A number must match in full."""
        term = term.lower()
        if is_tag(term):
            return _TAG_OF_TERM.get(term, term) in self._tags
        end = r"(?!\d)" * term[-1].isdecimal()
        return term in self._text and bool(re.search(rf"(?<!\w){re.escape(term)}{end}", self._text))

    def has_phrase(self, text: str) -> bool:
        """Return whether `text` is several words in their order, such as a part of the reason."""
        words = text.split()
        return len(words) > 1 and self.has(" ".join(words))


def _shown_texts(run: Entry) -> Iterator[str]:
    yield f"{run.target} {run.workload}, {run.faults or run.nemesis}"
    if run.variant:
        yield f"variant {run.variant}"
    if run.bug:
        yield f"with the deliberate bug {run.bug}"
    yield f"seed {run.seed}, {run.servers} {run.started[:19].replace('T', ' ')}"
    if run.is_simulated:
        yield "simulated"
    if overrides_verdict(run) and not run.has_failed_gate:
        yield run.verdict_prefix
    yield from (each.subject for each in run.side_results)
    if needs_reason(run):
        yield run.why
    for check in run.cited_checks:
        yield f"{check} {title(check, run.is_violated(check))}"
