"""Verifies that the completion of an operation matches its invocation.

Checkers use the completion's value, so a mismatch would cause a false positive. For example, a read
that completes as an append looks like a lost append.
"""

from typing import Any, Final, NamedTuple

from harness.history.operations import Pair
from harness.models.signatures import CONVENTIONAL
from harness.wording.sentences import format_count, format_value

READ_STEPS: Final = frozenset(("r", "read"))
_STEP_NAMES: Final = frozenset(("r", "w", "append", "read", "write"))
# Operations whose completion repeats the value of the invocation.
WRITE_OPERATIONS: Final = frozenset(f for f, each in CONVENTIONAL.items() if each.kind == "write")


class CompletionMatch(NamedTuple):
    """The result of comparing a completion with its invocation.

    Attributes:
        value: The value that checkers use.
        wrong: Why the completion cannot belong to the invocation, or None.
        differs: How the completion's written value differs from the invocation's, or None.
    """

    value: Any
    wrong: str | None = None
    differs: str | None = None


def match_completion(f: str, invoked: Any, value: Any, *, keyed: bool = False) -> CompletionMatch:
    """Compare the value of an `ok` completion with the value of its invocation.

    A completion without a value always matches.

    Args:
        f: The operation's name.
        invoked: The invocation's value.
        value: The completion's value.
        keyed: Whether both values are [key, value] pairs.
    """
    if keyed and _is_pair(invoked) and _is_pair(value):
        if invoked[0] != value[0]:
            return CompletionMatch(
                value, f"key {format_value(value[0])} instead of {format_value(invoked[0])}"
            )
        found = match_completion(f, invoked[1], value[1])
        whole = value if found.value is value[1] else [value[0], found.value]
        return found._replace(value=whole)
    if is_transaction(invoked):
        if value is None:
            return CompletionMatch([step for step in invoked if step[0] not in READ_STEPS])
        return _match_steps(invoked, value) if type(value) is list else CompletionMatch(value)
    # In Python, True == 1, so the types are compared too.
    same = invoked == value and (type(value) is bool) == (type(invoked) is bool)
    if f not in WRITE_OPERATIONS or invoked is None or same:
        return CompletionMatch(value)
    if value is None or value in ("OK", "ok"):  # Redis acknowledges SET with OK
        return CompletionMatch(invoked)
    # True or false is a mismatch too: a compare-and-set that did not write must complete as `fail`.
    if f == "cas" and type(invoked) is list is not type(value):
        return CompletionMatch(value, f"{format_value(value)} instead of {format_value(invoked)}")
    if type(value) is list and (type(invoked) is not list or len(invoked) != len(value)):
        return CompletionMatch(value)  # The completion includes the operation's result.
    if f != "cas" and type(invoked) is list and fill_from_completion(invoked, value) == value:
        return CompletionMatch(value)  # The completion only supplies what the invocation left open.
    if _is_pair(value) and value[0] == invoked:
        return CompletionMatch(value)  # [argument, result], where the argument is itself a pair
    if (
        f == "append"
        and _is_pair(value)
        and _is_pair(value[1])
        and invoked == [value[0], value[1][0]]
    ):
        return CompletionMatch(value)  # [key, [element, its position]]
    return CompletionMatch(value, None, f"{format_value(value)} instead of {format_value(invoked)}")


def with_invoked_writes(invoked: Any, value: Any, *, keyed: bool) -> Any:
    """Return the value of a completion that `differs`, with what its invocation wrote."""
    if keyed and _is_pair(invoked) and _is_pair(value):
        return [value[0], with_invoked_writes(invoked[1], value[1], keyed=False)]
    if is_transaction(invoked):
        steps = zip(invoked, value, strict=True)
        return [seen if step[0] in READ_STEPS else step for step, seen in steps]
    return invoked


def has_other_written_value(pair: Pair) -> bool:
    """Return whether a successful write completed with another value than it was invoked with."""
    invoke = pair.invoke
    return (
        pair.type == "ok"
        and invoke.value != pair.value
        and all(
            match_completion(invoke.f, invoke.value, pair.value, keyed=keyed).differs
            for keyed in (False, True)
        )
    )


def fill_from_completion(invoked: Any, value: Any) -> Any:
    """Fill the nils in an invocation's value from its indeterminate (`info`) completion.

    The results of a transaction's read steps stay unknown.
    """
    if invoked is None:
        # Old Jepsen tests put the error in the completion's value.
        return None if value in ("timed-out", "timeout") else value
    if type(invoked) is not list or type(value) is not list or len(invoked) != len(value):
        return invoked
    if _is_step(invoked) and invoked[0] in READ_STEPS:
        return invoked
    return [fill_from_completion(one, other) for one, other in zip(invoked, value, strict=True)]


def is_transaction(value: Any) -> bool:
    """Return whether a value is a list of steps, such as [r, key, value]."""
    return type(value) is list and len(value) > 0 and all(map(_is_step, value))


def _is_step(step: Any) -> bool:
    return (
        type(step) is list
        and 2 <= len(step) <= 3
        and type(step[0]) is str
        and step[0] in _STEP_NAMES
    )


def _match_steps(invoked: list[Any], value: list[Any]) -> CompletionMatch:
    if len(invoked) != len(value):
        return CompletionMatch(
            value, f"{format_count(len(value), 'step')} instead of {len(invoked)}"
        )
    differs = None
    for step, seen in zip(invoked, value, strict=True):
        if step == seen:
            continue
        if type(seen) is not list or step[:2] != seen[:2]:
            return CompletionMatch(value, f"{format_value(seen)} instead of {format_value(step)}")
        if step[0] not in READ_STEPS:
            differs = f"{format_value(seen)} instead of {format_value(step)}"
    return CompletionMatch(value, None, differs)


def _is_pair(value: Any) -> bool:
    return type(value) is list and len(value) == 2
