"""Verdicts on the isolation of transactions.

The native core decides, and names a few transactions that contradict a level. These are a history
of their own, which `Judge` checks again and explains: so no history is called invalid by one
checker alone, and the work to explain does not grow with the history. But only the core knows reads
that may have seen any of several versions; see `rows`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any, Final, NamedTuple, TypeVar

from harness.checkers import witness
from harness.checkers.isolation.graph import DATA, KEYTIME, REALTIME, RW
from harness.checkers.isolation.judge import Judge, Judged, as_evidence, unexplained
from harness.checkers.isolation.levels import LEVELS, forbidden, implied
from harness.checkers.isolation.observed import Observed, Transaction, relate, transaction, with_nil
from harness.checkers.isolation.rows import Rows
from harness.checkers.verdict import UNKNOWN, Valid, Verdict
from harness.history.columns import freeze
from harness.history.operations import History, Pair
from harness.history.recorded import Recorded
from harness.models.initial import PerKey
from harness.native import _core

Part = TypeVar("Part")

# The parts of all tries together: so many, and so many times all. Where every part is needed, as in
# a long cycle, to try without each would be quadratic.
TRIED_MAX: Final = 200_000
ROUNDS_MAX: Final = 8


def fewest(parts: Sequence[Part], suffice: Callable[[Sequence[Part]], bool]) -> Sequence[Part]:
    """Return some of the parts that suffice, as all do. None of them is there in vain, unless some
    hundreds are needed."""
    size, left = len(parts), TRIED_MAX + ROUNDS_MAX * len(parts)
    while size := size // 2:
        for at in range(len(parts) - size, -1, -size):
            fewer = [*parts[:at], *parts[at + size :]]
            left -= len(fewer)
            if left < 0:
                return parts
            if fewer and suffice(fewer):
                parts = fewer
    return parts


NO_COMMIT: Final = "no transaction was committed"
WORK_MAX: Final = 200_000_000  # that a search for an order of versions may take: some seconds
BRIEF: Final = 2_000_000  # the same for levels that were not asked for
STRICT: Final = "strict-serializable"
FAIR: Final = 20_000_000  # the same where the order of time leaves few choices
# Reads that found nothing leave many orders open, but few of them keep that of time or of sessions.
GUIDES: Final = (STRICT, "strong-snapshot-isolation", "strong-session-serializable")
# What an execution with stale reads may show, see `_core.Transactions.nearly`.
STALE: Final = ("strong-snapshot-isolation", "strong-session-snapshot-isolation", "causal")
SEVERAL: Final = "not decided: reads of missing keys could have observed any of several deletes"
TOLD_MAX: Final = 10  # anomalies that are no cycles


class Contradiction(NamedTuple):
    """`transactions`: that contradict a level; none if it holds. `undecided`: why neither is
    known."""

    transactions: Sequence[int] = ()
    undecided: str = ""

    @property
    def valid(self) -> Valid:
        return UNKNOWN if self.undecided else not self.transactions


class Limits(NamedTuple):
    """`holds`: levels that hold, without those that they imply. `broken`: levels that do not,
    without those that imply them."""

    holds: Sequence[str]
    broken: Sequence[str] = ()

    def told(self, level: str) -> str:
        """Return a clause with the levels. `level`: the one that was judged."""
        if not self.holds:
            return "no isolation level is known to hold"
        strongest = f"the strongest level known to hold is {' and '.join(self.holds)}"
        if not self.broken or self.broken == [level]:
            return strongest
        return f"{strongest}, and the weakest violated level is {' and '.join(self.broken)}"


class Isolation:
    """The claim that transactions are isolated from each other at a level, one of LEVELS. `timed`:
    whether the order of events in the history is that of real time. `initial`,
    `grouped`: see `Levels`."""

    def __init__(
        self, level: str, *, timed: bool = True, initial: Hashable = None, grouped: bool = False
    ) -> None:
        if level not in LEVELS:
            raise ValueError(f"unknown isolation level {level!r}; available: {', '.join(LEVELS)}")
        self.level = level
        self.grouped = grouped
        self.timed = timed
        self.initial = initial

    def check(self, recorded: Recorded, /) -> Verdict:
        """Return the verdict. Raises ValueError for malformed steps or a value written twice."""
        levels = Levels(recorded.pairs, self.initial, grouped=self.grouped, timed=self.timed)
        return levels.verdict(self.level)


def check(history: History, level: str) -> Verdict:
    """Return the verdict on a history at one of LEVELS; raises ValueError as `Isolation` does."""
    return Isolation(level).check(Recorded(history))


class Levels:
    """Judges the levels of one history."""

    def __init__(
        self,
        all: Sequence[Pair] | Sequence[Transaction],
        initial: Hashable = None,
        *,
        grouped: bool = False,
        timed: bool = True,
        core: _core.Transactions | None = None,
    ) -> None:
        """`initial`: the first value of every register, or a `PerKey`. `grouped`: the values of
        pairs are [group, steps], and each group has keys of its own. `timed`: whether the order of
        events in the history is that of real time. `core`: the same transactions, if they are in
        the core already. Raises ValueError for malformed steps or a value written twice."""
        self._all = all
        self._initial, self._grouped, self._timed = initial, grouped, timed
        self._decoded: dict[int, Transaction] = {}
        if core is None and isinstance(initial, PerKey):
            core = self._core_of(self._beginning_with_nil())
        self._core = core or _core.Transactions(all, grouped, timed, initial, freeze)
        if self._core.malformed:
            self._relate({*self._core.malformed})
            self._relate({*range(len(all))})
            its = all[self._core.malformed[0]]
            at = its.invoke.index if isinstance(its, Pair) else its.began
            raise ValueError(f"operation {at} is not a valid list of transaction steps")
        self.transactions, self.committed, self.sessions, self.reads = self._core.counts()
        self._contradictions: dict[str, Contradiction] = {}
        self._work: dict[str, int] = {}  # that the search for each of these was allowed
        self._told: dict[str, Judged] = {}

    def verdict(self, level: str) -> Verdict:
        """Return the verdict on a level."""
        evidence: dict[str, Any] = {
            "level": level,
            "transactions": self.transactions,
            "sessions": self.sessions,
            "reads": self.reads,
        }
        if not self.committed:
            return Verdict(valid=UNKNOWN, why=NO_COMMIT, evidence=evidence)
        judged = self.named(level)
        valid, why = judged.valid, judged.why
        if judged.operations:
            found = witness.Witness(
                operations=sorted(judged.operations),
                sentence=why,
                edges=judged.cycle,
                diagnosis=judged.diagnosis,
            )
            evidence |= witness.as_evidence(found)
        if judged.reads:
            evidence["unexplained"] = judged.reads
        anomalies = {each["name"]: each for each in self.anomalies}
        if judged.name:
            anomalies = {judged.name: {"name": judged.name, **judged.anomaly}} | anomalies
        if anomalies:
            evidence["anomalies"] = list(anomalies.values())
        if valid is True:
            why = f"{self.transactions} transactions satisfy {level}"
        limits = self._known(level) if valid is True else self.limits({level: valid})
        evidence |= limits._asdict()
        if limits.holds != [level]:
            why += f"; {limits.told(level)}"
        return Verdict(valid=valid, why=why, evidence=evidence)

    def _known(self, level: str) -> Limits:
        """Return stronger levels that are known to hold, or one that does. Others were not asked
        for."""
        return Limits([each for each in self._executed if level in implied(each)] or [level])

    def limits(self, known: Mapping[str, Valid] = {}) -> Limits:
        """Return the levels that are found to hold, and those that are broken. `known`: the
        verdicts on some levels."""
        found: list[str] = []
        broken = [name for name, valid in known.items() if valid is False]
        for name, level in reversed(list(LEVELS.items())):
            weaker = implied(name)
            if level.timed and not self._timed:
                continue
            if any(name in implied(each) for each in found) or {*broken} & {*weaker}:
                continue
            valid = known.get(name) or self.holds(name, FAIR if name == STRICT else BRIEF)
            if valid is True:
                found.append(name)
            elif valid is False:
                broken.append(name)
        return Limits(found, [name for name in broken if {*broken} & {*implied(name)} == {name}])

    def holds(self, level: str, work: int = WORK_MAX) -> Valid:
        """Return whether a level holds. `work`: that a search may take."""
        return self._contradiction(level, work).valid

    def named(self, level: str) -> Judged:
        """Judge a level; the reason has its name, and that of what contradicts it."""
        judged = self.judge(level)
        if judged.valid is not False:
            return judged
        called = f" ({judged.called})" if judged.name else ""
        return judged._replace(why=f"not {level}{called}: {judged.why}")

    def judge(self, level: str) -> Judged:
        """Judge a level, and say what contradicts it."""
        found = self._contradiction(level)
        if found.valid is not False:
            return Judged(found.valid, found.undecided)
        if level not in self._told:
            few = self._few(level, [*found.transactions])
            items = LEVELS[level].items and self.holds("monotonic-atomic-view") is True
            judge = self._excerpt(few, items=items)
            judged = judge.judge(level)
            shown = [t.began for t in judge.observed.transactions[1:]]
            if judged.valid is not False and (missed := self._missed(level, few)):
                judged = missed
            elif judged.valid is True:
                why = (
                    f"not decided: two internal checkers disagree about operations {shown}; please "
                    "report this bug"
                )
                judged = Judged(UNKNOWN, why)
            elif not judged.name:
                judged = self._unexplained(level, judge.observed)
            self._told[level] = judged
        return self._told[level]

    @cached_property
    def anomalies(self) -> Sequence[Mapping[str, Any]]:
        """One anomaly of each kind that is no cycle: its name, and why."""
        shown = {t for its in self._core.anomalies().values() for t in its}
        if not shown:
            return []
        found = {a.name: a for a in reversed(self._excerpt(shown).observed.anomalies)}
        return [{"name": name, **as_evidence(a)} for name, a in found.items()][:TOLD_MAX]

    @cached_property
    def _executed(self) -> Sequence[str]:
        """The strongest levels that an execution shows, one transaction after the other."""
        is_whole, keeps_time, keeps_keys = self._core.serial()
        if self._core.anomalies() or not is_whole:
            return ()
        if keeps_time:
            return (STRICT,)
        return ("strong-session-serializable", "strong-partition-serializable")[: 1 + keeps_keys]

    @cached_property
    def _nearly(self) -> Sequence[str]:
        """Levels that an execution shows in which a few reads are stale, but for anomalies that
        are no cycles."""
        if self._executed:
            return ()
        return [level for level, holds in zip(STALE, self._core.nearly(), strict=True) if holds]

    @cached_property
    def _suspects(self) -> tuple[Sequence[int], _core.Transactions] | None:
        """A few transactions that an anomaly is among, also as a history of their own."""
        found = [] if self._executed else self._core.suspects()
        return (found, self._core.excerpt(found)) if found else None

    def _contradiction(self, level: str, work: int = WORK_MAX) -> Contradiction:
        known = self._contradictions.get(level)
        if known is None or (known.undecided and work > self._work[level]):
            self._contradictions[level] = self._search(level, work)
            self._work[level] = work
        return self._contradictions[level]

    def _search(self, level: str, work: int) -> Contradiction:
        """Look for what contradicts a level, or for a stronger one that holds: the search for that
        has the order of sessions or of time as a guide."""
        if any(level in implied(each) for each in self._executed):
            return Contradiction()
        is_cyclic = not forbidden(level) & self._core.anomalies().keys()  # if it is broken
        if is_cyclic and any(level in implied(each) for each in self._nearly):
            return Contradiction()
        if self._suspects and _is_broken(self._suspects[1], level):
            return Contradiction(self._fewest(level, self._suspects[0]))
        brief = min(work, BRIEF)
        if self._core.is_open and self._is_implied(level, brief):
            return Contradiction()
        if LEVELS[level].weak:  # what its axiom shows does not depend on `work`
            return _contradiction(self._core, level, work)
        guide, found = f"strong-session-{level}", Contradiction()
        for limit in sorted({brief, work}):
            if guide in LEVELS and self.holds(guide, limit) is True:
                return Contradiction()
            found = _contradiction(self._core, level, limit)
            if not found.undecided:
                return found
            if limit == brief and (in_time := self._mostly_in_time(level, min(work, FAIR))):
                return in_time
        return found

    def _is_implied(self, level: str, work: int) -> bool:
        """Return whether a level is known to hold because a stronger one does that is decided
        sooner."""
        return any(
            self.holds(each, FAIR if each == STRICT else work) is True
            for each in GUIDES
            if each != level
            and level in implied(each)
            and (self._timed or not LEVELS[each].timed)
            # With snapshots, who deletes nothing writes nothing; the axioms know no such deletes.
            and not (LEVELS[each].snapshots and LEVELS[level].weak)
        )

    def _mostly_in_time(self, level: str, work: int) -> Contradiction | None:
        """Decide a level by an execution that keeps real time, but for the transactions that
        contradict this; or by what contradicts the level even so. None: it is not decided."""
        its = LEVELS[level]
        if not self._timed or level == STRICT:
            return None
        if its.timed:
            return Contradiction() if self.holds(STRICT, work) is True else None
        exists, found = self._core.mostly_in_time(its.kinds | REALTIME, its.snapshots, work)
        if exists is None and level in implied("serializable"):  # each key may have a clock
            exists, _ = self._core.mostly_in_time(DATA | KEYTIME, False, min(work, BRIEF))
        if exists:
            return Contradiction()
        is_broken = found and _is_broken(self._core.excerpt(found), level)
        return Contradiction(found) if is_broken else None

    def _unexplained(self, level: str, observed: Observed) -> Judged:
        """Return which reads no order explains together, while one explains all but any of them."""
        its = [replace(t, recorded=()) for t in observed.transactions[1:]]
        known = self._core_of(its).anomalies().keys()

        def only(places: Sequence[tuple[int, int]]) -> list[Transaction]:
            steps: list[list[Any]] = [[] for _ in its]
            for i, j in sorted(places):
                steps[i].append(its[i].steps[j])
            return [replace(t, steps=tuple(own)) for t, own in zip(its, steps, strict=True)]

        def contradict(places: Sequence[tuple[int, int]]) -> bool:
            core = self._core_of(only(places))
            return core.anomalies().keys() <= known and _is_broken(core, level)

        # The last ones are left out first: a write can't be while it is read.
        places = [(i, j) for i, t in enumerate(its) for j in range(len(t.steps))]
        places.sort(key=lambda place: its[place[0]].steps[place[1]][0] == "r")
        return unexplained(observed, only(fewest(places, contradict)))

    def _missed(self, level: str, wanted: Sequence[int]) -> Judged | None:
        """Return what no order explains of what these did not find; see `rows`."""

        def contradicts(its: Sequence[Transaction]) -> bool:
            core = self._core_of(its)
            return not core.malformed and _is_broken(core, level)

        return self._rows({*wanted}, self._core.sources([*wanted])).unexplained(contradicts)

    def _beginning_with_nil(self) -> list[Transaction]:
        """Return the transactions with nil in place of each key's initial value, because the core
        supports only one initial value for all keys."""
        found = self._rows(range(len(self._all)), ()).transactions
        lists = {key for t in found for what, key, _ in t.steps if what == "append"}
        return [replace(t, recorded=()) for t in with_nil(found, self._initial, lists)]

    def _core_of(self, transactions: Sequence[Transaction]) -> _core.Transactions:
        return _core.Transactions(transactions, False, self._timed, None, freeze)

    def _few(self, level: str, found: list[int]) -> Sequence[int]:
        """Return a few transactions that contradict a level, and those that show the order of their
        lists. `found`: some that contradict it."""
        if len(found) > 2:
            its = LEVELS[level]
            pair = self._core.pair(its.kinds | RW, its.snapshots or its.weak)
            shown = self._core.with_readers(pair)
            if pair and _is_broken(self._core.excerpt(shown), level):
                return shown
            return self._fewest(level, self._core.with_readers(found))
        return self._core.with_readers(found)

    def _fewest(self, level: str, wanted: Sequence[int]) -> Sequence[int]:
        """Return some of these transactions that contradict a level, too, none of them in vain."""
        return fewest(wanted, lambda fewer: _is_broken(self._core.excerpt([*fewer]), level))

    def _excerpt(self, wanted: Collection[int], *, items: bool = False) -> Judge:
        """Return the judge of some transactions, with the writes of those that they read from.
        `items`: without what selects did not find."""
        return Judge(self._relate({*wanted}, self._core.sources([*wanted]), items), self._timed)

    def _relate(
        self, wanted: Collection[int], sources: Collection[int] = (), items: bool = False
    ) -> Observed:
        """Return what some transactions observed. `sources`: others, of which only the writes
        count. Raises ValueError as `Levels` does."""
        all = self._rows(wanted, sources).definite(items=items)
        done = [t for t in all if not t.aborted]
        return relate(done, [t for t in all if t.aborted], self._initial)

    def _rows(self, wanted: Collection[int], sources: Collection[int]) -> Rows:
        found: list[Transaction] = []
        for i in sorted({*wanted, *sources}):
            its = self._decoded.get(i) or self._all[i]
            if isinstance(its, Pair):
                its = self._decoded[i] = transaction(its, grouped=self._grouped)
            elif its.recorded:
                its = replace(its, steps=its.recorded, recorded=())
            if i not in wanted:
                writes = tuple(step for step in its.steps if step[0] not in ("r", "select"))
                its = replace(its, steps=writes, recorded=its.steps)
            found.append(its)
        return Rows(found, self._initial)


def _is_broken(core: _core.Transactions, level: str) -> bool:
    """Return whether a brief search finds what contradicts a level."""
    return bool(_contradiction(core, level, BRIEF).transactions)


def _contradiction(core: _core.Transactions, level: str, work: int) -> Contradiction:
    """Return transactions that contradict a level."""
    if LEVELS[level].items and (items := core.items()) is not None:
        found = _contradiction(core, "monotonic-atomic-view", work)
        return _contradiction(items, level, work) if found.valid is True else found
    not_allowed = forbidden(level)
    for name, transactions in core.anomalies().items():
        if name in not_allowed:
            return Contradiction(transactions)
    its = LEVELS[level]
    if its.weak:
        its_own = core.contradiction(level)
        return Contradiction(undecided=SEVERAL) if its_own is None else Contradiction(its_own)
    if not its.kinds & RW:
        return Contradiction(core.cycle(its.kinds, False))
    exists, transactions, pairs = core.execution(its.kinds, its.snapshots, work)
    if exists is None:
        return Contradiction(undecided="not decided: the search reached its limit with the order "
        f"of {pairs} pairs of transactions unresolved")  # fmt: skip
    if not transactions and its.kinds & KEYTIME and core.is_open:
        # Who found nothing has no place in the order of a key, but in that of all.
        strict = _contradiction(core, STRICT, work)
        return strict if strict.valid is True else Contradiction(undecided=SEVERAL)
    return Contradiction(transactions)
