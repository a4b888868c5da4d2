"""Checks that the append-only file of each simulated real server loads to the node's data."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.account.faults import Faults
from harness.checkers.findings import Findings
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.event_types.mismatches import MismatchFound
from harness.history.event_types.reloads import FileReloaded
from harness.history.recorded import Recorded
from harness.history.schema.exemptions import Excuse, exempt
from harness.violations import TYPES
from harness.wording.sentences import format_count, join_with_and

RELOAD_CHECK: Final = "persistence"
_FAILED_SYNC: Final = "failed-sync"
_SKIPS: Final = {
    "no-file": "its AOF is off",
    "damaged": "a fault damaged its files",
    _FAILED_SYNC: "a fault made its sync fail",
    "first-rewrite": "its first AOF rewrite is unfinished",
}
# A missing command shows in any of these aspects, so they do not distinguish causes.
_CONTENTS: Final = ("existence", "type", "value")


class ReloadedFiles:
    """Checks the reloads that end a simulated run of real servers.

    A run that has no file to compare is not unknown for that reason.
    """

    def check(self, recorded: Recorded, /) -> Verdict:
        reloads = [event.what for event in recorded.events.of(FileReloaded)]
        if all(each.skipped == "no-file" for each in reloads):
            reloads = []  # there is no need to name each node
        unsynced = _nodes_with_failed_syncs(recorded)
        skipped = {
            each.node: each.skipped or _FAILED_SYNC
            for each in reloads
            if each.skipped or each.node in unsynced
        }
        problems = {e.node: e.problem for e in reloads if e.problem and e.node not in skipped}
        compared = [each for each in reloads if each.node not in {*skipped, *problems}]
        known = sum((Counter(each.known_bugs) for each in compared), Counter[str]())
        evidence: dict[str, Any] = {
            "reloaded": [each.node for each in compared],
            "skipped": skipped,
            "not_tested": problems,
            "known_bugs": dict(known),
        }
        findings = Findings(recorded)
        for each in compared:
            if each.found is not None:
                _report(findings, each.found, each.differences, each.known_bug)
        if findings:
            verdict = findings.verdict(evidence)
        else:
            verdict = replace(_without_violation(compared, problems, skipped), evidence=evidence)
        skips = [f"skipped {node}, because {_SKIPS[why]}" for node, why in skipped.items()]
        return replace(
            verdict,
            judged=verdict.valid != UNKNOWN,
            why="; ".join([verdict.why, *skips]),
            exemptions=exempt(Excuse.KNOWN_BUG, "violated", known.total(), "known difference"),
        )


def _without_violation(
    compared: Sequence[FileReloaded], problems: Mapping[str, str], skipped: Mapping[str, str]
) -> Verdict:
    if problems:
        why = f"not tested on {join_with_and(list(problems))}: {next(iter(problems.values()))}"
        return Verdict(valid=UNKNOWN, why=why)
    if not compared:
        why = "no node's AOF could be reloaded" if skipped else "no node has an AOF"
        return Verdict(valid=UNKNOWN, why=f"not tested: {why}")
    if not (count := sum(each.keys for each in compared)):
        return Verdict(valid=UNKNOWN, why="not tested: the nodes held no keys")
    nodes, keys = join_with_and([each.node for each in compared]), format_count(count, "key")
    return Verdict(valid=True, why=f"reloading the AOF of {nodes} restored {keys}")


def _nodes_with_failed_syncs(recorded: Recorded) -> set[str]:
    """Return the nodes with a sync that may have failed, after which Linux drops the pages."""
    return {
        fault.details["node"]
        for fault in Faults.of(recorded)
        if fault.details.get("fails") == "sync" and fault.effect.get("failed_calls") != 0
    }


def _report(findings: Findings, found: MismatchFound, differences: int, known_bug: str) -> None:
    mismatch, node = found.mismatch, found.nodes[0]
    what = f"{mismatch.type} {mismatch.aspect}".strip()
    notes = [f"the server logged {mismatch.logged}"] if mismatch.logged else []
    notes += [f"this is the known bug {known_bug}"] if known_bug else []
    notes += [f"one of {differences:,} differences"] if differences > 1 else []
    findings.report(
        TYPES["saved-data-unloadable" if mismatch.failure else "reloaded-data-mismatch"],
        key=mismatch.key or None,
        nodes=found.nodes,
        time=found.at,
        cause=mismatch.logged or ("" if mismatch.aspect in _CONTENTS else what),
        noun="library" if mismatch.type == "function" else "key",
        mismatch=mismatch,
        copy=f"AOF on {node}" if mismatch.failure else f"replayed AOF of {node}",
        what=what,
        where=f" in database {mismatch.db}" if mismatch.db > 0 else "",
        after="",
        replays="; ".join(notes),
    )
