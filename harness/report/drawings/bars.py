"""Describes operations briefly, for the labels of the bars in a drawing."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from harness.checkers.accesses import is_transaction
from harness.checkers.linearizability.entry import Entry
from harness.checkers.linearizability.operation_text import (
    LOCK_OPERATIONS,
    PAST_TENSE,
    action_text,
    command_text,
    is_command,
)
from harness.history.columns import OPEN, freeze
from harness.history.operations import Pair
from harness.inputs.known_secrets import conceal
from harness.report.drawings.text_metrics import escape
from harness.wording.names import client_name
from harness.wording.sentences import format_count, format_value

MAX_STEPS: Final = 4  # limits the reads and writes of a transaction that a label shows
MAX_CITED_STEPS: Final = 24  # replaces MAX_STEPS for the keys that a counterexample cites
# limits the value in a tooltip; the table of operations shows more of it
MAX_VALUE_CHARS: Final = 200
MAX_LIST_ITEMS: Final = 4  # a longer list is summarized
STEP_NAMES: Final = {"r": "read", "w": "write"}
# Kinds of operation (`f`) whose value is never labelled as an [argument, result] pair, even if it
# is a two-element list.
PLAIN_LABEL_FUNCTIONS: Final = frozenset({"write", "put", "get", "append", "add", "set"})
OUTCOME_NOTES: Final = {"fail": "failed", "info": "outcome unknown"}


class Operation(msgspec.Struct, frozen=True, kw_only=True):
    """An operation of a history, with the labels and times needed to draw it as a bar.

    Attributes:
        index, end: The history indices of its invocation and completion. `end` is None if the
            operation may take effect at any later time.
        call, ret: The times of its invocation and completion, in ns.
        kind: `read`, `write`, `open` (indeterminate), or `stuck` if no order explains it.
        lines: The label, which says what the operation did.
        at: The node that replied.
        ending: A note on the outcome, such as "failed".
        whole: The full description, for the tooltip.
        values: The values that it read and wrote, as text.
        place: Its position in an order of operations, if it has one.
        parts: The label lines of each occurrence, if the operation occurs twice in an order, as
            when a lock is acquired and its lease later expires.
        expiry: The label lines of an expiry that the checker inferred from the operation's TTL.
        client: The display name of its client, if that is not derived from `process` alone.
        meaning: The label in the model's terms, if `lines` are commands and replies.
        remark: What the reply shows, such as "41 is missing".
        is_numbered: Whether the label has `index`, because the text cites operations as events.
        key: The name of its key, if the label does not have it.
    """

    index: int
    end: int | None
    call: int
    ret: int | None
    process: str
    kind: str
    lines: list[str]
    at: str
    ending: str
    whole: str
    values: tuple[str, ...] = ()
    place: str = ""
    parts: tuple[list[str], ...] = ()
    expiry: Sequence[str] = ()
    client: str = ""
    meaning: Sequence[str] = ()
    remark: str = ""
    is_numbered: bool = False
    key: str = ""

    @property
    def label_lines(self) -> list[str]:
        """The lines of the label, prefixed with the operation's position in the order."""
        first, *others = self.lines
        return [f"{self.place}. {first}" if self.place else first, *others]

    @property
    def lane(self) -> str:
        return self.client or client_name(self.process)

    @property
    def who(self) -> str:
        return f"{self.lane} {self.at}".rstrip()

    @property
    def name(self) -> str:
        """The client and the event of the invocation, as a checker's sentence cites them."""
        return f"{self.lane} (event {self.index})"

    @property
    def event(self) -> str:
        return f"event {self.index}" if self.is_numbered else ""

    @property
    def notes(self) -> list[str]:
        """The note below the label: the key, the event, the node and the outcome."""
        notes = ", ".join(filter(None, [self.key, self.event, self.at, self.ending]))
        return [notes] if notes else []


def operation(
    pair: Pair,
    evidence: Mapping[str, Any] | None = None,
    *,
    stuck: bool = False,
    did: str = "",
    keys: Collection[str] = (),
    keyed: bool = False,
) -> Operation:
    """Prepare an operation of a history for drawing.

    Args:
        evidence: The operation as the check's counterexample describes it, if that differs from the
            history.
        did: A label supplied by the check.
        keys: The keys whose reads and writes are shown for a transaction; all keys if empty.
        keyed: Whether the value is a [key, value] pair.
    """
    invoke, done = pair.invoke, pair.done
    evidence = evidence or {"f": invoke.f, "value": pair.value, "outcome": pair.type}
    is_list = isinstance(evidence["value"], list)
    is_expiry = evidence["f"] == "expire" and invoke.f != "expire"  # inferred from a TTL
    if is_expiry and invoke.f not in LOCK_OPERATIONS:
        expiring = evidence["value"][0] if is_list and evidence["value"] else "the value"
        did = did or f"{expiring} may expire"
    if keyed:
        key, value = evidence["value"]
        did, _, rest = operation_label_lines({**evidence, "value": value})[0].partition(" ")
        did = f"{did} {key}: {rest}"
    completed = done is not None and pair.type != "info"
    node = (done or invoke).node
    at, ending = f"at {node}" if node else "", OUTCOME_NOTES.get(pair.type, "")
    error = "" if done is None or done.error is None else f": {done.error}"
    lines = (
        [did or _result_label(evidence, invoke.index)]
        if did or _has_result(evidence)
        else operation_label_lines(evidence, keys)
    )
    kind = (
        "stuck"
        if stuck
        else "open"
        if not completed
        else "read"
        if is_read_only(evidence)
        else "write"
    )
    description = f"{client_name(invoke.process)} {at}: {', '.join([*lines, ending])}{error}"
    return Operation(
        index=invoke.index,
        end=done.index if completed and done is not None else None,
        call=invoke.time,
        ret=done.time if completed and done is not None else None,
        process=str(invoke.process),
        kind=kind,
        lines=lines,
        expiry=lines if is_expiry else (),
        at=at,
        ending=ending,
        whole=f"{description}\nvalue {conceal(str(pair.value))[:MAX_VALUE_CHARS]}",
        values=tuple(sorted(set(_nested_scalars(evidence["value"])))),
    )


def _has_result(evidence: Mapping[str, Any]) -> bool:
    """Return whether an operation's value is an [argument, result] pair."""
    f, value = evidence["f"], evidence["value"]
    return (
        f in PAST_TENSE.keys() - PLAIN_LABEL_FUNCTIONS
        and isinstance(value, list)
        and len(value) == 2
    )


def _result_label(evidence: Mapping[str, Any], index: int) -> str:
    entry = Entry(
        evidence["f"], freeze(evidence["value"]), evidence["outcome"] == "ok", index, OPEN
    )
    # Prefer the description that the checker supplied, which uses its model's wording.
    return str(evidence.get("did") or action_text(entry))


def is_read_only(evidence: Mapping[str, Any]) -> bool:
    """Return whether an operation only read."""
    steps = evidence["value"]
    if is_transaction(steps):
        return all(what in ("r", "read") for what, _, _ in steps)
    return evidence["f"] in ("read", "get", "contains")


def label(evidence: Mapping[str, Any]) -> str:
    """Return what an operation did, in one line."""
    return ", ".join(operation_label_lines(evidence))


def operation_label_lines(evidence: Mapping[str, Any], keys: Collection[str] = ()) -> list[str]:
    """Return the label of an operation, such as `write 3`, `read 7` or `cas 1 to 2`.

    A transaction gets a line for each read or write, limited to `keys` if they are given.
    """
    f, value, known = evidence["f"], evidence["value"], evidence["outcome"] == "ok"
    if "label" in evidence:  # set by a user-defined check
        return [str(evidence["label"])]
    if f == "watched" and _is_watch_transaction(value):
        return _watch_label_lines(value, known=known)
    if isinstance(value, list) and is_command(freeze(value)):
        return [command_text(value[0]) + (f": {_summarize_value(value[1])}" if known else "")]
    if f == "listen" and known and _are_subscriptions(value):
        return [
            f"{name} received {_summarize_value(each.get('heard'))}" for name, each in value.items()
        ] or [f]
    if is_transaction(value):
        return _transaction_label_lines(value, keys, known=known)
    if isinstance(value, dict) and "amount" in value:
        which = f" {value['number']}:" if "number" in value else ""
        return [f"transfer{which} {value['amount']} from {value['from']} to {value['to']}"]
    if f.startswith("cas") and isinstance(value, list) and len(value) in (2, 3):
        old, new, *seen = map(_summarize_value, value)
        return [f"cas {old} to {new}" + (f", saw {seen[0]}" if seen and seen != [old] else "")]
    if f in ("append", "add") and isinstance(value, list) and len(value) == 2 and known:
        return [
            f"{f} {format_value(value[0])}"
            + (
                ""
                if value[1] is None or value[1] is True
                else f", got {_summarize_value(value[1])}"
            )
        ]
    if value is None and not known:
        return [f]
    return [f"{f} {_summarize_value(value)}"]


def _are_subscriptions(value: Any) -> bool:
    return isinstance(value, dict) and all(isinstance(each, dict) for each in value.values())


def _is_watch_transaction(value: Any) -> bool:
    """Return whether a value is [["WATCH", key, command, queued command], replies, …]."""
    match value:
        case [["WATCH", _, [*_], [*_]], [_, _] | None, *_]:
            return True
    return False


def _watch_label_lines(value: Sequence[Any], *, known: bool) -> list[str]:
    (_, key, first, inside), replies = value[:2]
    before, executed = command_text(first), f"EXEC of {command_text(inside)}"
    if known and replies:
        before += f": {_summarize_value(replies[0])}"
        executed += ": aborted" if replies[1] is None else f": {_summarize_value(replies[1])}"
    return [f"WATCH {key}", before, executed]


def _transaction_label_lines(
    steps: Sequence[Any], keys: Collection[str], *, known: bool
) -> list[str]:
    cited = [step for step in steps if str(step[1]) in keys]
    relevant, limit = (cited, MAX_CITED_STEPS) if cited else (steps, MAX_STEPS)
    lines = [
        f"{STEP_NAMES.get(what, what)} {key}: {_summarize_value(each)}"
        for what, key, each in relevant
        if known or what not in ("r", "read")
    ] or ["read-only"]
    more = len(lines) - limit
    return lines if more <= 1 else [*lines[:limit], f"and {more} more steps"]


def _summarize_value(value: Any) -> str:
    if value is None or value == []:
        return "nothing"
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, dict):
        return ", ".join(f"{key}: {_summarize_value(each)}" for key, each in value.items())
    if isinstance(value, list):
        if len(value) > MAX_LIST_ITEMS:
            return f"{format_count(len(value), 'value')}, last {_summarize_value(value[-1])}"
        return " ".join(map(_summarize_value, value))
    return format_value(value)


def _nested_scalars(value: Any) -> Iterator[str]:
    """Yield the scalars nested in a value, except the keys of a transaction."""
    if is_transaction(value):
        for _, _, each in value:
            yield from _nested_scalars(each)
    elif isinstance(value, list):
        for each in value:
            yield from _nested_scalars(each)
    elif isinstance(value, str | int | float) and not isinstance(value, bool):
        yield format_value(value)


_TOKEN_CHAR: Final = r"[^\s,;:()\[\]]"
# Matches a token of a label that may be a value. A token before a colon or after the word `key` is
# a key, so it does not match. Nor do the numbers of clients, events and omitted commands.
_TOKEN: Final = re.compile(
    rf"(?<!{_TOKEN_CHAR})(?<!key )(?<!client )(?<!event )"
    rf"({_TOKEN_CHAR}+)(?!{_TOKEN_CHAR}|:| commands? not)"
)


class ValueHighlighter:
    """Gives each value in a drawing's labels an id, so that equal values light up together."""

    def __init__(self, numbers: Mapping[str, int]) -> None:
        self._numbers = numbers

    @classmethod
    def of(cls, operations: Iterable[Operation]) -> ValueHighlighter:
        """Assign an id to each read or written value that appears in the operations' labels."""
        listed = list(operations)
        known = frozenset[str]().union(*(o.values for o in listed))
        tokens = dict.fromkeys(
            token for o in listed for line in o.lines for token in _TOKEN.findall(line)
        )
        return cls({token: i for i, token in enumerate(tokens) if token in known})

    def of_operation(self, o: Operation) -> list[int]:
        """Return the ids of the values in an operation's label, for highlighting equal values."""
        tokens = dict.fromkeys(token for line in o.lines for token in _TOKEN.findall(line))
        return [self._numbers[token] for token in tokens if token in self._numbers]

    def marked(self, text: str, tag: str) -> str:
        """Return `text` as HTML or SVG, with each value wrapped in `tag`."""
        return "".join(
            f'<{tag} class="value" data-value="{self._numbers[part]}">{escape(part)}</{tag}>'
            if part in self._numbers
            else str(escape(part))
            for part in _TOKEN.split(text)
        )
