"""What transactions observed of each other: who read from whom, and in which order versions came.

Every value is written once to a register, or appended once to a list, so that a read identifies the
write that it saw. Vocabulary and anomalies: Adya 1999; Kingsbury & Alvaro 2020 (Elle).

Reads of a list show the order of its versions, as each contains the earlier ones. Those of a
register show it only where a transaction read a version before it wrote the next. What is not shown
is not guessed here: `Versions.rest` has those whose place is open, and `search` tries their orders
if a level depends on them.

Histories in which a value is written twice are refused (`Repeated`); `repeats` checks them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice, pairwise, zip_longest
from types import NoneType
from typing import Any, Final, NamedTuple

from harness.checkers.isolation.copies import original
from harness.checkers.isolation.selects import in_group, selected, spelled
from harness.history import Op, Pair
from harness.history.columns import Marker, freeze, split
from harness.history.moments import are_real
from harness.history.names import client_name
from harness.models.initial import PerKey, initial_of, key_name

INITIAL: Final = 0  # the transaction that wrote the initial state
STEPS: Final = {"r": "r", "w": "w", "append": "append", "read": "r", "write": "w"}
ROWS: Final = {"delete": "w", "select": "select"}  # see `selects` and `rows`
BRIEF_MAX: Final = 16  # characters of a value where a transaction is named
TOLD_MAX: Final = 40  # characters of a value that are told
WHOLE_MAX: Final = 8  # elements of a list that are told one by one
NIL: Final = Marker("nil")
_SHORT: Final = frozenset(STEPS.values())
_FORMS: Final = (
    "[r, key, seen], [w, key, value], [append, key, element], [delete, key, nil] and "
    "[select, ranges, rows]"
)


class Repeated(ValueError):
    """A value is written twice to a key, so that a read does not tell which write it saw."""


@dataclass(frozen=True, slots=True)
class Transaction:
    """One transaction. `steps`: (`w`, key, value), (`append`, key, element), (`r`, key, value
    seen). `known`: whether the values seen are known. `began`, `ended`: positions in the history;
    `ended` is None where the outcome is unknown: then it may take effect after others of its
    process. `when`: its time, as a text that begins with a comma; empty if it is not known.
    `recorded`: the steps as they were recorded, where they differ. `aborted`: it did not happen."""

    process: Hashable
    steps: tuple[Any, ...]
    known: bool
    began: int
    ended: int | None
    when: str = ""
    recorded: tuple[Any, ...] = ()
    aborted: bool = False

    @property
    def name(self) -> str:
        """Who did what."""
        if self.began < 0:
            return "the initial state"
        at = f"event {self.began}{self.when}"
        return f"{client_name(self.process)}'s {_brief(self.recorded or self.steps)} ({at})"

    @property
    def who(self) -> str:
        """Who did it, and when."""
        return f"{client_name(self.process)} (event {self.began}{self.when})"


class Read(NamedTuple):
    """`reader` saw `value` of `key`, written by `writer`: both are indices of transactions. Of a
    list, `value` is the last element."""

    reader: int
    key: Hashable
    writer: int
    value: Any


class Anomaly(NamedTuple):
    """Something that no order of transactions explains. `name`: one of Elle's, or `thin-air`: a
    value that nobody wrote. `transactions`: those that show it. `values`: of `key`, that show it;
    `sentences` says what they mean. `of_list`: whether they are elements of one."""

    name: str
    transactions: Sequence[Transaction]
    key: Hashable
    values: Sequence[Any]
    of_list: bool = False


@dataclass(slots=True)
class Versions:
    """The versions of a key. `chain`: their writers, in the order from the initial state on, as far
    as reads show it; one of a list that appended several elements is there several times. `place`:
    the index in it, by value. `rest`: the writers of the others: of a list, these come later, in an
    unknown order; of a register, they may be anywhere. `reader`: of a list: who read the order."""

    is_list: bool
    chain: list[int] = field(default_factory=list)
    place: dict[Any, int] = field(default_factory=dict)
    rest: list[int] = field(default_factory=list)
    reader: int = INITIAL

    def writers(self) -> dict[int, None]:
        """Return all writers, each once."""
        return dict.fromkeys([*self.chain, *self.rest])


@dataclass(slots=True)
class Observed:
    """The result of `observe`; transactions are indices. `transactions`: those that took effect,
    after that of the initial state. `reads`: in the order of transactions and their steps.
    `versions`: by key. `overwrote`: (writer, key, next writer), where the second had read the
    version of the first. `initial`: the first value of every register, or a `PerKey`."""

    transactions: list[Transaction]
    reads: list[Read] = field(default_factory=list)
    versions: dict[Hashable, Versions] = field(default_factory=dict)
    overwrote: list[tuple[int, Hashable, int]] = field(default_factory=list)
    anomalies: list[Anomaly] = field(default_factory=list)
    initial: Any = None

    def returned(self, read: Read) -> Any:
        """Return what a read returned; of a list, its last element."""
        versions = self.versions.get(read.key)
        of_list = versions is not None and versions.is_list
        return self.recorded(read.value, read.key, of_list=of_list)

    def recorded(self, value: Any, key: Hashable, *, of_list: bool) -> Any:
        """Return a value that was read, as it was recorded."""
        if value is None and not of_list:
            return initial_of(self.initial, key)
        return plain_value(value)


def observe(pairs: Iterable[Pair], initial: Any = None, *, grouped: bool = False) -> Observed:
    """Return what the transactions observed. `initial`: the first value of every register.
    `grouped`: values are [group, steps], and each group has keys of its own. Raises ValueError
    where a value is written twice, or a step is malformed."""
    done: list[Transaction] = []
    aborted: list[Transaction] = []
    for pair in pairs:
        its = transaction(pair, grouped=grouped)
        (aborted if its.aborted else done).append(its)
    return relate(done, aborted, initial)


def relate(
    done: Sequence[Transaction], aborted: Sequence[Transaction] = (), initial: Any = None
) -> Observed:
    """Return what transactions observed, as `observe` does. `done`: those that may have taken
    effect."""
    if initial is not None:
        done = with_nil(done, initial, _lists([*done, *aborted]))
    lists = _lists([*done, *aborted])
    writer_of = _writers(done)
    dead = {(key, value): t for t in aborted for what, key, value in t.steps if what != "r"}
    seen = _observed_unknowns(done, writer_of, lists)
    kept = [i for i, t in enumerate(done) if t.known or i in seen]
    number = {old: new for new, old in enumerate(kept, 1)}
    initially = Transaction(None, (), True, -1, -1)
    observed = Observed([initially, *(done[i] for i in kept)], initial=initial)
    alive = {v: (number[i], last) for v, (i, last) in writer_of.items() if i in number}
    readers = _Readers(observed, alive, dead, lists)
    for new, t in enumerate(observed.transactions):
        if t.known:
            readers.read_all(new, t)
    written: dict[Hashable, list[Any]] = {}
    for key, value in alive:
        written.setdefault(key, []).append(value)
    for key, values in written.items():
        order = readers.order_list if key in lists else readers.order_register
        observed.versions[key] = order(key, values)
    return observed


def transaction(pair: Pair, *, grouped: bool) -> Transaction:
    """Return the transaction of an invocation. Raises ValueError for malformed steps."""
    at = pair.invoke.index
    group, recorded = split(pair.invoke, pair.value) if grouped else (None, pair.value)
    steps = freeze(recorded) or ()
    if not isinstance(steps, tuple):
        raise ValueError(f"operation {at}: {steps!r} is not a list of transaction steps")
    for step in steps:
        named = isinstance(step, tuple) and len(step) == 3 and (*STEPS, *ROWS).count(step[0])
        if not named or (step[0] == "delete" and step[2] is not None):
            raise ValueError(
                f"operation {at}: {step!r} is not a valid transaction step; expected one of "
                f"{_FORMS}"
            )
    known = pair.done is not None and pair.done.type == "ok"
    ended = pair.done.index if pair.done is not None and known else None
    prefix = f"{spelled(group)}/" if grouped else ""
    if any(step[0] in ROWS for step in steps):
        steps = _of_rows(recorded, prefix, at, known=known)
    elif grouped:
        steps = tuple((what, in_group(prefix, key), value) for what, key, value in plain(steps))
    else:
        steps = plain(steps)
    aborted = pair.type == "fail"
    return Transaction(
        pair.invoke.process, steps, known, at, ended, when(pair.invoke), aborted=aborted
    )


def _of_rows(steps: Sequence[Any], group: str, at: int, *, known: bool) -> tuple[Any, ...]:
    found: list[Any] = []
    for what, key, value in steps:
        if what != "select":
            found.append(((STEPS | ROWS)[what], in_group(group, freeze(key)), freeze(value)))
            continue
        try:
            found.append(selected(key, value, group, known=known))
        except ValueError as e:
            raise ValueError(f"operation {at}: {e}") from None
    return tuple(found)


def when(op: Op) -> str:
    """Return `, 1.204 s`, the time of an invocation; nothing if the history has no times."""
    return f", {op.time / 1e9:.3f} s" if are_real([op]) else ""


def plain(steps: Sequence[Any]) -> tuple[Any, ...]:
    """Return steps by their short names: `r` for Knossos' `read`, `w` for `write`."""
    if all(what in _SHORT for what, _, _ in steps):
        return tuple(steps)
    wrong = next((what for what, _, _ in steps if what not in STEPS), None)
    if wrong is not None:
        raise ValueError(f"unknown transaction step {wrong!r}; expected append, w or r")
    return tuple((STEPS[what], key, value) for what, key, value in steps)


def with_nil(
    transactions: Sequence[Transaction], initial: Any, lists: Collection[Hashable]
) -> list[Transaction]:
    """Return transactions that read nil where they read the initial value of a register, and
    `NIL`, which nobody writes, where they read nil. `lists`: the keys that are appended to."""
    for key in lists if isinstance(initial, PerKey) else ():
        if initial.values.get(key_name(key)) not in (None, ()):
            raise ValueError(
                f"--initial-per-key: the key {key!r} holds a list, and lists must start empty"
            )
    found = []
    for t in transactions:
        steps = []
        for what, key, value in t.steps:
            first = None if key in lists else initial_of(initial, key)
            if first is not None and what == "w" and value == first and not t.aborted:
                raise Repeated(
                    f"a write of {told(first)} cannot be checked, because reading it looks the "
                    f"same as reading the initial value: see {t.name}"
                )
            if first is not None and what == "r" and value in (first, None):
                steps.append((what, key, None if value == first else NIL))
            else:
                steps.append((what, key, value))
        found.append(replace(t, steps=tuple(steps), recorded=t.recorded or t.steps))
    return found


def _brief(steps: Sequence[Any]) -> str:
    words = []
    for what, key, value in steps[:6]:
        text = told(value)
        words.append(f"{what} {key} {text if len(text) <= BRIEF_MAX else '…'}")
    return f"[{', '.join(words)}{', …' if len(steps) > 6 else ''}]"


def told(value: Any) -> str:
    """Return a value as it is told: a long one is cut, and has its length."""
    value = original(value)
    if isinstance(value, tuple):
        many = len(value) > WHOLE_MAX
        shown = [*value[:2], f"… {len(value) - 4} more …", *value[-2:]] if many else value
        return "[" + " ".join(_cut(v) for v in shown) + "]"
    return "nil" if value is None else _cut(value)


def in_words(value: Any) -> str:
    """Return a value as it is told in a sentence, where nil is `nothing`."""
    return "nothing" if value is None or is_delete(value) else told(value)


def told_key(key: Hashable) -> str:
    """Return a key as it is told: one that looks like a value is called a key."""
    text = told(key)
    return text if any(letter.isalpha() for letter in text) else f"key {text}"


def is_delete(value: Any) -> bool:
    """Return whether a value is the version that a delete made; see `rows`."""
    return isinstance(value, Marker)


def plain_value(value: Any) -> Any:
    """Return a value as it was recorded: nil for what a delete made."""
    return None if is_delete(value) else original(value)


def _cut(value: Any) -> str:
    text = str(value)
    if len(text) <= TOLD_MAX:
        return text
    return f"{text[: TOLD_MAX // 2]}… ({len(text)} characters)"


def _lists(transactions: Sequence[Transaction]) -> set[Hashable]:
    """Return the keys that are appended to."""
    kinds: dict[Hashable, str] = {}
    for t in transactions:
        for what, key, value in t.steps:
            if what == "r":
                continue
            if value is None:
                raise ValueError(
                    f"a write of nil to {key!r} cannot be checked, because reading it looks the "
                    f"same as reading the initial value: see {t.name}"
                )
            if kinds.setdefault(key, what) != what:
                raise ValueError(
                    f"the key {key!r} is used both as a register (write) and as a list (append): "
                    f"see {t.name}"
                )
    return {key for key, what in kinds.items() if what == "append"}


Writers = dict[tuple[Hashable, Any], tuple[int, bool]]


def _writers(transactions: Sequence[Transaction]) -> Writers:
    """Return {(key, value): (writer, whether it is the writer's last value of the key)}."""
    found: Writers = {}
    for i, t in enumerate(transactions):
        last: dict[Hashable, Any] = {}
        for what, key, value in t.steps:
            if what == "r":
                continue
            if (key, value) in found:
                raise Repeated(
                    f"{value!r} is written twice to {key!r}, so a read of it cannot be matched to "
                    f"one write: see {t.name}"
                )
            if key in last:
                found[key, last[key]] = i, False
            found[key, value] = i, True
            last[key] = value
    return found


def _observed_unknowns(
    transactions: Sequence[Transaction], writer_of: Writers, lists: set[Hashable]
) -> set[int]:
    """Return the transactions of unknown outcome whose writes were read: they took effect, too."""
    unsure: dict[Hashable, set[Any]] = {}  # what they wrote, by key
    for (key, value), (writer, _) in writer_of.items():
        if not transactions[writer].known:
            unsure.setdefault(key, set()).add(value)
    seen: set[int] = set()
    for t in transactions if unsure else ():
        for what, key, value in t.steps if t.known else ():
            if what == "r" and key in unsure:
                is_list = key in lists and isinstance(value, tuple)
                found = unsure[key].intersection(value if is_list else (value,))
                seen.update(writer_of[key, each][0] for each in found)
    return seen


class _Readers:
    """Checks and records the reads of transactions, one transaction after the other."""

    def __init__(
        self,
        observed: Observed,
        alive: Writers,
        dead: Mapping[tuple[Hashable, Any], Transaction],
        lists: set[Hashable],
    ) -> None:
        """`dead`: the transactions that were aborted, by what they wrote."""
        self._observed = observed
        self._alive, self._dead = alive, dead
        self._lists = lists
        self._contents: dict[Hashable, dict[tuple[Any, ...], int]] = {}  # of lists, with a reader
        # Orders of elements that wrong reads show all the same, with the reader.
        self._orders: dict[Hashable, list[tuple[tuple[Any, ...], int]]] = {}
        # The writers of a key that had read a version of it before.
        self._next: dict[tuple[Hashable, Any], list[int]] = {}
        self._written: dict[int, dict[Hashable, dict[Any, int]]] = {}  # see `_wrote`
        self._number = INITIAL

    def read_all(self, number: int, transaction: Transaction) -> None:
        """Record the reads of a transaction of known outcome."""
        self._number = number
        own: dict[Hashable, list[Any]] = {}  # its writes so far
        first: dict[Hashable, Any] = {}  # what there was before them
        for what, key, value in transaction.steps:
            # An empty list stands for nil, unless it was written.
            seen = None if value == () and (key, ()) not in self._alive else value
            if what != "r":
                own.setdefault(key, []).append(value)
            elif key in self._lists:
                if not isinstance(value, tuple | NoneType):
                    raise ValueError(
                        f"a read of the list {key!r} returned {value!r}, which is not a list: see "
                        f"{transaction.name}"
                    )
                self._read_list(key, value or (), own.get(key, []), first)
            elif key not in own:
                self._is_repeatable(key, seen, first)
                self._read(key, seen)
            elif seen != own[key][-1]:
                self._wrong("internal", key, (own[key][-1], self._recorded(key, value)))
        for key in own.keys() & first.keys():
            version = first[key]
            if key in self._lists:
                version = version[-1] if version else None
            self._next.setdefault((key, version), []).append(number)

    def _read_list(
        self, key: Hashable, seen: tuple[Any, ...], own: list[Any], first: dict[Hashable, Any]
    ) -> None:
        if len(set(seen)) < len(seen):
            self._wrong("duplicate-elements", key, Counter(seen).most_common(1)[0][:1])
            return
        if own and seen[-len(own) :] != tuple(own):
            self._shows_order(key, seen)
            self._wrong("internal", key, _misplaced(own, seen))
            return
        before = seen[: len(seen) - len(own)]
        self._is_repeatable(key, before, first)
        known = self._contents.setdefault(key, {})
        if before not in known:
            written = [self._is_written(key, element) for element in before]
            if not all(written):
                self._shows_order(key, seen)
                dead = [i for i, element in enumerate(before) if (key, element) in self._dead]
                if dead and any(written[dead[0] :]):
                    upon = before[written.index(True, dead[0])]
                    its = before[dead[0]]
                    self._wrong("dirty-update", key, (its, upon), self._dead[key, its])
                return
            known[before] = self._number
        self._read(key, before[-1] if before else None)

    def _shows_order(self, key: Hashable, seen: tuple[Any, ...]) -> None:
        """Note the order of committed elements that a wrong read shows all the same."""
        order = tuple(e for e in seen if (key, e) in self._alive)
        self._orders.setdefault(key, []).append((order, self._number))

    def _is_repeatable(self, key: Hashable, value: Any, first: dict[Hashable, Any]) -> None:
        before = first.setdefault(key, value)
        if before == value:
            return
        if key in self._lists:
            differ = zip_longest(before or (), value or ())
            values = next(each for each in differ if each[0] != each[1])
        else:
            values = self._recorded(key, before), self._recorded(key, value)
        self._wrong("non-repeatable-read", key, values)

    def _recorded(self, key: Hashable, value: Any) -> Any:
        return self._observed.recorded(value, key, of_list=key in self._lists)

    def _is_written(self, key: Hashable, value: Any) -> bool:
        writer, _ = self._alive.get((key, value), (None, False))
        if writer == self._number:
            self._wrong("future-read", key, (value,))
        elif writer is not None:
            return True
        elif (key, value) in self._dead:
            self._wrong("G1a", key, (value,), self._dead[key, value])
        else:
            self._wrong("thin-air", key, (self._recorded(key, value),))
        return False

    def _read(self, key: Hashable, value: Any) -> None:
        if value is None:
            self._observed.reads.append(Read(self._number, key, INITIAL, None))
        elif self._is_written(key, value):
            writer, last = self._alive[key, value]
            self._observed.reads.append(Read(self._number, key, writer, value))
            if not last:
                its = self._observed.transactions[writer]
                self._wrong("G1b", key, (value, self._after(writer, key, value)), its)

    def _wrong(self, name: str, key: Hashable, values: Sequence[Any], *others: Transaction) -> None:
        its = self._observed.transactions[self._number]
        self._observed.anomalies.append(
            Anomaly(name, [its, *others], key, values, of_list=key in self._lists)
        )

    # --- orders of versions

    def order_list(self, key: Hashable, elements: Sequence[Any]) -> Versions:
        """Return the order of appends that the reads of a list show: all contents that were read
        are prefixes of the longest. `elements`: all that were appended."""
        contents = self._contents.get(key) or {(): INITIAL}
        longest = max(contents, key=len)
        reader = contents[longest]
        for seen, number in contents.items():
            if longest[: len(seen)] != seen:
                self._number = number
                at = next(i for i, element in enumerate(seen) if element != longest[i])
                other = self._observed.transactions[reader]
                self._wrong("incompatible-order", key, (seen[at], longest[at], at + 1), other)
        for order, who in sorted(self._orders.get(key, ()), key=lambda its: len(its[0])):
            if order[: len(longest)] == longest:
                longest, reader = order, who
        made = Versions(is_list=True, place={e: i for i, e in enumerate(longest)}, reader=reader)
        made.chain = [self._alive[key, element][0] for element in longest]
        unread = [e for e in elements if e not in made.place]
        made.rest = list(dict.fromkeys(self._alive[key, element][0] for element in unread))
        self._check_order(key, [*longest, *unread], reader)
        self._find_lost_updates(key, elements)
        return made

    def _check_order(self, key: Hashable, elements: Sequence[Any], reader: int) -> None:
        """Check that the appends of each transaction are in their order. `elements`: of a list, in
        the order of versions, as far as `reader` shows it."""
        last: dict[int, Any] = {}
        for element in elements:
            writer = self._alive[key, element][0]
            if writer in last:
                place = self._wrote(writer, key)
                if place[element] < place[last[writer]]:
                    self._number = writer
                    other = self._observed.transactions[reader]
                    self._wrong("cyclic-versions", key, (element, last[writer]), other)
            last[writer] = element

    def _wrote(self, transaction: int, key: Hashable) -> dict[Any, int]:
        """Return the values that a transaction wrote to a key, each with its number."""
        if transaction not in self._written:
            by_key = self._written[transaction] = {}
            for what, k, value in self._observed.transactions[transaction].steps:
                if what != "r":
                    values = by_key.setdefault(k, {})
                    values[value] = len(values)
        return self._written[transaction][key]

    def _after(self, transaction: int, key: Hashable, value: Any) -> Any:
        """Return what a transaction wrote to a key after a value."""
        values = self._wrote(transaction, key)
        return next(islice(values, values[value] + 1, None))

    def order_register(self, key: Hashable, values: Sequence[Any]) -> Versions:
        """Return the order of writes that is known, as each writer had read the version before its
        own. `values`: all that were written."""
        made = Versions(is_list=False)
        its = [(value, *self._alive[key, value]) for value in values]
        final = {writer: value for value, writer, last in its if last}
        for version in (None, *final.values()):
            writer = INITIAL if version is None else self._alive[key, version][0]
            for following in self._next.get((key, version), []):
                if following != writer:
                    self._observed.overwrote.append((writer, key, following))
        self._find_lost_updates(key, values)
        left, version = dict(final), None
        while len(writers := self._next.get((key, version), [])) == 1 and writers[0] in left:
            version = left.pop(writers[0])
            made.place[version] = len(made.chain)
            made.chain.append(writers[0])
        if len(final) == 1 and left:  # its only version, and nobody had to read one before
            ((writer, version),) = left.items()
            made.place[version], made.chain, left = 0, [writer], {}
        made.rest = list(left)
        return made

    def _find_lost_updates(self, key: Hashable, values: Sequence[Any]) -> None:
        """Find transactions that had read the same version before they wrote."""
        for version in (None, *values):
            writers = self._next.get((key, version), [])
            if len(writers) > 1:
                self._number, other = writers[:2]
                seen = self._recorded(key, version)
                wrote = [[*self._wrote(writer, key)][-1] for writer in writers[:2]]
                its = self._observed.transactions[other]
                self._wrong("lost-update", key, (seen, *wrote), its)


def _misplaced(own: Sequence[Any], seen: Sequence[Any]) -> Sequence[Any]:
    """Return an element that a transaction had appended to a list, but did not read there; or one
    that it read there, with the next one, which it had not appended next."""
    there, appended, in_order = {*seen}, {*own}, {*pairwise(own)}
    for element in own:
        if element not in there:
            return (element,)
    return next((a, b) for a, b in pairwise(seen) if a in appended and (a, b) not in in_order)
