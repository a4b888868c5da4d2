"""Violations in words: a sentence each, and a table of what belongs to it."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from itertools import pairwise
from typing import Any, Final

import msgspec

from harness.checkers.claims.promotions import Promotions
from harness.checkers.verdict import Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import did

TOLD_MAX = 20  # violations that are told; of more, only their number
FAULTS_MAX = 6  # in the table of one violation
WHAT_MAX = 300  # characters about one of them
OUTCOMES = {"ok": "answered", "fail": "failed", "info": "outcome unknown"}


# Of kinds, which are told of several: how they begin, and how they would of one.
_NOUNS: Final = {noun: noun[:-1] for noun in (
    "acknowledgements", "balances", "elements", "increments", "invariants", "keys", "locks",
    "messages", "operations", "periods", "pops", "reads", "subscriptions", "sums", "tokens",
    "transactions", "transfers", "values", "writes",
)} | {"copies": "copy", "processes": "process", "pushes": "push", "replies": "reply"}  # fmt: skip
_VERBS: Final = {
    "are": "is", "were": "was", "have": "has", "do": "does", "contradict": "contradicts",
    "differ": "differs", "disagree": "disagrees", "lack": "lacks", "show": "shows",
}  # fmt: skip
_PRONOUNS: Final = {
    "them": "it", "their": "its", "they were": "it was", "they": "it", "those": "the one",
    "members": "a member", "that were read": "that was read", "that were never": "that was never",
}  # fmt: skip
_BETWEEN: Final = "of .*?|meant for the primary|still|that were read|without an answer"
_KIND: Final = re.compile(
    rf"((?:new |acknowledged |failed )?)({'|'.join(_NOUNS)})((?: (?:{_BETWEEN}))?) (\w+)(.*)"
)


class Row(msgspec.Struct, kw_only=True):
    """A line in the table of a violation. `begin_s`, `end_s`: seconds since the clients began;
    `end_s` is None if it did not end. `who`: a process, the node that replied, or both; or the name
    of a fault. `index`: of the invocation in the history, if it is an operation; `fault`: the
    number of a fault."""

    begin_s: float
    end_s: float | None
    who: str
    what: str
    outcome: str = ""
    index: int | None = None
    fault: int | None = None


class Finding(msgspec.Struct, kw_only=True):
    """One violation. `kind`: what all violations of its kind have in common."""

    kind: str
    sentence: str
    rows: list[Row]


def seconds(nanos: int) -> str:
    """Return a time of the history in words: `1.204 s`."""
    return f"{nanos / 1e9:.3f} s"


def process_of(pair: Pair) -> str:
    return f"process {pair.invoke.process}"


def ended(pair: Pair) -> str:
    """Return when an operation completed, in words."""
    return "never" if pair.done is None else seconds(pair.done.time)


def answered_by(pair: Pair) -> str:
    """Return ` by n1`, the node that replied; empty if it is not known."""
    node = pair.done.node if pair.done is not None else pair.invoke.node
    return f" by {node}" if node else ""


def at_node(pair: Pair) -> str:
    """Return ` at n1`, the node that replied; empty if it is not known."""
    node = pair.done.node if pair.done is not None else pair.invoke.node
    return f" at {node}" if node else ""


def counted(count: int, kind: str) -> str:
    """Return how many violations of a kind there are. Kinds are told of several, also in baselines:
    `acknowledged writes are lost`."""
    if kind.startswith("the "):
        return f"in {count} case{'s' * (count != 1)} {kind}"
    return f"{count} {(singular(kind) if count == 1 else None) or kind}"


def singular(kind: str) -> str | None:
    """Return a kind as it is told of one violation; None if it does not begin as ours do."""
    told = _KIND.fullmatch(kind)
    if told is None:
        return None
    which, noun, of, verb, rest = told.groups()
    one = f"{which}{_NOUNS[noun]}{of} {_VERBS.get(verb, verb)}{rest}"
    for many, single in _PRONOUNS.items():
        one = re.sub(rf"\b{many}\b", single, one)
    return one


class Findings:
    """The violations of one claim, by kind, in the order in which they were found."""

    def __init__(self, recorded: Recorded, without: Collection[str] = ()) -> None:
        """`without`: kinds that are not noted."""
        self._without = without
        self._surroundings = Surroundings(recorded)
        self.counts: Counter[str] = Counter()
        self.told: list[Finding] = []
        self._lost: set[int] = set()  # acknowledged writes, by their invocations
        self._others: dict[str, list[int]] = {}  # by kind, an operation of each that is not told

    def __bool__(self) -> bool:
        return self.counts.total() > 0

    def add(
        self,
        kind: str,
        sentence: str,
        involved: Iterable[tuple[Pair, str]],
        lost: Iterable[Pair] = (),
        more: Iterable[Row] = (),
    ) -> None:
        """Add a violation. `involved`: its operations, each with what it did; `lost`: acknowledged
        writes that are gone; `more`: rows of what happened within an operation."""
        if kind in self._without:
            return
        self.counts[kind] += 1
        gone = [p.invoke.index for p in lost]
        self._lost.update(gone)
        # Of every kind some are told, so that a frequent one does not hide a rare one.
        if len(self.told) >= TOLD_MAX and self.counts[kind] > 1:
            shows = gone or [pair.invoke.index for pair, _ in involved]
            self._others.setdefault(kind, []).extend(shows[-1:])
            return
        rows = sorted(
            [*self._surroundings.rows(list(involved)), *more], key=lambda row: row.begin_s
        )
        self.told.append(Finding(kind=kind, sentence=sentence, rows=rows))

    def verdict(self, evidence: dict[str, Any], context: str = "") -> Verdict:
        """Return the verdict of an invalid claim. `context`: a clause that begins its reason."""
        kinds = "; ".join(counted(n, kind) for kind, n in self.counts.items() if n)
        why = f"{context}{kinds}: {self.told[0].sentence}"
        return Verdict(valid=False, why=why, evidence={**evidence, **self.evidence()})

    def evidence(self) -> dict[str, Any]:
        """Return what was found. `lost_writes`: all of them, by the positions of their invocations
        in the history, each as the difference to the one before. `others`: so by kind, the
        operation that shows each violation which is not among the findings."""
        found: dict[str, Any] = {
            "violations": dict(self.counts),
            "findings": [msgspec.to_builtins(finding) for finding in self.told],
        }
        if self._lost:
            found["lost_writes"] = _differences(self._lost)
        if self._others:
            found["others"] = {kind: _differences(its) for kind, its in self._others.items()}
        return found


def _differences(positions: Iterable[int]) -> list[int]:
    return [b - a for a, b in pairwise([0, *sorted(positions)])]


class Surroundings:
    """Tells operations with what belongs to them: the faults that stood, and who was primary."""

    def __init__(self, recorded: Recorded) -> None:
        self._recorded = recorded
        self._promotions = Promotions(recorded)

    def rows(self, pairs: Sequence[tuple[Pair, str]]) -> list[Row]:
        """Return a row for each operation, given with what it did, and for each fault, by time."""
        rows = [self._row(pair, what) for pair, what in pairs]
        if pairs:
            begin = min(pair.invoke.time for pair, _ in pairs)
            end = max((p.done or p.invoke).time for p, _ in pairs)
            rows += self._faults(begin, end)
        return sorted(rows, key=lambda row: row.begin_s)

    def _row(self, pair: Pair, what: str) -> Row:
        invoke, done = pair.invoke, pair.done
        who = [process_of(pair)]
        node = done.node if done is not None and done.node else invoke.node
        if node:
            role = f" ({done.role})" if done is not None and done.role else ""
            who.append(f"{node}{role}")
        outcome = OUTCOMES[pair.type]
        if pair.type != "ok" and done is not None and done.error:
            outcome += f": {done.error}"
        if invoke.node is None:
            instead = None if node is None else self._promotions.instead(node, invoke.time)
            if instead is not None:
                outcome += f"; the primary was {instead[1]}"
        return Row(
            begin_s=invoke.time / 1e9,
            end_s=None if done is None else done.time / 1e9,
            who=" at ".join(who),
            what=what,
            outcome=outcome,
            index=invoke.index,
        )

    def _faults(self, begin: int, end: int) -> list[Row]:
        """Return the faults that stood between two times, the first and the last ones if there are
        many."""
        rows = []
        for began, healed in self._recorded.events.faults():
            until = None if healed is None else healed.ended or healed.time
            if not began.happened or began.time > end or (until is not None and until < begin):
                continue
            rows.append(
                Row(
                    begin_s=began.time / 1e9,
                    end_s=None if until is None else until / 1e9,
                    who=began.what.fault,
                    what=str(did(began.what.fault, began.what.did))[:WHAT_MAX],
                    fault=began.what.number,
                )
            )
        # The first one may be the cause, and the last one what showed it.
        half = FAULTS_MAX // 2
        return rows if len(rows) <= FAULTS_MAX else [*rows[:half], *rows[-half:]]
