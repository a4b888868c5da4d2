"""Describes an operation in English, such as `client 1 wrote 3 at n1`.

Shrinking removes irrelevant values from the operations of a counterexample. The descriptions of
reads use the recorded result instead, so that they match the history.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Final

from harness.checkers.linearizability.entry import Entry
from harness.history.columns import DIFFERED, freeze
from harness.models.bank import TRANSFERS, Bank
from harness.models.base import Model, Registers
from harness.models.lease import Lease
from harness.models.semaphore import Semaphore
from harness.models.transactions import READS, in_group
from harness.wording.names import client_name
from harness.wording.sentences import MAX_LISTED_VALUES, format_count, format_value

PAST_TENSE: Final = {
    "write": "wrote",
    "put": "put",
    "get": "got",
    "append": "appended",
    "add": "added",
    "remove": "removed",
    "enqueue": "enqueued",
    "dequeue": "dequeued",
    "push": "pushed",
    "pop": "popped",
    "insert": "inserted",
    "acquire": "acquired",
    "release": "released",
    "set": "set",
    "delete": "deleted",
    "contains": "checked for",
    "expire": "had set the expiring value",
    "remove-min": "removed",
    "pop-min": "popped",
    "publish": "published",
}
# Operations that return the element that they remove.
REMOVALS: Final = frozenset({"dequeue", "pop", "remove-min", "pop-min"})
LOCK_OPERATIONS: Final = frozenset({"acquire", "release"})  # operations whose key is a lock


def noun_of_key(fs: Iterable[str], model: Model | None = None) -> str:
    """Return the noun for the object of the operations named in `fs`: `lock` or `key`."""
    return "key" if LOCK_OPERATIONS.isdisjoint(fs) or isinstance(model, Semaphore) else "lock"


def describe_operation(e: Entry) -> str:
    """Describe an operation with its client and node, such as `client 1 wrote 3 at n1`."""
    return f"{client_and_action(e)}{node_suffix(e)}"


def client_and_action(e: Entry) -> str:
    """Describe an operation with its client, such as `client 1 wrote 3`. An expiry has none."""
    if is_expiry(e):
        return action_text(e)
    client = client_name(e.pair.invoke.process) if e.pair is not None else "a client"
    return f"{client} {action_text(e)}"


def is_expiry(e: Entry) -> bool:
    """Return whether an entry is the end of a TTL, which the checker infers and no client sends."""
    return e.f == "expire" and (e.value is None or _is_pair(e.value))


def node_suffix(e: Entry) -> str:
    node = e.pair.done.node if e.pair is not None and e.pair.done is not None else None
    return f" at {node}" if node else ""


def recorded_value(e: Entry) -> Any:
    """Return the value of an operation as the history recorded it.

    If keys are independent, the key is stripped. For a transaction, that key names an independent
    group of keys, and becomes the prefix of the keys within the transaction.
    """
    assert e.pair is not None
    value = e.pair.value
    return in_group(*value) if e.keyed else value


def shown_value(e: Entry) -> Any:
    """Return the recorded value, or the entry's own value if a checker rewrote the operation."""
    assert e.pair is not None
    return recorded_value(e) if e.f == e.pair.invoke.f else e.value


def abbreviate(state: Any) -> str:
    """Format a state or a value for a sentence, with `nothing` for nil or an empty collection."""
    return "nothing" if state in (None, (), frozenset()) else format_value(state)


def action_text(e: Entry) -> str:
    """Describe an operation's action, such as `wrote 3` or `compared and set 1 to 2`.

    Terms of one model, such as *lease* or *transfer*, are used only for that model. An entry
    without a model is an operation of a built-in workload, and is identified by its name.
    """
    value = _value_as_recorded(e)
    # Registers come first, because a register may hold a value that looks like a command or a
    # transaction. Those two are recognized by their shape, whatever the operation is called.
    if _is_register(e.model) and e.f in ("read", "write") and e.pair is not None:
        return f"{PAST_TENSE.get(e.f, e.f)} {abbreviate(freeze(shown_value(e)))}"
    if sent_command(e):
        sent = f"sent {command_text(value[0])}"
        return f"{sent} and got {_reply_text(value[1])}" if e.known else sent
    if _is_transaction(value):
        return _transaction_text(e, value)
    if e.f == "read":
        return _read_text(e)
    describe = _DESCRIBERS.get("cas" if e.f.startswith("cas") else e.f, _generic_text)
    return describe(e, value)


def _value_as_recorded(e: Entry) -> Any:
    """Return the entry's value, in the form that the history recorded if the two are equal.

    The checker stores equal values only once, and Python considers [0, True] equal to [False, 1].
    """
    if e.pair is not None and (recorded := freeze(shown_value(e))) == e.value:
        return recorded
    return e.value


def _generic_text(e: Entry, value: Any) -> str:
    """Describe an operation as a verb and a value, such as `enqueued 3`."""
    verb = PAST_TENSE.get(e.f, e.f)
    if value is None and e.f in LOCK_OPERATIONS:  # a plain lock takes no argument
        return verb
    if value is None and not e.known and e.f in REMOVALS:  # `nothing` would mean that it was empty
        return f"{verb} an unknown value"
    return f"{verb} {abbreviate(value)}"


def _is_pair(value: Any) -> bool:
    return isinstance(value, tuple) and len(value) == 2


def _has_result(e: Entry, value: Any) -> bool:
    """Return whether the value is [argument, result]. Without a reply, it is only an argument."""
    return e.known and _is_pair(value)


def _describe_cas(e: Entry, value: Any) -> str:
    """Describe a compare-and-set, whose value is [expected, new] or [expected, new, seen]."""
    if not isinstance(value, tuple) or len(value) not in (2, 3):
        return _generic_text(e, value)
    expected, new = value[:2]
    if e.known and len(value) == 3:
        seen = value[2]
        if seen is DIFFERED:
            return f"compared with {abbreviate(expected)} and saw another value"
        if seen != expected:
            return f"compared with {abbreviate(expected)} and saw {abbreviate(seen)}"
    return f"compared and set {abbreviate(expected)} to {abbreviate(new)}"


def _describe_transfer(e: Entry, value: Any) -> str:
    """Describe a bank transfer. The `transfer` of another model may have any shape."""
    if not isinstance(e.model, Bank | None):
        return _generic_text(e, value)
    return _transfer_text(dict(value))


def _describe_contains(e: Entry, value: Any) -> str:
    """Describe a membership test, whose value is [element, whether it was present]."""
    if not _has_result(e, value):
        return _generic_text(e, value)
    element, is_present = value
    return f"found {format_value(element)} {'present' if is_present else 'absent'}"


def _describe_element_change(e: Entry, value: Any) -> str:
    """Describe an append, an add or a remove, whose value is [element, result]."""
    if not _has_result(e, value):
        return _generic_text(e, value)
    element, result = value
    return f"{PAST_TENSE[e.f]} {format_value(element)}{_result_suffix(e.f, result)}"


def _describe_push(e: Entry, value: Any) -> str:
    """Describe a push, whose value is [element, length of the list afterwards or nil]."""
    if not _has_result(e, value):
        return _generic_text(e, value)
    element, length = value
    suffix = "" if length is None else f" (length {format_value(length)})"
    return f"pushed {format_value(element)}{suffix}"


def _is_lease_reply(e: Entry, value: Any) -> bool:
    """Return whether the value is a lease's [owner, result]. Other locks have their own shapes."""
    return _has_result(e, value) and isinstance(e.model, Lease | None)


def _describe_acquire(e: Entry, value: Any) -> str:
    """Describe a request for a lease, whose value is [owner, token or nil if it was refused]."""
    if not _is_lease_reply(e, value):
        return _generic_text(e, value)
    owner, token = format_value(value[0]), value[1]
    if token is None:
        return f"failed to acquire the lock for owner {owner}"
    return f"acquired the lock for owner {owner} with token {format_value(token)}"


def _describe_release(e: Entry, value: Any) -> str:
    """Describe the release of a lease, whose value is [owner, whether it succeeded]."""
    if not _is_lease_reply(e, value):
        return _generic_text(e, value)
    owner, succeeded = format_value(value[0]), value[1]
    if succeeded:
        return f"released the lock as owner {owner}"
    return f"failed to release the lock as owner {owner}"


def _describe_expiry(e: Entry, value: Any) -> str:
    """Describe an expiry as *due*: no client observes it, and the checker infers it from a TTL."""
    if not is_expiry(e):
        return _generic_text(e, value)
    if value is None:
        return "the value was due to expire"
    if isinstance(e.model, Lease):
        return f"the lease of owner {format_value(value[0])} was due to expire"
    return f"{format_value(value[0])} was due to expire"


# The operations that have their own wording, by name. `cas` stands for every name that begins with
# it. A custom model may reuse a name, so a value of an unexpected shape gets `_generic_text`.
_DESCRIBERS: Final[Mapping[str, Callable[[Entry, Any], str]]] = {
    "cas": _describe_cas,
    **dict.fromkeys(TRANSFERS, _describe_transfer),
    "contains": _describe_contains,
    "append": _describe_element_change,
    "add": _describe_element_change,
    "remove": _describe_element_change,
    "push": _describe_push,
    "acquire": _describe_acquire,
    "release": _describe_release,
    "expire": _describe_expiry,
}


def _transfer_text(transfer: dict[str, Any]) -> str:
    between = f"{transfer['from']} to {transfer['to']}"
    after = transfer.get("balances") or ()
    left = f", which left {' and '.join(map(format_value, after))}" if after else ""
    if transfer["amount"] == 0:
        return f"found insufficient funds to transfer from {between}{left.replace('left', 'had')}"
    return f"transferred {transfer['amount']} from {between}{left}"


def _result_suffix(f: str, result: Any) -> str:
    """Return the text to append for an operation's result.

    A boolean result reports whether the collection changed.
    """
    if isinstance(result, bool):
        return "" if result else f", which was already {'absent' if f == 'remove' else 'present'}"
    return "" if result is None else f" (result {format_value(result)})"


def _read_text(e: Entry) -> str:
    if e.pair is not None and isinstance(mapping := recorded_value(e), dict):
        return "read " + ", ".join(f"{key}: {abbreviate(freeze(v))}" for key, v in mapping.items())
    recorded = freeze(recorded_value(e)) if e.pair is not None and e.known else e.value
    if (
        isinstance(e.value, tuple)
        and isinstance(recorded, tuple)
        and len(recorded) > MAX_LISTED_VALUES
    ):
        among = (
            f", {abbreviate(e.value)} among them"
            if e.value and len(e.value) < len(recorded)
            else ""
        )
        return f"read {format_count(len(recorded), 'value')}{among}"
    return f"read {abbreviate(recorded)}"


def _is_transaction(value: Any) -> bool:
    return (
        isinstance(value, tuple)
        and bool(value)
        and all(
            isinstance(s, tuple) and len(s) == 3 and s[0] in (*READS, *_WRITE_TEMPLATES)
            for s in value
        )
    )


_WRITE_TEMPLATES: Final = {
    "w": "wrote {} to {}",
    "write": "wrote {} to {}",
    "append": "appended {} to {}",
}


def _transaction_text(e: Entry, steps: Sequence[Any]) -> str:
    """Describe a transaction, such as `read nothing from x and wrote 1 to y`.

    The text shows the micro-operations as recorded, but only for the keys that remain in `steps`
    after shrinking.
    """
    keys = {key for _, key, _ in steps}
    if e.pair is not None:
        recorded_steps: Any = freeze(e.pair.value[1] if e.keyed else e.pair.value)
        steps = [step for step in recorded_steps if step[1] in keys]
        steps = in_group(e.pair.value[0], steps) if e.keyed else steps
    done = []
    for kind, key, value in steps:
        if kind not in READS:
            done.append(_WRITE_TEMPLATES[kind].format(abbreviate(value), key))
        elif e.known:
            done.append(f"read {abbreviate(value)} from {key}")
    return " and ".join([", ".join(done[:-1]), done[-1]] if len(done) > 1 else done) or "read"


def _is_register(model: object) -> bool:
    return isinstance(model, Registers)


def sent_command(e: Entry) -> bool:
    """Return whether an operation is a command. A frozen map or a `cas` can have the same shape."""
    is_map = e.pair is not None and isinstance(shown_value(e), dict)
    return is_command(e.value) and not is_map and not _is_register(e.model)


def is_command(value: Any) -> bool:
    """Return whether a value has the shape of a Redis command: [arguments, reply].

    The `commands` workload records such values, optionally followed by two timestamps.
    """
    return (
        isinstance(value, tuple)
        and len(value) in (2, 4)
        and isinstance(value[0], tuple)
        and bool(value[0])
        and isinstance(value[0][0], str)
        and all(
            isinstance(w, str) or (_is_list_argument(w) and value[0][0].isupper()) for w in value[0]
        )
        and not _is_transaction(value)
    )


def _is_list_argument(argument: Any) -> bool:
    return isinstance(argument, tuple) and bool(argument) and isinstance(argument[0], str)


def command_text(arguments: Sequence[Any]) -> str:
    """Format a command as a user would type it.

    An argument may be a list: [bytes], [text, size to which the text is repeated], or a command
    within a transaction.
    """

    def text(argument: Any) -> str:
        if not isinstance(argument, tuple | list):
            return str(argument)
        if len(argument) == 2 and isinstance(argument[1], int):
            return f"({argument[1]} bytes)"
        return str(argument[0]) if len(argument) == 1 else f"[{command_text(argument)}]"

    return " ".join(map(text, arguments))


def _reply_text(reply: Any) -> str:
    while isinstance(reply, tuple) and len(reply) == 1:
        (reply,) = reply
    if isinstance(reply, tuple) and len(reply) == 2 and reply[0] == "error":
        return f"error {reply[1]}"
    return "nil" if reply is None else abbreviate(reply)
