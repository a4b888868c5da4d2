"""What is claimed of what a database answered an application.

All claims stand on one judgement: a replay of the recorded commands, and a search where it left a
doubt. So an acknowledged write that is gone is told by `kept-writes`, as what it is, and
`linearizable` is about the replies that no loss explains. Were it violated by losses, too, a
baseline that knows of these would hide every other violation.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec

from harness.application.checking.blocking import settle
from harness.application.checking.effects import Lost
from harness.application.checking.failovers import Failovers
from harness.application.checking.formatting import (
    answer,
    command_name,
    connection,
    key_text,
    told,
)
from harness.application.checking.loss_summary import terms
from harness.application.checking.model import ServerModel
from harness.application.checking.operations import Done, by_database
from harness.application.checking.replay import Replay
from harness.application.checking.search import Found, Search
from harness.application.checking.transfers import follow_transfers
from harness.application.checking.unnamed_keys import widen
from harness.application.checking.write_coverage import (
    TrackingReplay,
    UncheckedWrites,
    WriteCoverage,
)
from harness.application.confirmation.verdicts import without_model_defects
from harness.checkers.claims.expiry import ClockErrors
from harness.checkers.claims.findings import Findings
from harness.checkers.claims.promotions import Promotions, promoted, terms_of_primaries
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.checkers.write_risk import risk_windows
from harness.history.application_events import TrafficSeen, Verified
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted, listed
from harness.models.base import INCONSISTENT
from harness.violations import TYPES
from harness.violations.wording import MAX_NAME_CHARS, brief

LOST: Final = TYPES["application-write-lost"]
WRONG: Final = TYPES["application-wrong-reply"]
STALE: Final = TYPES["application-stale-primary"]
TELLING: Final = "DBSIZE", "KEYS", "RANDOMKEY", "SCAN", "WAIT", "WAITAOF"  # in transactions
PUBSUB: Final = frozenset({"PSUBSCRIBE", "PUBLISH", "SPUBLISH", "SSUBSCRIBE", "SUBSCRIBE"})
MIN_CHECKED: Final = 0.5  # the fraction of all acknowledged writes that a valid verdict needs
MAX_NAMED: Final = 3  # commands, keys or reasons in a sentence


class Judged(msgspec.Struct):
    """The result of checking a history.

    Attributes:
        found: The violations.
        coverage: Which acknowledged writes were checked.
        verified: The totals of the operations that were checked while streaming.
        operations: The number of checked operations.
        observed: Whether some reply depends on an earlier operation.
    """

    found: Found
    coverage: WriteCoverage
    verified: Verified
    operations: int = 0
    observed: bool = False

    @property
    def written_keys(self) -> int:
        return self.coverage.written_keys + self.verified.keys


class Judgement:
    """Judges each history once, for several claims."""

    def __init__(self, model: ServerModel) -> None:
        self._model = model
        self._of: tuple[Recorded, Judged] | None = None

    def of(self, recorded: Recorded) -> Judged:
        if self._of is None or self._of[0] is not recorded:
            self._of = recorded, self._judged(recorded)
        return self._of[1]

    def _judged(self, recorded: Recorded) -> Judged:
        model = self._model
        model.slack_ms = math.ceil(ClockErrors(recorded).since(0) / 1e6)
        seen = [event.what for event in recorded.events.of(TrafficSeen)]
        model.learn({sha: text for each in seen for sha, text in each.scripts.items()})
        changes = terms_of_primaries(recorded)
        verified = next((each.verified for each in seen if each.verified is not None), None)
        foreign = not all(each.empty for each in seen)
        model.shared = foreign or verified is not None  # listings have keys that a sample omits
        model.clustered = len({shard for _, shard, _ in changes}) > 1
        acts = recorded.history.nemesis_pairs()
        faults = [p.invoke.time for p in acts if p.invoke.f.startswith("start-")]
        failovers = Failovers(model, changes, faults)
        search = Search(model)
        coverage = WriteCoverage(model, risk_windows(recorded, {"read"}))
        streamed = verified or Verified()
        judged = Judged(search.found, coverage, streamed, streamed.commands, streamed.observed)
        for operations, unknown in _prepared(recorded, model, seen):
            replay = TrackingReplay(model, model.keyspace(unknown))
            replay.run(operations)
            search.found.wrong += replay.miscounts
            if not foreign:  # else there may be replicas that the run was not told of
                search.found.wrong += _waited_for_too_many(recorded, operations)
            if replay.doubts or replay.bound:
                self._search(search, operations, replay, unknown, failovers)
            coverage.add(operations, replay)
            judged.operations += len(operations)
            judged.observed = judged.observed or _observed(operations, model)
        return judged

    def _search(
        self,
        search: Search,
        operations: list[Done],
        replay: Replay,
        unknown: Collection[bytes],
        failovers: Failovers,
    ) -> None:
        """Decide what a replay left open."""
        some = sorted([*operations, *replay.asked], key=lambda op: op.call)
        doubts, known = replay.doubts, search.found.count
        if doubts and not self._went_back(search, some, doubts, unknown, failovers):
            search.judge(some, doubts, unknown)
        if replay.bound and search.found.count == known:
            search.judge(some, replay.bound, unknown)

    def _went_back(
        self,
        search: Search,
        operations: list[Done],
        doubts: list[Done],
        unknown: Collection[bytes],
        failovers: Failovers,
    ) -> bool:
        """Find what failovers have lost; return whether they explain the doubts."""
        if not failovers.occurred(operations):
            return False
        explained = failovers.explain(operations, unknown)
        if not explained.lost and not explained.stale:
            return not explained.doubts and len(explained.left) == len(operations)
        found = search.found
        proven = search.refutes(operations, doubts, unknown)
        if proven:
            found.lost += explained.lost
            found.stale += explained.stale
            search.judge_some(explained.left, explained.doubts, unknown)
        elif proven is None:
            found.undecided.append(frozenset(key for op in doubts for key in op.keys))
        return proven is not False


def _prepared(
    recorded: Recorded, model: ServerModel, seen: Sequence[TrafficSeen]
) -> list[tuple[list[Done], set[bytes]]]:
    """Return the operations of each database, and the keys that had unknown values before them."""
    databases, unknown = by_database(recorded.primary_pairs, model), {}
    for database, operations in databases.items():
        settle(operations, model)
        operations[:] = without_model_defects(operations, recorded)
        keys = {key for op in operations for key in op.keys}
        unknown[database] = _unknown_before(keys, database, seen)
        widen(operations, model, unknown[database])
    follow_transfers(databases, model)
    return [(operations, unknown.get(name, set())) for name, operations in databases.items()]


def _waited_for_too_many(recorded: Recorded, operations: Iterable[Done]) -> Iterator[Done]:
    """Yield the WAITs that heard of more replicas than there are."""
    found = None if recorded.record is None else recorded.record.found
    replicas = {node: len(shard.nodes) - 1 for shard in found.shards for node in shard.nodes
                } if found is not None else {}  # fmt: skip
    for op in operations:
        if op.value[0][0] == "WAIT" and op.pair.done is not None:
            most = replicas.get(op.pair.done.node or "")
            if most is not None and type(op.value[1]) is int and op.value[1] > most:
                yield op


def _unknown_before(keys: set[bytes], database: str, seen: Iterable[TrafficSeen]) -> set[bytes]:
    """Return which keys of a database may have held anything when the history begins."""
    found: set[bytes] = set()
    for each in seen:
        if each.before is not None:
            there = {name.encode("latin-1") for name in each.before.get(database, ())}
            found |= keys & there
        elif not each.empty:
            return keys
    return found


def _observed(operations: list[Done], model: ServerModel) -> bool:
    """Return whether a reply is another one than an empty database gives."""
    begin = model.init()
    return any(
        op.known and model.step(begin, op.f, op.value, True) is INCONSISTENT for op in operations
    )


class KeptWrites:
    """The claim that no write is lost that the application knows to be acknowledged."""

    def __init__(self, judgement: Judgement) -> None:
        self._judgement = judgement

    def check(self, recorded: Recorded, /) -> Verdict:
        judged = self._judgement.of(recorded)
        findings, promotions = Findings(recorded), Promotions(recorded)
        unheard = 0
        for lost in _once(judged.found.lost):
            if _is_unheard(lost):
                unheard += 1
                continue
            write, shown = lost.write.pair, lost.shown.pair
            findings.report(
                LOST,
                [(write, told(write)), (shown, f"{told(shown)}: {answer(shown)}")],
                first=write,
                wrong=shown,
                lost=[write],
                command=told(write),
                promotion=_replaced(promotions, write, shown),
            )
        evidence: dict[str, Any] = {"written_keys": judged.written_keys, "lost_unheard": unheard}
        if findings:
            heard = [each for each in judged.found.lost if not _is_unheard(each)]
            evidence["lost_commands"] = _by_command(heard)
            lost_of = ((each.write.pair, each.write.keys, each.shown.pair) for each in heard)
            evidence["terms"] = msgspec.to_builtins(terms(recorded, lost_of))
            return findings.verdict(evidence)
        if (why_unknown := _unknown(judged)) is not None:
            return Verdict(valid=UNKNOWN, why=why_unknown, evidence=evidence)
        why = (
            f"no lost acknowledged write was found on {counted(judged.written_keys, 'written key')}"
        )
        if unheard:
            why += (
                f"; {counted(unheard, 'write was', 'writes were')} lost, but the application had "
                "received no acknowledgement"
            )
        return Verdict(valid=True, why=why, evidence=evidence)


class LinearizableReplies:
    """The claim that one order of the commands explains all replies, without the writes that are
    lost."""

    def __init__(self, judgement: Judgement) -> None:
        self._judgement = judgement

    def check(self, recorded: Recorded, /) -> Verdict:
        judged = self._judgement.of(recorded)
        findings = Findings(recorded)
        for kind, wrong in ((WRONG, judged.found.wrong), (STALE, judged.found.stale)):
            for op in wrong:
                pair = op.pair
                findings.report(
                    kind, [(pair, f"{told(pair)}: {answer(pair)}")], wrong=pair, command=told(pair),
                    connection=connection(pair), reply=answer(pair),
                )  # fmt: skip
        lost = len(_once(judged.found.lost))
        evidence: dict[str, Any] = {"operations": judged.operations, "lost": lost}
        if findings:
            return findings.verdict(evidence)
        if (why_unknown := _unknown(judged)) is not None:
            return Verdict(valid=UNKNOWN, why=why_unknown, evidence=evidence)
        why = f"the replies to {counted(judged.operations, 'command')} are linearizable"
        if lost:
            why += f", apart from {counted(lost, 'lost write')}"
        if left := _left_out(recorded):
            why += f"; replies to {left} were not checked"
            evidence["left_out"] = left
        if old := sum(p.type == "ok" and not recorded.on_primary(p) for p in recorded.pairs):
            why += f"; this excludes {counted(old, 'replica read')}, which may be stale"
            evidence["of_replicas"] = old
        return Verdict(valid=True, why=why, evidence=evidence)


class EnoughJudged:
    """Checks that a lost write would have been noticed: every acknowledged write that a fault put
    at risk, and most other writes, must have been checked or overwritten."""

    def __init__(self, judgement: Judgement) -> None:
        self._judgement = judgement

    def check(self, recorded: Recorded, /) -> Verdict:
        judged = self._judgement.of(recorded)
        coverage, unchecked = judged.coverage, judged.coverage.unchecked()
        at_risk = [each for each in unchecked if each.at_risk]
        total, missed = coverage.writes + judged.verified.writes, _writes(unchecked)
        not_checked = [*_not_checked(recorded, coverage)]
        evidence: dict[str, Any] = {
            "acknowledged_writes": total,
            "at_risk_writes": coverage.writes_at_risk,
            "unchecked_writes": missed,
            "unchecked_at_risk": _writes(at_risk),
            "unchecked": msgspec.to_builtins(unchecked),
            "not_checked": not_checked,
            "written_keys": judged.written_keys,
            "unjudged": coverage.unchecked_keys,
        }
        all_writes = counted(total, "acknowledged write")
        if at_risk:
            writes = counted(_writes(at_risk), "acknowledged write")
            why = f"a fault may have lost {writes} that could not be checked: {_named(at_risk)}"
        elif total - missed < MIN_CHECKED * total:
            why = f"{missed:,} of {all_writes} could not be checked: {_named(unchecked)}"
        else:
            why = f"{total - missed:,} of {all_writes} were checked or later overwritten"
            if coverage.writes_at_risk:
                why += ", including all that a fault put at risk"
            if unchecked:
                why += f"; no fault put the other {missed:,} at risk: {_named(unchecked)}"
        if not_checked:
            why += f"; not checked: {'; '.join(not_checked)}"
        enough = not at_risk and total - missed >= MIN_CHECKED * total
        return Verdict(valid=True if enough else UNKNOWN, why=why, evidence=evidence)


def _writes(groups: Iterable[UncheckedWrites]) -> int:
    return sum(each.writes for each in groups)


def _named(groups: Sequence[UncheckedWrites]) -> str:
    """Return `XADD (399) and MOVE (1) on orders, because of MOVE`."""
    commands = Counter[str]()
    for each in groups:
        commands[each.command] += each.writes
    keys = [*dict.fromkeys(key for each in groups for key in each.keys)]
    reasons = [*dict.fromkeys(each.reason for each in groups)]
    names = listed([brief(key, MAX_NAME_CHARS) for key in keys], MAX_NAMED)
    where = f" on the key{'s' * (len(keys) > 1)} {names}" if keys else ""
    if commands.keys() >= set(reasons) and len(commands) == len(reasons):
        return f"{_counts(commands)}{where}, which the checker cannot model"
    return f"{_counts(commands)}{where}, because of {listed(reasons, MAX_NAMED)}"


def _counts(commands: Counter[str]) -> str:
    return listed([f"{name} ({count:,})" for name, count in commands.most_common()], MAX_NAMED)


def _not_checked(recorded: Recorded, coverage: WriteCoverage) -> Iterator[str]:
    """Yield what the application did that no check covers."""
    asked = _keyless_commands(recorded)
    if PUBSUB & asked.keys():
        yield "the delivery of pub/sub messages"
    skipped = sorted(coverage.unchecked_replies | {name for name in TELLING if asked[name]})
    if skipped:
        yield f"some replies to {listed([name.replace('|', ' ') for name in skipped])}"


def _by_command(lost: Iterable[Lost]) -> list[dict[str, Any]]:
    """Return the number of lost writes of each command, and all their keys."""
    writes: dict[str, dict[int, set[bytes]]] = {}
    for each in lost:
        of_command = writes.setdefault(command_name(each.write.pair), {})
        of_command.setdefault(each.write.call, set()).update(each.write.keys)
    return [
        {
            "command": name,
            "writes": len(keys),
            "keys": sorted(map(key_text, set().union(*keys.values()))),
        }
        for name, keys in sorted(writes.items())
    ]


def _replaced(promotions: Promotions, write: Pair, shown: Pair) -> str:
    """Return a clause that says who was the primary after a write and before its loss was seen."""
    node = (write.done or write.invoke).node or ""
    after = promotions.after(node, write.invoke.time, (shown.done or shown.invoke).time)
    return "" if after is None else promoted(node, after[1], after[0] / 1e9)


def _is_unheard(lost: Lost) -> bool:
    """Return whether the application never heard that the write was acknowledged."""
    done = lost.write.pair.done
    return done is not None and done.how == "unheard"


def _once(lost: list[Lost]) -> list[Lost]:
    """Return each lost write once: a transaction may be lost on several keys. By time."""
    found = {each.write.call: each for each in reversed(lost)}
    return [found[call] for call in sorted(found)]


def _unknown(judged: Judged) -> str | None:
    """Return why a history without a violation is not known to be right; None if it is."""
    if judged.found.undecided:
        first = min(min(keys) for keys in judged.found.undecided)
        why = (
            "more writes may be lost than were found"
            if judged.found.lost
            else "too many commands were in flight at once"
        )
        return (
            f"the search could not decide {counted(len(judged.found.undecided), 'group')} of "
            f"related keys, including the key {first.decode('utf-8', 'backslashreplace')}: {why}"
        )
    if not judged.observed:
        return (
            "no command read back data that the application had written, so there was nothing to "
            "check"
        )
    return None


def _left_out(recorded: Recorded) -> str:
    """Return the unchecked commands that name no keys although their replies depend on keys."""
    asked = _keyless_commands(recorded)
    return ", ".join(f"{name} ({asked[name]})" for name in TELLING if asked[name])


def _keyless_commands(recorded: Recorded) -> Counter[str]:
    """Return how often each command was sent that did not become an operation."""
    return sum((Counter(event.what.asked) for event in recorded.events.of(TrafficSeen)), Counter())
