"""The lost writes of an application as a short table: which node had them, which keys they changed,
and what happened to the database then.

An application loses them by the thousand, and who reads of it wants to know which orders are gone.
So writes that one node acknowledged in one term as the primary are a line, and keys whose names
only differ in a number or the like are told together.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Final

import msgspec

from harness.application.checking.formatting import told
from harness.checkers.claims.promotions import Promotions, promoted
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted

ALIKE_MAX: Final = 8  # kinds of keys that are told of each term
NAMED: Final = 4  # of these in a sentence
KEYS_MAX: Final = 1000  # keys that are told of each kind
_VARIES: Final = re.compile(r"[^\s:/|.,{}\-_]*\d[^\s:/|.,{}\-_]*")
_AGAIN: Final = re.compile(r"\*([-_.]\*)+")  # such as a UUID


class Alike(msgspec.Struct, kw_only=True):
    """Keys whose names are alike, and whose writes are lost. `name`: with * for what differs;
    `count`: how many; `keys`: the first of them; `writes`: how many; `first`: one of these."""

    name: str
    count: int = 0
    keys: list[str] = []
    writes: int = 0
    first: str


class Term(msgspec.Struct, kw_only=True):
    """The lost writes that a node acknowledged in one term as the primary, between two times.
    `next`: which node became the primary then, and when; it may be the same one, if it had ended.
    `faults`: those that stood meanwhile, each with its number and its beginning; `others`: how many
    keys are not told."""

    node: str
    from_s: float
    until_s: float
    writes: int
    next: tuple[str, float] | None
    faults: list[tuple[str, int, float]]
    alike: list[Alike]
    others: int = 0

    @property
    def acknowledged(self) -> str:
        begin, end = f"{self.from_s:.3f} s", f"{self.until_s:.3f} s"
        when = f"at {end}" if begin == end else f"from {begin} to {end}"
        return f"acknowledged by {self.node} {when}"

    @property
    def then(self) -> str:
        """A clause, which says who was the next primary; empty if none is known."""
        return "" if self.next is None else promoted(self.node, *self.next)

    def __str__(self) -> str:
        named, left = self.alike[:NAMED], self.others + sum(k.count for k in self.alike[NAMED:])
        keys = [f"{k.count:,} keys like {k.name}" if k.count > 1 else k.keys[0] for k in named]
        keys += [counted(left, "other key")] if left else []
        faults = " and ".join(dict.fromkeys(name for name, *_ in self.faults))
        during = f", during {faults}" if faults else ""
        return f"{', '.join(keys)}: {self.acknowledged}{during}{self.then}"


def alike(key: str) -> str:
    """Return the name of a key with * for each part that has a digit."""
    return _AGAIN.sub("*", _VARIES.sub("*", key))


def terms(recorded: Recorded, lost: Iterable[tuple[Pair, Collection[bytes], Pair]]) -> list[Term]:
    """Return lost writes by term. `lost`: each with keys, and the operation that shows the loss;
    one write may come several times, with other keys."""
    writes: dict[int, tuple[Pair, set[bytes], int]] = {}
    for write, keys, shown in lost:
        seen = (shown.done or shown.invoke).time
        _, known, first = writes.setdefault(write.invoke.index, (write, set(), seen))
        known.update(keys)
        writes[write.invoke.index] = write, known, min(first, seen)
    promotions = Promotions(recorded)
    by_term: dict[tuple[str, int], list[tuple[Pair, set[bytes], int]]] = {}
    for each in sorted(writes.values(), key=lambda each: _acknowledged(each[0])):
        node = (each[0].done or each[0].invoke).node or ""
        term = promotions.term(node, _acknowledged(each[0]))
        by_term.setdefault((node, term), []).append(each)
    return [_term(recorded, node, its, promotions) for (node, _), its in by_term.items()]


def _acknowledged(write: Pair) -> int:
    return (write.done or write.invoke).time


def _term(
    recorded: Recorded, node: str, its: list[tuple[Pair, set[bytes], int]],
    promotions: Promotions,
) -> Term:  # fmt: skip
    begin, end = its[0][0].invoke.time, _acknowledged(its[-1][0])
    seen = min(shown for _, _, shown in its)
    after = promotions.after(node, begin, seen)
    kinds = _kinds((write, key) for write, keys, _ in its for key in sorted(keys))
    return Term(
        node=node,
        from_s=_acknowledged(its[0][0]) / 1e9,
        until_s=end / 1e9,
        writes=len(its),
        next=None if after is None else (after[1], after[0] / 1e9),
        faults=list(_stood(recorded, begin, end if after is None else after[0])),
        alike=kinds[:ALIKE_MAX],
        others=sum(kind.count for kind in kinds[ALIKE_MAX:]),
    )


def _kinds(written: Iterable[tuple[Pair, bytes]]) -> list[Alike]:
    """Return the keys of writes by the look of their names, the most numerous kind first."""
    found: dict[str, Alike] = {}
    known: set[bytes] = set()
    for write, key in written:
        text = key.decode("utf-8", "backslashreplace")
        name = alike(text)
        kind = found.setdefault(name, Alike(name=name, first=told(write)))
        kind.writes += 1
        if key not in known:
            known.add(key)
            kind.count += 1
            if len(kind.keys) < KEYS_MAX:
                kind.keys.append(text)
    return sorted(found.values(), key=lambda kind: -kind.count)


def _stood(recorded: Recorded, begin: int, end: int) -> Iterator[tuple[str, int, float]]:
    for fault, healed in recorded.events.faults():
        until = None if healed is None else healed.ended or healed.time
        if fault.happened and fault.time <= end and (until is None or until >= begin):
            yield fault.what.fault, fault.what.number, fault.time / 1e9
