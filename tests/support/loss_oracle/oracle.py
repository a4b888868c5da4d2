"""Follows a run's data back from a read, to find the event that lost a write.

A *term* is a period in which one process is a primary. Its parent is the term whose data that node
had last. The *surviving line* leads from the first primary to the term that served the read.
Each shard has its own line, and a migration copies a write from one line to another.
Times are in ns since the history began.
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from harness.history.operations import Pair
from harness.judging.checked_run import CheckedRun
from tests.support.loss_oracle.copies import Copies
from tests.support.loss_oracle.sampling import Sample, Samples
from tests.support.loss_oracle.writes import Write, writes_of


@dataclass(eq=False)
class Term:
    """A period as a primary, which began between `earliest` and `latest`.

    Attributes:
        started: When the node's process was started.
        overwritten: When the node had replaced this term's data with that of another term.
        contents: The time and the keys of each sample; empty if the term ended before the first.
        is_used: Whether a client or a replica has used the term.
    """

    kind: Literal["start", "promotion", "restart"]
    node: str
    parent: Term | None
    started: int
    earliest: int
    latest: int
    contents: list[tuple[int, dict[str, list[int]]]] = field(default_factory=list)
    until: float = math.inf
    overwritten: float = math.inf
    is_used: bool = False

    def __repr__(self) -> str:
        return f"{self.kind} of {self.node} at {self.earliest / 1e9:.3f} s"

    @property
    def line(self) -> list[Term]:
        """The term's ancestors, oldest first, and the term itself."""
        return [*(self.parent.line if self.parent else ()), self]

    def overlaps(self, pair: Pair) -> bool:
        is_during = self.earliest <= pair.outcome.time and pair.invoke.time <= self.until
        return pair.outcome.node == self.node and is_during


class Truth(NamedTuple):
    """The term whose beginning lost a write.

    Attributes:
        also_sufficient: Other terms that began without the write while its last copy existed, and
            would have lost it without `cause`.
    """

    cause: Term
    also_sufficient: list[Term]


class Oracle:
    def __init__(self, checked: CheckedRun) -> None:
        samples = self._samples = Samples.read(checked.run)
        self._workload = checked.record.spec.workload
        self._succeeded = [each for each in checked.recorded.primary_pairs if each.type == "ok"]
        self.terms: list[Term] = []
        self._last_sample: dict[str, Sample] = {}
        self._data_of: dict[str, Term] = {}  # the term whose data each node has
        for sample in samples.states:
            self._follow(sample)
        self.writes = list(writes_of(checked))
        self._executed = [(e, term) for e in self.writes if (term := self._term_of(e.pair))]

    def _follow(self, sample: Sample) -> None:
        node, origin = sample.node, self._samples.origin
        before, self._last_sample[node] = self._last_sample.get(node), sample
        is_new_process = before is None or before.started != sample.started
        was_primary = before is not None and before.is_primary
        if was_primary and (is_new_process or not sample.is_primary):
            exits = (at for name, at in self._samples.exits if name == node and at > before.started)
            until = next(exits) if is_new_process else sample.answered
            self._end_term(node, until - origin)
        own = self._data_of.get(node)
        if sample.is_primary and (is_new_process or not was_primary):
            times = [each - origin for each in (sample.started, sample.asked, sample.answered)]
            kind = "start" if times[-1] < 0 else "restart" if is_new_process else "promotion"
            self._data_of[node] = Term(kind, node, own, *times)
            self.terms.append(self._data_of[node])
        # A replica behind a partition still reports its old link, so only a new link copies data.
        elif sample.source and (is_new_process or before.source != sample.source):
            source = self._data_of[node] = self._data_of[sample.source]
            source.is_used = True
            if own and own.node == node and own is not source:
                own.overwritten = min(own.overwritten, sample.answered - origin)
        if sample.is_primary and sample.keys is not None:
            self._data_of[node].contents.append((sample.answered - origin, sample.keys))

    def _end_term(self, node: str, until: int) -> None:
        term = self._data_of[node]
        term.until = until
        term.is_used |= any(map(term.overlaps, self._succeeded))
        was_replica = term.parent is not None and (
            term.parent.node != node or term.parent.overwritten < math.inf
        )
        if term.kind == "restart" and was_replica and not term.is_used:
            # A replica that started without knowing its primary has not begun a history.
            self.terms.remove(term)
            self._data_of[node] = term.parent

    def _term_of(self, pair: Pair) -> Term | None:
        """Return the term that executed an operation."""
        return next((each for each in self.terms if each.overlaps(pair)), None)

    def truth(self, write: Write, read: Pair) -> Truth | None:
        """Return why a read lacks a write.

        Returns None if the read reflects the write, or if no sample shows an event that lost it.
        """
        reader, until = self._term_of(read), read.outcome.time
        copies = Copies(write, self._workload, self._executed, self.terms, until)
        if reader is None or reader in copies.kept:
            return None
        begun = [each for each in self.terms if each.earliest <= until]
        # A shard is named by its first term. The write was lost in the last shard that had it.
        latest_first = sorted(copies.had, key=copies.had.__getitem__, reverse=True)
        for shard in dict.fromkeys(each.line[0] for each in latest_first):
            terms = [each for each in begun if each.line[0] is shard]
            final = reader if reader in terms else max(terms, key=lambda e: (e.until, e.earliest))
            if truth := self._truth_in_shard(write, copies, terms, final):
                return truth
        return None

    def _truth_in_shard(
        self, write: Write, copies: Copies, terms: list[Term], final: Term
    ) -> Truth | None:
        holders = [each for each in terms if each in copies.had]
        last_copy_until = max((each.overwritten for each in holders), default=0)
        surviving = [each for each in final.line if each in holders]
        abandoned = [e for e in holders if e not in final.line and e in copies.kept]
        if surviving and surviving[-1] in copies.kept:
            origin = surviving[-1]
            cause = _first(final.line[final.line.index(origin) + 1 :])
        elif abandoned:
            origin = abandoned[0]
            cause = self._what_abandoned(origin, final.line, last_copy_until)
        else:
            return None
        if cause is None or not cause.contents:
            return None
        lacking = [
            each
            for each in terms
            if each not in holders and each not in origin.line
            if each.earliest < last_copy_until and each.until > write.pair.invoke.time
        ]
        return Truth(cause, self._also_sufficient(cause, holders, lacking, final.line))

    @staticmethod
    def _what_abandoned(origin: Term, line: list[Term], last_copy_until: float) -> Term | None:
        """Return the term that lost the writes of a branch outside the surviving line."""
        branch = next(each for each in origin.line if each not in line)
        successors = line[line.index(branch.parent) + 1 :]
        if branch.kind == "restart" and successors:  # a replaced primary returned as a primary
            return successors[0]
        displacing = (t for t in successors if branch.earliest < t.earliest < last_copy_until)
        # Without a later event, the branch's own promotion created a primary that nobody followed.
        return _first(displacing) or branch

    @staticmethod
    def _also_sufficient(
        cause: Term, holders: list[Term], lacking: list[Term], line: list[Term]
    ) -> list[Term]:
        last = max(holders, key=lambda each: each.earliest)
        # An earlier successor without the write would have lost it, had it not been abandoned.
        found = [t for t in lacking if t.parent in holders and t.earliest < cause.earliest]
        if last not in line:
            # The line had left the branch at its fork, and its next term displaced the branch.
            on_line = [each for each in line if each not in last.line]
            found += [each for each in on_line[:1] if each.earliest < last.overwritten]
            found += [t for t in on_line if last.earliest < t.earliest < last.overwritten][:1]
        return [each for each in dict.fromkeys(found) if each is not cause]


def _first(terms: Iterable[Term]) -> Term | None:
    return next(iter(terms), None)
