"""Checks query a fault's facts, and never its name, so that they read every fault correctly."""

import ast
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness import registry

HARNESS = Path(__file__).resolve().parents[2] / "harness"
PACKAGES = (
    "account",
    "checkers",
    "history",
    "judging",
    "wording",
    "plugins/applications/checking",
    "plugins/applications/history",
)
# These interpret the histories and runs that only name their faults.
READERS_OF_OLD_DATA = (
    "history/fault_table.py",
    "history/migrations/records.py",
    "history/migrations/history_lines.py",
)
NAMES = frozenset(registry.names("harness.faults"))
PREFIXES = frozenset(name[: i + 1] for name in NAMES for i, c in enumerate(name) if c == "-")
# Each use of a string that only happens to be a fault's name, with its meaning.
HOMONYMS = [
    ("account/primary_changes.py", "failover", "the noun for a promotion in a sentence"),
    ("checkers/health/crashes.py", "restart", "a CrashKind, mapped to its violation"),
    ("checkers/health/crashes.py", "restart", "a CrashKind, excused if the server had served"),
    ("checkers/health/crashes.py", "restart", "a CrashKind, excused after a reconfiguration"),
    ("history/events.py", "restart", "the definition of CrashKind"),
    ("history/fault_timeline.py", "command", "a field of an injection's details"),
    ("wording/remedies.py", "failover", "the purpose of a follow-up run"),
    ("wording/remedies.py", "partition", "the purpose of a follow-up run"),
    ("wording/sentences.py", "command", "a field of an injection's details"),
    ("judging/long_computations.py", "damage", "the id of a check"),
    ("judging/occasions.py", "failover", "the name of an occasion"),
    ("judging/untested_configuration.py", "restart", "the only fault that restarts at once"),
    ("judging/selection.py", "damage", "the id of a check"),
    ("plugins/applications/checking/error_replies.py", "command", "a field of a violation"),
    ("plugins/applications/checking/kept_writes.py", "command", "a field of an operation"),
    ("plugins/applications/checking/kept_writes.py", "command", "a field of a count of losses"),
]


def fault_names_in(source: str) -> Iterator[str]:
    """Yield the strings that name a fault, its event or a family of faults, such as `clock-`.

    The noun of a count, as in `format_count(n, "failover")`, is only wording.
    """
    nodes = list(ast.walk(ast.parse(source)))
    nouns = {
        argument
        for node in nodes
        if isinstance(node, ast.Call) and ast.unparse(node.func).endswith("format_count")
        for argument in node.args[1:]
    }
    for node in nodes:
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in nouns:
            name = node.value.removeprefix("start-").removeprefix("stop-")
            if name in NAMES or name in PREFIXES:
                yield node.value


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ('KILLS = {"kill", "cut-and-kill"}', ["kill", "cut-and-kill"]),
        ('each.fault.startswith("partition")', ["partition"]),
        ('kind.startswith("clock-")', ["clock-"]),
        ('op.f == "start-pause"', ["start-pause"]),
        ('format_count(len(faults.named("kill")), "failover")', ["kill"]),
        ('faults.tagged("kills"), "no failover occurred"', []),
    ],
)
def test_fault_names_are_detected(source: str, expected: list[str]) -> None:
    assert list(fault_names_in(source)) == expected


@pytest.mark.slow
def test_checks_contain_no_fault_names() -> None:
    found = Counter(
        (file, name)
        for package in PACKAGES
        for path in (HARNESS / package).rglob("*.py")
        if (file := path.relative_to(HARNESS).as_posix()) not in READERS_OF_OLD_DATA
        for name in fault_names_in(path.read_text(encoding="utf-8"))
    )
    expected = Counter((file, name) for file, name, _ in HOMONYMS)
    assert found == expected, "give the fault a tag, and query `FaultSpan.facts`"
