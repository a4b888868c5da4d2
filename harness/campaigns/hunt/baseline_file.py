"""Writes the baseline that would accept a hunt's groups, and explains unused entries."""

from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Final

from harness.campaigns.hunt.groups import NO_CAUSE, Group
from harness.judging.baseline import KnownFailure, bug_name, toml_string
from harness.results import write_whole
from harness.violations.checks import checks_that_warn

BASELINE: Final = "baseline.toml"
_HEADER: Final = "# For `harness hunt --baseline`. Keep only the entries of bugs that you accept."


def write_baseline(folder: Path, baseline: Sequence[KnownFailure], groups: Iterable[Group]) -> None:
    """Write the entries of the hunt's baseline, and one for each group that it does not accept."""
    tables = [_HEADER, *(entry.as_toml() for entry in baseline)]
    added: dict[str, str] = {}
    for group in groups:
        if not (bug := group.bug or group.signature):
            tables.append(f"# {toml_string(group.what)} cannot be accepted: {NO_CAUSE}.")
        elif not group.accepted:
            added.setdefault(bug, KnownFailure(bug=bug).as_toml())
    write_whole(folder / BASELINE, "\n\n".join([*tables, *added.values()]) + "\n")


def unused_entries(
    baseline: Sequence[KnownFailure], used: Collection[KnownFailure], labels: Iterable[str]
) -> dict[str, list[str]]:
    """Return the bug or check of each entry that has accepted nothing, by the reason.

    Args:
        labels: The labels of the target's documented bugs.
    """
    names = set(map(bug_name, labels))
    unused: dict[str, list[str]] = {}
    for entry in baseline:
        if entry in used or entry.claims(checks_that_warn()):
            continue
        name = bug_name(entry.bug)
        if entry.claim:
            reason = "that name a check of the database, which a hunt ignores"
        elif name in names or "/" in name:  # only a signature has a slash
            reason = "that accepted no failure"
        else:
            reason = "that name no documented bug of this target"
        unused.setdefault(reason, []).append(name or entry.claim)
    return unused
