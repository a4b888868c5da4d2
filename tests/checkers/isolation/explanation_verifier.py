"""Verifies the explanation of an isolation violation against the history, clause by clause.

This module shares no code with the checker. It parses the English text, and looks up each statement
in the history. For example, the clause "client 0 (event 0) wrote 1 to x, which client 1 (event 2)
read" matches the template "T wrote V to K, which T read". It is true if the transaction invoked at
event 0 wrote 1 to x, and the transaction invoked at event 2 read that value.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import combinations, pairwise
from math import inf
from typing import Any, NamedTuple

from harness.history import Op
from tests.checkers.isolation.delete_select_oracle import within

TRANSACTION_PATTERN = r"(?:client \d+ \()?event (\d+)(?:(?:, [\d.]+ s)?\))?"
OPERATION_PATTERN = r"client \d+'s \[[^(]*\] \(event (\d+)\)"
Step = Sequence[Any]


class RecordedTransaction(NamedTuple):
    """A transaction as the history records it.

    Attributes:
        began: The index of the invocation.
        ended: The index of the completion, or infinity unless the transaction succeeded.
        type: The outcome: `ok`, `fail` or `info`.
    """

    process: Any
    began: int
    ended: float
    type: str
    steps: Sequence[Step]

    def wrote(self, key: str) -> list[Any]:
        return [value for what, k, value in self.steps if what != "r" and k == key]

    def read(self, key: str) -> list[Any]:
        """Return the values read from `key`, or an empty list unless the transaction succeeded."""
        return [value for what, k, value in self.steps if what == "r" and k == key and self.ok]

    @property
    def ok(self) -> bool:
        return self.type == "ok"


def transactions(history: Iterable[Op]) -> dict[int, RecordedTransaction]:
    """Return the transactions of a history, by the index of their invocation.

    A delete becomes a write of nil, and a select becomes a read of each key in its range.
    """
    history = list(history)
    keys = {step[1] for op in history for step in op.value if step[0] != "select"}
    found: dict[int, RecordedTransaction] = {}
    begun: dict[Any, int] = {}
    for op in history:
        if op.type == "invoke":
            begun[op.process] = op.index
        at = begun[op.process]
        ended = op.index if op.type == "ok" else inf
        steps = [each for step in op.value for each in _as_reads_and_writes(step, keys)]
        found[at] = RecordedTransaction(
            op.process, at, ended, op.type.replace("invoke", "info"), steps
        )
    return found


def _as_reads_and_writes(step: Step, keys: Iterable[Any]) -> Iterator[Step]:
    what, key, value = step
    if what != "select":
        yield [{"delete": "w"}.get(what, what), str(key), value]
        return
    rows = dict(value or ())
    for each in keys:
        if each in rows or within(each, key.get("keys")):
            yield ["r", str(each), rows.get(each)]


def _read_contains(seen: Any, value: Any) -> bool:
    """Return whether a read's result is `value`, or a list that contains `value`."""
    return seen == value or (isinstance(seen, list) and value in seen)


def _has_order(seen: Any, one: Any, other: Any) -> bool:
    """Return whether the list `seen` contains `one`, with no `other` before it."""
    return _read_contains(seen, one) and (other not in seen or seen.index(one) < seen.index(other))


class ExplanationVerifier:
    """Asserts that the clauses of an explanation are true of a history."""

    def __init__(self, history: Iterable[Op]) -> None:
        self._all = transactions(history)
        self.checked = 0

    def check(self, sentence: str) -> None:
        """Check each clause of a sentence."""
        for process, event in re.findall(r"client (\d+) \(event (\d+)", sentence):
            assert self._all[int(event)].process == int(process)
        reads = sentence.removeprefix("no transaction order explains that ")
        for clause in reads.split("; "):
            if re.fullmatch(r"\d+ further steps are omitted", clause):
                continue
            who, _, seen = clause.partition(" read ")
            for each in seen.split(" and ") if seen and reads != sentence else ():
                self._check(f"{who} read {each}")
            if reads == sentence or not seen:
                self._check(clause)
            self.checked += 1

    def _check(self, clause: str) -> None:
        if match := re.fullmatch(
            f"{OPERATION_PATTERN} precedes {OPERATION_PATTERN}, because (.*)", clause
        ):
            assert self._reason_holds(
                self.transaction_at(match[1]), self.transaction_at(match[2]), match[3]
            ), clause
            return
        if match := re.fullmatch(
            f"({TRANSACTION_PATTERN}), which (?:wrote (\\d+)|deleted it), (.*)", clause
        ):
            author, event, value, rest = match.groups()
            wrote = None if value is None else int(value)
            assert any(
                step[0] != "r" and step[2] == wrote for step in self.transaction_at(event).steps
            )
            clause = f"{author} {rest}"
        form, fields = next(
            (f, m.groups())
            for f in CLAUSE_TEMPLATES
            if (m := _compile_template(f).fullmatch(clause))
        )
        kinds = re.findall("[TVK]", form)
        assert CLAUSE_TEMPLATES[form](self, *map(self._parse_field, kinds, fields, strict=False)), (
            clause
        )

    def _reason_holds(
        self, one: RecordedTransaction, other: RecordedTransaction, reason: str
    ) -> bool:
        """Return whether the stated reason for an edge of a long causal cycle is true."""
        ((_, key, first),), ((_, other_key, second),) = one.steps, other.steps
        if reason == "the same client executed them in that order":
            return _precedes(one, other, in_process=True)
        if key != other_key:
            return False
        if reason.startswith(("the first operation wrote the ", "the second ")):
            return bool(one.wrote(key)) and _has_read_value(other, key, first)
        if reason.endswith(", and so did not see the write of the second"):
            return _missed_append(one, key, second, other)
        if not (one.wrote(key) and other.wrote(key)):
            return False
        pattern = (
            f"both operations wrote {key}, and {OPERATION_PATTERN}, "
            "which causally follows the first"
        )
        if match := re.match(pattern, reason):
            return _has_read_value(self.transaction_at(match[1]), key, second)
        return self.any_read_satisfies(lambda seen: _has_order(seen, first, second), key)

    def _parse_field(self, kind: str, word: str) -> Any:
        """Convert the text of a template field to a transaction (T), value (V) or key (K)."""
        if kind == "K":
            return word
        value = {"nothing": None, "[]": []}[word] if word in ("nothing", "[]") else int(word)
        return self._all[value] if kind == "T" else value

    def transaction_at(self, event: str) -> RecordedTransaction:
        return self._all[int(event)]

    def anybody_wrote(self, key: str, value: Any) -> bool:
        return any(value in t.wrote(key) for t in self._all.values())

    def any_read_satisfies(self, holds: Callable[[Any], bool], key: str) -> bool:
        """Return whether the result of any read of `key` satisfies `holds`."""
        return any(holds(seen) for t in self._all.values() for seen in t.read(key))


@cache
def _compile_template(text: str) -> re.Pattern[str]:
    """Compile a clause template, in which T is a transaction, V a value and K a key."""
    for letter, pattern in (
        ("T", TRANSACTION_PATTERN),
        ("V", r"(nothing|\[\]|\d+)"),
        ("K", r"(?:key )?(\w+)"),
    ):
        text = text.replace(letter, pattern)
    return re.compile(text)


# --- The meaning of each clause template


def _wrote_consecutively(t: RecordedTransaction, key: str, one: Any, other: Any) -> bool:
    return (one, other) in pairwise(t.wrote(key))


def _has_read_pair(t: RecordedTransaction, key: str, holds: Callable[[Any, Any], bool]) -> bool:
    return any(holds(one, other) for one, other in combinations(t.read(key), 2))


def _has_steps_in_order(t: RecordedTransaction, one: Step, other: Step) -> bool:
    steps = [list(step) for step in t.steps]
    return any(a == [*one] and b == [*other] for a, b in combinations(steps, 2))


def _has_read_value(t: RecordedTransaction, key: str, value: Any) -> bool:
    return any(_read_contains(seen, value) for seen in t.read(key))


def _has_read_without(t: RecordedTransaction, key: str, value: Any) -> bool:
    return any(not _read_contains(seen or [], value) for seen in t.read(key))


def _missed_write(
    read: bool, t: RecordedTransaction, key: str, other: RecordedTransaction, value: Any
) -> bool:
    """Return whether `other` wrote `value` to `key`, and `t` read the key without seeing it.

    Args:
        read: An additional condition on the read, which must also be true.
    """
    return read and value in other.wrote(key) and _has_read_without(t, key, value)


def _missed_register_write(
    t: RecordedTransaction, value: Any, key: str, other: RecordedTransaction, later: Any
) -> bool:
    return _missed_write(_has_read_value(t, key, value), t, key, other, later)


def _missed_append(
    t: RecordedTransaction, key: str, later: Any, other: RecordedTransaction
) -> bool:
    return _missed_write(True, t, key, other, later)


def _precedes(one: RecordedTransaction, other: RecordedTransaction, *, in_process: bool) -> bool:
    return one.ended < other.began and (one.process == other.process or not in_process)


def _wrote_and_aborted(t: RecordedTransaction, key: str, value: Any) -> bool:
    return t.type == "fail" and value in t.wrote(key)


# Maps each clause template to a predicate that tells whether the clause is true. The predicate
# takes the verifier, followed by the template's fields in order.
CLAUSE_TEMPLATES: Mapping[str, Callable[..., bool]] = {
    "T had ended before T began": lambda _, a, b: _precedes(a, b, in_process=False),
    "T had ended before T began, and both used K": lambda _, a, b, k: (
        _precedes(a, b, in_process=False) and all(t.wrote(k) or t.read(k) for t in (a, b))
    ),
    "T deleted K, which T did not find": lambda _, a, k, b: (
        None in a.wrote(k) and None in b.read(k)
    ),
    "T did not find K, which T set to V: no delete or transaction order explains that": (
        lambda _, a, k, b, v: None in a.read(k) and v in b.wrote(k)
    ),
    "T did not find K": lambda _, a, k: None in a.read(k),
    "T read V from K, which T deleted": lambda _, a, v, k, b: _missed_register_write(
        a, v, k, b, None
    ),
    "T read V from K, which the same client had deleted before, at T": lambda _, a, v, k, b: (
        _missed_register_write(a, v, k, b, None) and _precedes(b, a, in_process=True)
    ),
    "T read V from K, which T had deleted before T began": lambda _, a, v, k, b, c: (
        _missed_register_write(a, v, k, b, None) and _precedes(b, a, in_process=False) and a == c
    ),
    "T read V from K, which T deleted, but also read that transaction's V from K": (
        lambda _, a, v, k, b, x, j: (
            _missed_register_write(a, v, k, b, None)
            and x in b.wrote(j)
            and _has_read_value(a, j, x)
        )
    ),
    "T came before T in the same session": lambda _, a, b: _precedes(a, b, in_process=True),
    "T and T both wrote K": lambda _, a, b, k: bool(a.wrote(k) and b.wrote(k)),
    "T wrote V to K, which T read": lambda _, a, v, k, b: (
        v in a.wrote(k) and _has_read_value(b, k, v)
    ),
    "T appended V to K, which T read": lambda _, a, v, k, b: (
        v in a.wrote(k) and _has_read_value(b, k, v)
    ),
    "T read V from K and V from K, but T set them to V and V, and T to V and V": (
        lambda _, c, v, j, w, k, a, v1, w1, b, v2, w2: (
            (v, w) == (v1, w2)
            and v in c.read(j)
            and w in c.read(k)
            and all(
                x in t.wrote(key) for t, key, x in ((a, j, v1), (a, k, w1), (b, j, v2), (b, k, w2))
            )
        )
    ),
    "T must have written V to K before T wrote V, which T read": lambda _, a, v, k, b, w, c: (
        v in a.wrote(k) and w in b.wrote(k) and w in c.read(k)
    ),
    "T appended V to K, and T read it ahead of V, which T appended": lambda _, a, v, k, r, w, b: (
        v in a.wrote(k)
        and w in b.wrote(k)
        and any(_has_order(seen, v, w) and w in seen for seen in r.read(k))
    ),
    "T appended V to K, and T read it but not V, which T appended": lambda _, a, v, k, r, w, b: (
        v in a.wrote(k)
        and w in b.wrote(k)
        and any(_read_contains(seen, v) and w not in seen for seen in r.read(k))
    ),
    "T read V from K, a row that its earlier select had not returned": lambda _, a, v, k: (
        _has_read_pair(a, k, lambda *seen: seen == (None, v))
    ),
    "T read V from K, a row that its later select did not return": lambda _, a, v, k: (
        _has_read_pair(a, k, lambda *seen: seen == (v, None))
    ),
    "T read V from K, which T set to V": lambda _, a, v, k, b, w: _missed_register_write(
        a, v, k, b, w
    ),
    "T read K without V, which T appended": lambda _, a, k, w, b: _missed_append(a, k, w, b),
    "T read V from K, which the same client had set to V before, at T": lambda _, a, v, k, w, b: (
        _missed_register_write(a, v, k, b, w) and _precedes(b, a, in_process=True)
    ),
    "T read K without V, which the same client had appended before, at T": lambda _, a, k, w, b: (
        _missed_append(a, k, w, b) and _precedes(b, a, in_process=True)
    ),
    "T read V from K, which T had set to V before T began": lambda _, a, v, k, b, w, c: (
        _missed_register_write(a, v, k, b, w) and _precedes(b, a, in_process=False) and a == c
    ),
    "T read K without V, which T had appended before T began": lambda _, a, k, w, b, c: (
        _missed_append(a, k, w, b) and _precedes(b, a, in_process=False) and a == c
    ),
    "T read V from K, which T set to V, but also read that transaction's V from K": (
        lambda _, a, v, k, b, w, x, j: (
            _missed_register_write(a, v, k, b, w) and x in b.wrote(j) and _has_read_value(a, j, x)
        )
    ),
    "T read K without V, which T appended, but also read that transaction's V from K": (
        lambda _, a, k, w, b, x, j: (
            _missed_append(a, k, w, b) and x in b.wrote(j) and _has_read_value(a, j, x)
        )
    ),
    # Anomalies that are not cycles
    "T read V from K, which was never written": lambda c, a, v, k: (
        _has_read_value(a, k, v) and not c.anybody_wrote(k, v)
    ),
    "T read K with V in it twice": lambda _, a, k, v: any(seen.count(v) > 1 for seen in a.read(k)),
    "T appended V to K before V, but T read V there without V before it": (
        lambda _, a, v, k, w, b, x, y: (
            _has_steps_in_order(a, ("append", k, v), ("append", k, w))
            and (x, y) == (w, v)
            and any(_has_order(seen, w, v) for seen in b.read(k))
        )
    ),
    "T read V from K, which T wrote in an aborted transaction": lambda _, a, v, k, b: (
        _has_read_value(a, k, v) and _wrote_and_aborted(b, k, v)
    ),
    "T read K with V after V, which T appended in an aborted transaction": (
        lambda _, a, k, w, v, b: (
            any(_has_order(seen, v, w) and w in seen for seen in a.read(k))
            and _wrote_and_aborted(b, k, v)
        )
    ),
    "T read V from K, an intermediate value that T wrote before V": lambda _, a, v, k, b, w: (
        _has_read_value(a, k, v) and _wrote_consecutively(b, k, v, w)
    ),
    "T read K with V as element V, where T read V": lambda _, a, k, v, at, b, w: (
        v != w
        and any(seen[at - 1 : at] == [v] for seen in a.read(k))
        and any(seen[at - 1 : at] == [w] for seen in b.read(k))
    ),
    "T read V from K before writing that value itself": lambda _, a, v, k: any(
        _read_contains(read[2], v) and write[0] != "r" and (read[1], *write[1:]) == (k, k, v)
        for read, write in combinations(a.steps, 2)
        if read[0] == "r"
    ),
    "T read V from K after it had written V": lambda _, a, w, k, v: (
        v != w and _has_steps_in_order(a, ("w", k, v), ("r", k, w))
    ),
    "T read V from K after it had deleted it": lambda _, a, w, k: _has_steps_in_order(
        a, ("w", k, None), ("r", k, w)
    ),
    "T read V from K, which T wrote before it deleted it": lambda _, a, v, k, b: (
        _has_read_value(a, k, v) and _wrote_consecutively(b, k, v, None)
    ),
    "T read V and then V from K, which it had not changed": lambda _, a, v, w, k: (
        v != w
        and _has_read_pair(a, k, lambda one, other: (one, other) == (v, w))
        and not _has_steps_in_order(a, ("w", k, w), ("r", k, w))
    ),
    "T and T both read V from K, and set it to V and V": lambda _, a, b, v, k, x, y: (
        _has_steps_in_order(a, ("r", k, v), ("w", k, x))
        and _has_steps_in_order(b, ("r", k, v), ("w", k, y))
    ),
    "T read K without V, which it had appended before": lambda _, a, k, v: any(
        [*write] == ["append", k, v] and read[:2] == ["r", k] and not _read_contains(read[2], v)
        for write, read in combinations(map(list, a.steps), 2)
    ),
    "T read K with V directly after its own V, although it had not appended V there": (
        lambda _, a, k, w, v, again: (
            again == w
            and any((v, w) in pairwise(seen) for seen in a.read(k))
            and _has_steps_in_order(
                a, ("append", k, v), ("r", k, next(s for s in a.read(k) if w in s))
            )
        )
    ),
    "T read K first without V, and then with it": lambda _, a, k, v: _has_read_pair(
        a, k, lambda one, other: not _read_contains(one, v) and _read_contains(other, v)
    ),
    "T read K first with V, and then without it": lambda _, a, k, v: _has_read_pair(
        a, k, lambda one, other: _read_contains(one, v) and not _read_contains(other, v)
    ),
    "T read K first with V, and then with V in its place": lambda _, a, k, v, w: _has_read_pair(
        a, k, lambda one, other: other[one.index(v)] == w != v
    ),
    "T appended V to K, and T appended V: each read the list without the other's element": (
        lambda _, a, v, k, b, w: (
            v in a.wrote(k)
            and w in b.wrote(k)
            and _has_read_without(a, k, w)
            and _has_read_without(b, k, v)
        )
    ),
    # Reads that are listed after "no transaction order explains that"
    "T read V from K": lambda _, a, v, k: _has_read_value(a, k, v),
    "T read a list ending in V from K": lambda _, a, v, k: _has_read_value(a, k, v),
}
