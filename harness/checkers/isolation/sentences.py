"""What is said of transactions that contradict a level.

Each clause tells one fact, with the client, the event and the values, so that it can be looked up
in the history. Of a long list only the elements that matter are told.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping, Sequence
from itertools import groupby
from typing import Any, Final, NamedTuple

from harness.checkers.isolation.facts import Fact
from harness.checkers.isolation.graph import KEYTIME, PROCESS, REALTIME, RW, WR, WW
from harness.checkers.isolation.observed import (
    INITIAL,
    Anomaly,
    Observed,
    Transaction,
    in_words,
    is_delete,
    told,
    told_key,
)
from harness.history.names import client_name

SENTENCE_MAX: Final = 228  # characters, if the values are short

# What cycles of two transactions are called beside their names.
COMMON: Final[Mapping[str, str]] = {
    "G0": "dirty write",
    "G1a": "aborted read",
    "G1b": "intermediate read",
    "G-single": "read skew",
    "G2-item": "write skew",
    "G-single-process": "stale read",
    "G-single-realtime": "stale read",
}

Naming = Callable[[Transaction], str]


def naming(*, timed: bool = True) -> Naming:
    """Return what names transactions: by client and event. `timed`: the first mention of each
    has its time, too."""
    known: set[int] = set()

    def name(its: Transaction) -> str:
        is_new = its.began not in known
        known.add(its.began)
        return its.who if timed and is_new else f"{client_name(its.process)} (event {its.began})"

    return name


# --- cycles


def cycle(observed: Observed, facts: Sequence[Fact]) -> str:
    """Return why the transactions of a cycle contradict each other."""
    begin = next((i for i, fact in enumerate(facts) if fact.kind == RW), 0)
    facts = [*facts[begin:], *facts[:begin]]
    return _fitting(lambda name: _of_cycle(observed, facts, name))


def _of_cycle(observed: Observed, facts: Sequence[Fact], name: Naming) -> list[str]:
    back = facts[-1]
    is_stale = len(facts) == 2 and facts[0].kind == RW and not back.kind & (RW | WW)
    if is_stale and not is_delete(back.value):
        return [_stale(observed, facts[0], facts[1], name), *_because(observed, facts[0], name)]
    if len(facts) == 2 and facts[0].reader is not None and facts[0].reader == facts[1].reader:
        return [_mixed(observed, facts[0], facts[1], name)]
    return [each for fact in facts for each in _clauses(observed, fact, name)]


def _mixed(observed: Observed, one: Fact, other: Fact, name: Naming) -> str:
    """Return that a transaction read from two others that wrote the same keys. `one`, `other`: for
    each key, that it read the later value."""
    who, first, second = (
        observed.transactions[t] for t in (one.reader or 0, one.before, one.after)
    )
    seen = f"{in_words(other.later)} from {told_key(other.key)}"
    seen += f" and {_later(one)} from {told_key(one.key)}"
    return (
        f"{name(who)} read {seen}, but {name(first)} set them to {in_words(other.later)} and "
        f"{in_words(one.value)}, and {name(second)} to {in_words(other.value)} and {_later(one)}"
    )


def why(observed: Observed, fact: Fact) -> str:
    """Return why one transaction precedes another, without their names."""
    name = naming()
    one, other = observed.transactions[fact.before], observed.transactions[fact.after]
    names = {one.began: "it", other.began: "the second"}
    return "; ".join(_clauses(observed, fact, lambda its: names.get(its.began) or name(its)))


def _clauses(observed: Observed, fact: Fact, name: Naming) -> list[str]:
    return [_clause(observed, fact, name), *_because(observed, fact, name)]


def _clause(observed: Observed, fact: Fact, name: Naming) -> str:
    """Return a fact in words, without those that it follows from."""
    one, other = observed.transactions[fact.before], observed.transactions[fact.after]
    who = observed.transactions[fact.reader or INITIAL]
    if fact.kind == REALTIME:
        return f"{name(one)} had ended before {name(other)} began"
    if fact.kind == KEYTIME:
        both = f"both used {told_key(fact.key)}"
        return f"{name(one)} had ended before {name(other)} began, and {both}"
    if fact.kind == PROCESS:
        return f"{name(one)} came before {name(other)} in the same session"
    if fact.kind == RW:
        return f"{_missed(observed, fact, name)}, which {name(other)} {_changed(observed, fact)}"
    key, value = told_key(fact.key), in_words(fact.value)
    if fact.reader is not None:
        read = f"{name(other)} wrote {_later(fact)}, which {name(who)} read"
        return f"{name(one)} wrote {value} to {key} before {read}"
    if fact.kind == WW and fact.because:
        return f"{name(one)} and {name(other)} both wrote {key}"
    if fact.kind == WW:
        return f"{name(one)} appended {value} to {key} before {name(other)} appended {_later(fact)}"
    if is_delete(fact.value):
        return f"{name(one)} deleted {key}, which {name(other)} did not find"
    did = "appended" if _is_list(observed, fact) else "wrote"
    return f"{name(one)} {did} {value} to {key}, which {name(other)} read"


def _stale(observed: Observed, stale: Fact, back: Fact, name: Naming) -> str:
    """Return that a transaction misses a write of another one, and why that precedes it."""
    reader, writer = observed.transactions[stale.before], observed.transactions[stale.after]
    missed, changed = _missed(observed, stale, name), _changed(observed, stale)
    if back.kind == PROCESS:
        return f"{missed}, which the same client had {changed} before, at event {writer.began}"
    if back.kind in (REALTIME, KEYTIME):
        return f"{missed}, which {name(writer)} had {changed} before {name(reader)} began"
    value, key = in_words(back.value), told_key(back.key)
    return (
        f"{missed}, which {name(writer)} {changed}, but also read that transaction's {value} from "
        f"{key}"
    )


def _missed(observed: Observed, fact: Fact, name: Naming) -> str:
    who = name(observed.transactions[fact.before])
    if _is_list(observed, fact):
        return f"{who} read {told_key(fact.key)} without {_later(fact)}"
    return f"{who} read {in_words(fact.value)} from {told_key(fact.key)}"


def _changed(observed: Observed, fact: Fact) -> str:
    if is_delete(fact.later):
        return "deleted"
    return "appended" if _is_list(observed, fact) else f"set to {_later(fact)}"


def _later(fact: Fact) -> str:
    return in_words(fact.later)


def _is_list(observed: Observed, fact: Fact) -> bool:
    versions = observed.versions.get(fact.key)
    return versions is not None and versions.is_list


def _because(observed: Observed, fact: Fact, name: Naming) -> list[str]:
    """Return why a version is later than the one that was read."""
    if not fact.because:
        return []
    if fact.kind == WW:
        ways = fact.because if fact.reader is None else fact.because[:-1]
        return [each for more in ways for each in _clauses(observed, more, name)]
    first = fact.because[0]
    source = observed.transactions[first.before]

    did = "deleted it" if is_delete(fact.value) else f"wrote {in_words(fact.value)}"

    def author(its: Transaction) -> str:
        return f"{name(its)}, which {did}," if its is source else name(its)

    is_told = (first.kind, first.key, first.value) == (WR, fact.key, fact.value)
    found = [_clause(observed, first, name if is_told else author)]
    found += _because(observed, first, name)
    return found + [each for more in fact.because[1:] for each in _clauses(observed, more, name)]


def _fitting(tell: Callable[[Naming], Sequence[str]]) -> str:
    """Return clauses as a sentence. One that gets too long lacks the times, then the last ones."""
    clauses = tell(naming())
    if len("; ".join(clauses)) > SENTENCE_MAX:
        clauses = tell(naming(timed=False))
    text = "; ".join(clauses)
    for count in range(min(len(clauses) - 1, SENTENCE_MAX), 1, -1):
        if len(text) <= SENTENCE_MAX:
            break
        text = f"{'; '.join(clauses[:count])}; and {len(clauses) - count} more"
    return text


# --- what is no cycle


class Missed(NamedTuple):
    """`reader` did not find `key`, which `writer` set to `value`."""

    reader: Transaction
    key: Hashable
    writer: Transaction
    value: Any


def unexplained(reads: Sequence[tuple[Transaction, Hashable, Any]]) -> str:
    """Return that no order explains some reads. `reads`: (transaction, key, value)."""
    return f"no transaction order explains that {_fitting(lambda name: _reads(reads, name))}"


def missed(missing: Sequence[Missed], reads: Sequence[tuple[Transaction, Hashable, Any]]) -> str:
    """Return that no order explains what was not found, together with some reads."""
    if len(missing) == 1 and not reads:
        (its,) = missing
        name = naming()
        return (
            f"{name(its.reader)} did not find {told_key(its.key)}, which {name(its.writer)} set to "
            f"{in_words(its.value)}: no delete or transaction order explains that"
        )

    def tell(name: Naming) -> list[str]:
        return [
            *(f"{name(its.reader)} did not find {told_key(its.key)}" for its in missing),
            *_reads(reads, name),
        ]

    return f"no transaction order explains that {_fitting(tell)}"


def _reads(reads: Sequence[tuple[Transaction, Hashable, Any]], name: Naming) -> list[str]:
    by_reader = [list(its) for _, its in groupby(reads, key=lambda read: read[0].began)]
    return [
        f"{name(its[0][0])} read "
        + " and ".join(f"{_seen(value)} from {told_key(key)}" for _, key, value in its)
        for its in by_reader
    ]


def _seen(value: Any) -> str:
    """Return what was read; of a list, its last element."""
    return (
        f"a list ending in {in_words(value[-1])}"
        if isinstance(value, tuple) and value
        else in_words(value)
    )


def anomaly(its: Anomaly) -> str:
    """Return what an anomaly is."""
    name = naming()
    who, *others = [name(each) for each in its.transactions]
    # Here nil is an element of a list, not the absence of a value.
    is_element = its.of_list and its.name in ("internal", "thin-air", "duplicate-elements")
    shown = [told(value) if is_element else in_words(value) for value in its.values]
    return _said(its).format(*shown, who=who, other="".join(others), key=told_key(its.key))


def _said(its: Anomaly) -> str:
    if its.name in _OF_DELETES and any(map(is_delete, its.values)):
        return _OF_DELETES[its.name]
    if not its.of_list or its.name not in _OF_LISTS:
        return _SAID[its.name]
    if its.name == "internal" and len(its.values) == 1:
        return "{who} read {key} without {0}, which it had appended before"
    if its.name == "non-repeatable-read" and None in its.values:
        grows = its.values[0] is None
        return (
            "{who} read {key} first "
            + ("without {1}" if grows else "with {0}")
            + (", and then with it" if grows else ", and then without it")
        )
    return _OF_LISTS[its.name]


_SAID: Final[Mapping[str, str]] = {
    "thin-air": "{who} read {0} from {key}, which was never written",
    "duplicate-elements": "{who} read {key} with {0} in it twice",
    "cyclic-versions": "{who} appended {0} to {key} before {1}, but {other} read {1} there without "
    "{0} before it",
    "G1a": "{who} read {0} from {key}, which {other} wrote in an aborted transaction",
    "G1b": "{who} read {0} from {key}, an intermediate value that {other} wrote before {1}",
    "dirty-update": "{who} read {key} with {1} after {0}, which {other} appended in an aborted "
    "transaction",
    "incompatible-order": "{who} read {key} with {0} as element {2}, where {other} read {1}",
    "future-read": "{who} read {0} from {key} before writing that value itself",
    "internal": "{who} read {1} from {key} after it had written {0}",
    "non-repeatable-read": "{who} read {0} and then {1} from {key}, which it had not changed",
    "lost-update": "{who} and {other} both read {0} from {key}, and set it to {1} and {2}",
}
_OF_DELETES: Final[Mapping[str, str]] = {
    "G1b": "{who} read {0} from {key}, which {other} wrote before it deleted it",
    "internal": "{who} read {1} from {key} after it had deleted it",
}
_OF_LISTS: Final[Mapping[str, str]] = {
    "internal": "{who} read {key} with {1} directly after its own {0}, although it had not "
    "appended {1} there",
    "non-repeatable-read": "{who} read {key} first with {0}, and then with {1} in its place",
    "lost-update": "{who} appended {1} to {key}, and {other} appended {2}: each read the list "
    "without the other's element",
}
