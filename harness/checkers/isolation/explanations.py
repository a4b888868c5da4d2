"""Explains isolation anomalies in English.

Each clause states one fact with its client, event and values, so that the reader can verify it in
the history. Only the relevant elements of a long list are mentioned.
"""

from collections.abc import Callable, Hashable, Mapping, Sequence
from itertools import groupby
from typing import Any, Final, NamedTuple

from harness.checkers.isolation.analysis import (
    INITIAL,
    AnalyzedHistory,
    Anomaly,
    Transaction,
    is_delete,
    key_text,
    value_or_nothing,
    value_text,
)
from harness.checkers.isolation.dependency_facts import Fact
from harness.checkers.isolation.graph import KEYTIME, PROCESS, REALTIME, RW, WR, WW
from harness.wording.names import client_name

MAX_SENTENCE_CHARS: Final = 228  # a target length, which long values can exceed
# A cycle is incomprehensible without all its clauses, so few are abbreviated.
MAX_CLAUSES: Final = 8


TransactionNamer = Callable[[Transaction], str]


def transaction_namer(*, timed: bool = True) -> TransactionNamer:
    """Return a function that names a transaction by its client and event.

    With `timed`, the first mention of each transaction includes its time.
    """
    mentioned: set[int] = set()

    def name(txn: Transaction) -> str:
        is_new = txn.began not in mentioned
        mentioned.add(txn.began)
        return txn.who if timed and is_new else f"{client_name(txn.process)} (event {txn.began})"

    return name


# --- explanations of dependency cycles


def explain_cycle(observed: AnalyzedHistory, facts: Sequence[Fact]) -> tuple[str, list[int]]:
    """Explain a cycle in one sentence. Also return all transactions that its clauses can name."""
    every = [each for fact in facts for each in fact.all()]
    shown = {t for fact in every for t in (fact.before, fact.after, fact.reader or INITIAL)}
    # The order of two appends is visible only in the read that revealed it, so show that read.
    shown |= {observed.versions[fact.key].reader for fact in every if fact.kind == WW}
    # Start at an rw edge, if any, so that the sentence begins with the read that missed a write.
    begin = next((i for i, fact in enumerate(facts) if fact.kind == RW), 0)
    facts = [*facts[begin:], *facts[:begin]]
    sentence = _join_clauses(lambda name: _cycle_clauses(observed, facts, name))
    return sentence, sorted(shown - {INITIAL})


def _cycle_clauses(
    observed: AnalyzedHistory, facts: Sequence[Fact], name: TransactionNamer
) -> list[str]:
    back = facts[-1]
    is_stale = len(facts) == 2 and facts[0].kind == RW and not back.kind & (RW | WW)
    if is_stale and not is_delete(back.value):
        return [
            _describe_stale_read(observed, facts[0], facts[1], name),
            *_version_order_clauses(observed, facts[0], name),
        ]
    if len(facts) == 2 and facts[0].reader is not None and facts[0].reader == facts[1].reader:
        return [_describe_fractured_read(observed, facts[0], facts[1], name)]
    return [each for fact in facts for each in _describe_fact_with_premises(observed, fact, name)]


def _describe_fractured_read(
    observed: AnalyzedHistory, one: Fact, other: Fact, name: TransactionNamer
) -> str:
    """Describe a fractured read, which mixes the writes of two transactions to the same two keys.

    `one` and `other` are the ww edges that the read implies for the two keys.
    """
    reader, first, second = (
        observed.transactions[t] for t in (one.reader or 0, one.before, one.after)
    )
    seen = f"{value_or_nothing(other.later)} from {key_text(other.key)}"
    seen += f" and {_later_value_text(one)} from {key_text(one.key)}"
    return (
        f"{name(reader)} read {seen}, but {name(first)} set them to "
        f"{value_or_nothing(other.later)} and {value_or_nothing(one.value)}, and "
        f"{name(second)} to {value_or_nothing(other.value)} and {_later_value_text(one)}"
    )


def explain_edge(observed: AnalyzedHistory, fact: Fact) -> str:
    """Explain one edge, calling its two transactions `it` and `the second`."""
    name = transaction_namer()
    one, other = observed.transactions[fact.before], observed.transactions[fact.after]
    names = {one.began: "it", other.began: "the second"}
    return "; ".join(
        _describe_fact_with_premises(observed, fact, lambda txn: names.get(txn.began) or name(txn))
    )


def _describe_fact_with_premises(
    observed: AnalyzedHistory, fact: Fact, name: TransactionNamer
) -> list[str]:
    return [_describe_fact(observed, fact, name), *_version_order_clauses(observed, fact, name)]


def _describe_fact(observed: AnalyzedHistory, fact: Fact, name: TransactionNamer) -> str:
    """Describe a dependency edge, without the edges from which it was derived."""
    one, other = observed.transactions[fact.before], observed.transactions[fact.after]
    reader = observed.transactions[fact.reader or INITIAL]
    if fact.kind == REALTIME:
        return f"{name(one)} had ended before {name(other)} began"
    if fact.kind == KEYTIME:
        both = f"both used {key_text(fact.key)}"
        return f"{name(one)} had ended before {name(other)} began, and {both}"
    if fact.kind == PROCESS:
        return f"{name(one)} came before {name(other)} in the same session"
    if fact.kind == RW:
        return (
            f"{_describe_missed_write(observed, fact, name)}, which {name(other)} "
            f"{_write_verb_phrase(observed, fact)}"
        )
    key, value = key_text(fact.key), value_or_nothing(fact.value)
    if fact.reader is not None:
        read = f"{name(other)} wrote {_later_value_text(fact)}, which {name(reader)} read"
        return f"{name(one)} must have written {value} to {key} before {read}"
    if fact.kind == WW and fact.because:
        return f"{name(one)} and {name(other)} both wrote {key}"
    if fact.kind == WW:
        # The edge is a position in the list. It does not tell which append happened first.
        reader = observed.transactions[observed.versions[fact.key].reader]
        lists = [seen or () for kind, k, seen in reader.steps if (kind, k) == ("r", fact.key)]
        has_both = any(fact.value in seen and fact.later in seen for seen in lists)
        return (
            f"{name(one)} appended {value} to {key}, and {name(reader)} read it "
            f"{'ahead of' if has_both else 'but not'} "
            f"{_later_value_text(fact)}, which {name(other)} appended"
        )
    if is_delete(fact.value):
        return f"{name(one)} deleted {key}, which {name(other)} did not find"
    did = "appended" if _is_list_key(observed, fact) else "wrote"
    return f"{name(one)} {did} {value} to {key}, which {name(other)} read"


def _describe_stale_read(
    observed: AnalyzedHistory, stale: Fact, back: Fact, name: TransactionNamer
) -> str:
    """Describe a read that missed the write of a transaction that precedes it."""
    reader, writer = observed.transactions[stale.before], observed.transactions[stale.after]
    missed, changed = (
        _describe_missed_write(observed, stale, name),
        _write_verb_phrase(observed, stale),
    )
    if back.kind == PROCESS:
        return f"{missed}, which the same client had {changed} before, at event {writer.began}"
    if back.kind in (REALTIME, KEYTIME):
        return f"{missed}, which {name(writer)} had {changed} before {name(reader)} began"
    value, key = value_or_nothing(back.value), key_text(back.key)
    return (
        f"{missed}, which {name(writer)} {changed}, but also read that transaction's {value} from "
        f"{key}"
    )


def _describe_missed_write(observed: AnalyzedHistory, fact: Fact, name: TransactionNamer) -> str:
    reader = name(observed.transactions[fact.before])
    if _is_list_key(observed, fact):
        return f"{reader} read {key_text(fact.key)} without {_later_value_text(fact)}"
    return f"{reader} read {value_or_nothing(fact.value)} from {key_text(fact.key)}"


def _write_verb_phrase(observed: AnalyzedHistory, fact: Fact) -> str:
    if is_delete(fact.later):
        return "deleted"
    return "appended" if _is_list_key(observed, fact) else f"set to {_later_value_text(fact)}"


def _later_value_text(fact: Fact) -> str:
    return value_or_nothing(fact.later)


def _is_list_key(observed: AnalyzedHistory, fact: Fact) -> bool:
    versions = observed.versions.get(fact.key)
    return versions is not None and versions.is_list


def _version_order_clauses(
    observed: AnalyzedHistory, fact: Fact, name: TransactionNamer
) -> list[str]:
    """Return clauses that explain why a version is later than the one that was read."""
    if not fact.because:
        return []
    if fact.kind == WW:
        premises = fact.because if fact.reader is None else fact.because[:-1]
        return [
            each
            for premise in premises
            for each in _describe_fact_with_premises(observed, premise, name)
        ]
    first = fact.because[0]
    source = observed.transactions[first.before]

    did = "deleted it" if is_delete(fact.value) else f"wrote {value_or_nothing(fact.value)}"

    def name_with_write(txn: Transaction) -> str:
        return f"{name(txn)}, which {did}," if txn is source else name(txn)

    mentions_write = (first.kind, first.key, first.value) == (WR, fact.key, fact.value)
    found = [_describe_fact(observed, first, name if mentions_write else name_with_write)]
    found += _version_order_clauses(observed, first, name)
    return found + [
        each
        for premise in fact.because[1:]
        for each in _describe_fact_with_premises(observed, premise, name)
    ]


def _join_clauses(make_clauses: Callable[[TransactionNamer], Sequence[str]]) -> str:
    """Join clauses into a sentence. If it is too long, drop the times, then the last clauses."""
    clauses = make_clauses(transaction_namer())
    if len("; ".join(clauses)) > MAX_SENTENCE_CHARS:
        clauses = make_clauses(transaction_namer(timed=False))
    if len(clauses) > MAX_CLAUSES:
        shown = MAX_CLAUSES // 2
        clauses = [*clauses[:shown], f"{len(clauses) - shown} further steps are omitted"]
    return "; ".join(clauses)


# --- explanations of non-cyclic anomalies


class MissedKey(NamedTuple):
    """`reader` did not find `key`, which `writer` set to `value`."""

    reader: Transaction
    key: Hashable
    writer: Transaction
    value: Any


def describe_unexplained_reads(reads: Sequence[tuple[Transaction, Hashable, Any]]) -> str:
    """Return a sentence that no transaction order explains the (transaction, key, value) reads."""
    return (
        "no transaction order explains that "
        f"{_join_clauses(lambda name: _read_clauses(reads, name))}"
    )


def describe_missing_keys(
    missing: Sequence[MissedKey], reads: Sequence[tuple[Transaction, Hashable, Any]]
) -> str:
    """Return a sentence that no transaction order explains the missing keys and the reads."""
    if len(missing) == 1 and not reads:
        (miss,) = missing
        name = transaction_namer()
        return (
            f"{name(miss.reader)} did not find {key_text(miss.key)}, which {name(miss.writer)} "
            f"set to {value_or_nothing(miss.value)}: no delete or transaction order explains that"
        )

    def make_clauses(name: TransactionNamer) -> list[str]:
        return [
            *(f"{name(miss.reader)} did not find {key_text(miss.key)}" for miss in missing),
            *_read_clauses(reads, name),
        ]

    return f"no transaction order explains that {_join_clauses(make_clauses)}"


def _read_clauses(
    reads: Sequence[tuple[Transaction, Hashable, Any]], name: TransactionNamer
) -> list[str]:
    by_reader = [list(group) for _, group in groupby(reads, key=lambda read: read[0].began)]
    return [
        f"{name(group[0][0])} read "
        + " and ".join(
            f"{_describe_read_result(value)} from {key_text(key)}" for _, key, value in group
        )
        for group in by_reader
    ]


def _describe_read_result(value: Any) -> str:
    """Describe the result of a read. A list is identified by its last element."""
    return (
        f"a list ending in {value_or_nothing(value[-1])}"
        if isinstance(value, tuple) and value
        else value_or_nothing(value)
    )


def explain_anomaly(found: Anomaly) -> str:
    """Explain a non-cyclic anomaly in one sentence."""
    name = transaction_namer()
    who, *others = [name(each) for each in found.transactions]
    # Here nil is an element of a list, not the absence of a value.
    is_element = found.of_list and found.name in ("internal", "thin-air", "duplicate-elements")
    shown = [value_text(value) if is_element else value_or_nothing(value) for value in found.values]
    return _anomaly_template(found).format(
        *shown, who=who, other="".join(others), key=key_text(found.key)
    )


def _anomaly_template(found: Anomaly) -> str:
    if found.reported_name == "phantom-read":
        if found.values[0] is None:
            return "{who} read {1} from {key}, a row that its earlier select had not returned"
        return "{who} read {0} from {key}, a row that its later select did not return"
    if found.name in _DELETE_TEMPLATES and any(map(is_delete, found.values)):
        return _DELETE_TEMPLATES[found.name]
    if not found.of_list or found.name not in _LIST_TEMPLATES:
        return _TEMPLATES[found.name]
    if found.name == "internal" and len(found.values) == 1:
        return "{who} read {key} without {0}, which it had appended before"
    if found.name == "non-repeatable-read" and None in found.values:
        grows = found.values[0] is None
        return (
            "{who} read {key} first "
            + ("without {1}" if grows else "with {0}")
            + (", and then with it" if grows else ", and then without it")
        )
    return _LIST_TEMPLATES[found.name]


_TEMPLATES: Final[Mapping[str, str]] = {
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
_DELETE_TEMPLATES: Final[Mapping[str, str]] = {
    "G1b": "{who} read {0} from {key}, which {other} wrote before it deleted it",
    "internal": "{who} read {1} from {key} after it had deleted it",
}
_LIST_TEMPLATES: Final[Mapping[str, str]] = {
    "internal": "{who} read {key} with {1} directly after its own {0}, although it had not "
    "appended {1} there",
    "non-repeatable-read": "{who} read {key} first with {0}, and then with {1} in its place",
    "lost-update": "{who} appended {1} to {key}, and {other} appended {2}: each read the list "
    "without the other's element",
}
