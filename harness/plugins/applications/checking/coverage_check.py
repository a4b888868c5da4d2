"""The check `judged-keys`: whether enough of an application's writes could be checked."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec

from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.analysis import Analyzer
from harness.plugins.applications.checking.linearizable_replies import (
    KEYLESS_READS,
    keyless_commands,
)
from harness.plugins.applications.checking.write_coverage import UncheckedWrites, WriteCoverage
from harness.plugins.applications.history.application import TrafficSeen
from harness.violations.wording import MAX_NAME_CHARS, brief_name
from harness.wording.sentences import format_count, join_with_and

PUBSUB: Final = frozenset({"PSUBSCRIBE", "PUBLISH", "SPUBLISH", "SSUBSCRIBE", "SUBSCRIBE"})
# Without positions, a valid verdict requires that at least this fraction of the acknowledged writes
# was checked or overwritten.
MIN_CHECKED_FRACTION: Final = 0.5
# The maximum number of commands, keys or reasons that one message lists.
MAX_LISTED_NAMES: Final = 3


class EnoughWritesChecked:
    """Checks that a lost write would have been noticed.

    No acknowledged write may be undetermined, unless `--may-lose` or `--write-concern` allows its
    loss. Without positions, the model must also have checked at least half of all acknowledged
    writes. Otherwise the verdict is unknown.
    """

    def __init__(self, analyzer: Analyzer) -> None:
        self._analyzer = analyzer

    def check(self, recorded: Recorded, /) -> Verdict:
        analysis = self._analyzer.of(recorded)
        coverage, lineage = analysis.coverage, analysis.lineage
        unchecked = coverage.unchecked(analysis.policy.is_exempt)
        missed = _count_writes(unchecked)
        exempt = _count_writes(coverage.unchecked()) - missed
        undetermined = [each for each in unchecked if each.at_risk]
        total = analysis.account.acknowledged - exempt
        not_checked = [*_unchecked_features(recorded, coverage)]
        if exempt:
            not_checked.append(f"{format_count(exempt, 'further write')} that may be lost")
        evidence: dict[str, Any] = {
            "acknowledged_writes": total,
            "at_risk_writes": coverage.writes_at_risk,
            "unchecked_writes": missed,
            "unchecked_at_risk": _count_writes(undetermined),
            "unchecked": msgspec.to_builtins(unchecked),
            "not_checked": not_checked,
            "written_keys": analysis.written_keys,
            "unjudged": coverage.unchecked_keys,
        }
        all_writes = format_count(total, "acknowledged write")
        has_enough = lineage.is_measured or total - missed >= MIN_CHECKED_FRACTION * total
        if undetermined:
            writes = format_count(_count_writes(undetermined), "acknowledged write")
            why = (
                f"a fault may have lost {writes} that could not be checked: "
                f"{_describe_unchecked(undetermined)}"
            )
        elif not has_enough:
            why = (
                f"{missed:,} of {all_writes} could not be checked: {_describe_unchecked(unchecked)}"
            )
        else:
            why = f"{total - missed:,} of {all_writes} were checked or later overwritten"
            if coverage.writes_at_risk and not (unchecked and lineage.is_measured):
                why += ", including every write that a fault could have lost"
            if unchecked:
                others = (
                    "only their positions show that the servers retained"
                    if lineage.is_measured
                    else "no fault could have lost"
                )
                why += f"; {others} the other {missed:,}: {_describe_unchecked(unchecked)}"
        if not_checked:
            why += f"; not checked: {'; '.join(not_checked)}"
        if lineage.unmeasured is not None:
            why += f"; the positions of writes were not measured, because {lineage.unmeasured}"
        is_valid = has_enough and not undetermined
        return Verdict(valid=True if is_valid else UNKNOWN, why=why, evidence=evidence)


def _count_writes(groups: Iterable[UncheckedWrites]) -> int:
    return sum(each.writes for each in groups)


def _describe_unchecked(groups: Sequence[UncheckedWrites]) -> str:
    """Describe unchecked writes, as in `XADD (399) and MOVE (1) on orders, because of MOVE`."""
    commands = Counter[str]()
    for each in groups:
        commands[each.command] += each.writes
    keys = [*dict.fromkeys(key for each in groups for key in each.keys)]
    reasons = [*dict.fromkeys(each.reason for each in groups)]
    names = join_with_and([brief_name(key, MAX_NAME_CHARS) for key in keys], MAX_LISTED_NAMES)
    noun = "keys" if len(keys) > 1 else "key"
    where = f" on the {noun} {names}" if keys else ""
    if commands.keys() >= set(reasons) and len(commands) == len(reasons):
        return f"{_format_command_counts(commands)}{where}, which the checker cannot model"
    return (
        f"{_format_command_counts(commands)}{where}, "
        f"because of {join_with_and(reasons, MAX_LISTED_NAMES)}"
    )


def _format_command_counts(commands: Counter[str]) -> str:
    return join_with_and(
        [f"{name} ({count:,})" for name, count in commands.most_common()], MAX_LISTED_NAMES
    )


def _unchecked_features(recorded: Recorded, coverage: WriteCoverage) -> Iterator[str]:
    """Yield a description of each feature that the application used but that no check covers."""
    keyless_counts = keyless_commands(recorded)
    if PUBSUB & keyless_counts.keys():
        yield "the delivery of pub/sub messages"
    if coverage.untraced_calls:
        calls = format_count(coverage.untraced_calls, "script call")
        yield f"the commands that {calls} really executed, as MONITOR did not observe them"
    reads = (event.what.unmodelled_reads for event in recorded.events.of(TrafficSeen))
    skipped = sorted(
        coverage.unchecked_replies.union(*reads)
        | {name for name in KEYLESS_READS if keyless_counts[name]}
    )
    if skipped:
        yield f"some replies to {join_with_and([name.replace('|', ' ') for name in skipped])}"
