"""Confirms and explains a violation that depends on which write of a repeated value a read saw.

The proof is a case distinction over the possible writers of a read. Each case is a history with
unique values, in which `ExcerptChecker` finds an anomaly, so the proof does not rely on the native
search over the writers. A case without an anomaly is divided again, by the writers of another read.

For example, A and B both write x=1 and y=1, and R reads x=1 but the initial y. R has seen only a
part of A if it read x from A, and only a part of B otherwise.
"""

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple

from harness.checkers.isolation.ambiguous_reads import AmbiguousRead, SeparatedReads, Writer
from harness.checkers.isolation.analysis import Transaction, key_text, value_or_nothing
from harness.checkers.isolation.minimizing import minimize
from harness.checkers.isolation.outcome import LevelResult
from harness.wording.names import client_name

# The limit on the size of all histories that one proof tries, in transactions.
MAX_TRIED_TRANSACTIONS: Final = 400_000
MAX_CASES: Final = 200  # the limit on the cases of a proof, each of which is explained in Python
MAX_WORDED: Final = 4  # the cases, reads or events that a sentence lists before it counts the rest
MAX_NESTED: Final = 3  # a sentence has all cases of a proof that refutes at most this many reads

Choices = Mapping[AmbiguousRead, Writer]


class Refutation(NamedTuple):
    """The proof that none of the possible writers of a read fits.

    Attributes:
        cases: For each writer, the resulting anomaly, or the refutation of a further read.
    """

    read: AmbiguousRead
    cases: Sequence[tuple[Writer, LevelResult | Refutation]]

    def nested(self) -> Iterator[Refutation]:
        """Yield this refutation and all that it depends on."""
        yield self
        for _, outcome in self.cases:
            if isinstance(outcome, Refutation):
                yield from outcome.nested()


class _NoProof(Exception):
    """The cases are too many, or one of them is not confirmed to be a violation."""


class WriterCases:
    """Refutes every choice of writers for the ambiguous reads of an excerpt."""

    def __init__(
        self,
        transactions: Sequence[Transaction],
        initial: Any,
        violates: Callable[[Sequence[Transaction]], bool],
        explain: Callable[[Sequence[Transaction]], LevelResult],
    ) -> None:
        """Prepare the cases.

        Args:
            transactions: The excerpt. It must contain all possible writers of its reads.
            violates: Decides quickly whether transactions violate the level. It guides the proof.
            explain: Checks transactions without ambiguous reads, and names their anomaly.
        """
        self._transactions = transactions
        self._reads = SeparatedReads(transactions, initial)
        self._violates, self._explain = violates, explain
        self._work_left, self._cases_left = MAX_TRIED_TRANSACTIONS, MAX_CASES

    def explain(self) -> LevelResult | None:
        """Return the confirmed violation, or None if no proof was found within the limits."""
        try:
            proof = self._refute({})
        except _NoProof:
            return None
        return _as_result(proof, self._transactions)

    def _refute(self, chosen: Choices) -> Refutation:
        """Refute the choices, by the read that leaves the fewest writers without an anomaly."""
        best: tuple[AmbiguousRead, list[Writer]] | None = None
        for read in sorted(self._reads.ambiguous, key=lambda read: len(read.writers)):
            if read in chosen:
                continue
            fitting: list[Writer] = []
            for writer in read.writers:
                if not self._is_violation({**chosen, read: writer}):
                    fitting.append(writer)
                    if best is not None and len(fitting) >= len(best[1]):
                        break
            else:
                best = read, fitting
                if not fitting:
                    break
        if best is None:
            raise _NoProof
        read, fitting = best
        return Refutation(
            read,
            [
                (each, (self._refute if each in fitting else self._confirm)({**chosen, read: each}))
                for each in read.writers
            ],
        )

    def _is_violation(self, chosen: Choices) -> bool:
        self._work_left -= len(self._transactions)
        if self._work_left < 0:
            raise _NoProof
        return self._violates(self._reads.with_writers(chosen))

    def _confirm(self, chosen: Choices) -> LevelResult:
        self._cases_left -= 1
        if self._cases_left < 0:
            raise _NoProof
        result = self._explain(self._reads.with_writers(chosen))
        if result.valid is not False:
            raise _NoProof
        return result


def with_needed_reads(
    transactions: Sequence[Transaction], violates: Callable[[Sequence[Transaction]], bool]
) -> list[Transaction]:
    """Return violating transactions with only the reads that the violation needs.

    Every possible writer of a remaining read stays. Writes to the keys that are no longer read are
    dropped if the violation does not need them, which keeps each attempt small.
    """
    reads = [
        (i, j)
        for i, t in enumerate(transactions)
        for j, step in enumerate(t.steps)
        if step[0] == "r" and t.known
    ]
    writes: dict[Hashable, list[tuple[int, int]]] = {}
    always = []
    for i, t in enumerate(transactions):
        for j, (kind, key, _) in enumerate(t.steps):
            if kind == "select":
                always.append((i, j))
            elif kind != "r":
                writes.setdefault(key, []).append((i, j))
    every_write = [at for same_key in writes.values() for at in same_key]
    built: dict[tuple[int, ...], Transaction] = {}

    def reduced(kept: Sequence[tuple[int, int]], *, all_writes: bool) -> list[Transaction]:
        keys = {transactions[i].steps[j][1] for i, j in kept}
        needed = every_write if all_writes else [at for key in keys for at in writes.get(key, ())]
        steps: dict[int, list[int]] = {}
        for i, j in sorted([*kept, *always, *needed]):
            steps.setdefault(i, []).append(j)
        for i, own in steps.items():
            if (i, *own) not in built:
                t = transactions[i]
                built[i, *own] = replace(t, steps=tuple(t.steps[j] for j in own), recorded=())
        return [built[i, *own] for i, own in steps.items()]

    all_writes = bool(always) or not violates(reduced(reads, all_writes=False))
    kept = minimize(reads, lambda fewer: violates(reduced(fewer, all_writes=all_writes)))
    return reduced(kept, all_writes=all_writes)


# --- wording


def _as_result(proof: Refutation, transactions: Sequence[Transaction]) -> LevelResult:
    """Return the explanation and the evidence of a proof."""
    by_event = {t.began: t for t in transactions}
    reads = dict.fromkeys(each.read for each in proof.nested())
    anomalies = [
        outcome
        for each in proof.nested()
        for _, outcome in each.cases
        if isinstance(outcome, LevelResult)
    ]
    shown = {event for anomaly in anomalies for event in anomaly.operations}
    shown |= {event for read in reads for event in (read.reader, *_writer_events(read))}
    reader = by_event[proof.read.reader]
    why = (
        f"{reader.who} read {_read_text(proof.read)}, but none of its {len(proof.cases)} possible "
        f"writers fits: {_cases_text(proof, is_small=len([*proof.nested()]) <= MAX_NESTED)}"
    )
    return LevelResult(False, why, operations=sorted(shown), reads=[_as_evidence(proof)])


def _cases_text(proof: Refutation, *, is_small: bool) -> str:
    """Say why each writer does not fit. Writers that fail for the same reason share a clause.

    Args:
        is_small: Whether there is room for the cases of further reads.
    """
    by_reason: dict[str, list[Writer]] = {}
    for writer, outcome in proof.cases:
        if isinstance(outcome, LevelResult):
            reason = _reason(proof.read, writer, outcome)
        else:
            other = outcome.read
            reason = (
                f"the read of {_read_text(other)} by {client_name(other.process)} (event "
                f"{other.reader}) fits none of its writers"
            )
            if is_small:
                reason += f" ({_cases_text(outcome, is_small=True)})"
            else:
                reason += f", {_writers_text(other.writers, 'and')}"
        by_reason.setdefault(reason, []).append(writer)
    clauses = [f"if it saw {_writers_text(same, 'or')}, {why}" for why, same in by_reason.items()]
    if others := [writer for same in [*by_reason.values()][MAX_WORDED:] for writer in same]:
        clauses[MAX_WORDED:] = [f"{_writers_text(others, 'and')} cannot be the writer either"]
    return "; ".join(clauses)


def _as_evidence(proof: Refutation) -> dict[str, Any]:
    read = proof.read
    return {
        "operation": read.reader,
        "key": read.key,
        "value": read.value,
        "writers": [
            {"operation": writer.event}
            | (
                {"unexplained": _as_evidence(outcome)}
                if isinstance(outcome, Refutation)
                else {"anomaly": outcome.name, "why": outcome.why, "keys": outcome.cited_keys}
            )
            for writer, outcome in proof.cases
        ],
    }


def _reason(read: AmbiguousRead, writer: Writer, outcome: LevelResult) -> str:
    """Return a clause that says why a read cannot have seen a writer."""
    seen = None if writer.event is None else read.value  # edges have None for the initial value
    for i, edge in enumerate(outcome.cycle):
        before, after = edge.operations
        back = outcome.cycle[i - 1]
        if edge.key != read.key:
            continue
        if edge.kind == "wr" and (before, after) == (writer.event, read.reader):
            if len(outcome.cycle) == 2 and back.kind == "rw" and not back.because:
                return f"it missed the same transaction's write to {key_text(back.key)}"
            if all(each.kind in ("wr", "process", "realtime") for each in outcome.cycle):
                return "it read a write that came later"
        elif edge.kind == "rw" and before == read.reader and edge.value == seen:
            return f"it missed the later write of event {after}, which must precede the read"
    others = [str(each) for each in outcome.operations if each not in (read.reader, writer.event)]
    anomaly = f"there is the anomaly {outcome.display_name}" if outcome.name else "no order fits"
    return f"{anomaly} with {_events_text(others, 'and')}" if others else anomaly


def _read_text(read: AmbiguousRead) -> str:
    return f"{value_or_nothing(read.value)} from {key_text(read.key)}"


def _writer_events(read: AmbiguousRead) -> list[int]:
    return [writer.event for writer in read.writers if writer.event is not None]


def _writers_text(writers: Sequence[Writer], conjunction: str) -> str:
    events = [str(writer.event) for writer in writers if writer.event is not None]
    parts = ["the initial state"] * (len(events) < len(writers))
    parts += [_events_text(events, conjunction)] if events else []
    return f" {conjunction} ".join(parts)


def _events_text(events: Sequence[str], conjunction: str) -> str:
    if len(events) == 1:
        return f"event {events[0]}"
    if len(events) > MAX_WORDED + 1:
        events = [*events[:MAX_WORDED], f"{len(events) - MAX_WORDED} more"]
    return f"events {', '.join(events[:-1])} {conjunction} {events[-1]}"
