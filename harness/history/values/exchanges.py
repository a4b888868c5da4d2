"""The commands and replies of an operation, as a workload reconstructs them for a drawing."""

from typing import Any, Final, NamedTuple

from harness.history.operations import Pair

UNRECORDED: Final = ""  # stands for a reply that the history does not contain


class Exchange(NamedTuple):
    """A command and its reply. A workload's optional method `exchanges(pair, key)` lists them.

    Attributes:
        reply: A recorded value, or a string that is shown verbatim.
        certain: Whether the client received the reply even if the operation did not succeed.
        key: For a transaction, the key of the step that the command belongs to, such as `2/1`.
        literal: The complete commands, if `command` abbreviates them.
    """

    command: str
    reply: Any = UNRECORDED
    certain: bool = False
    key: str | None = None
    literal: tuple[str, ...] = ()


def argument_and_result(pair: Pair) -> tuple[Any, Any]:
    """Return the parts of an operation that completes with [key, [argument, result]]."""
    value = pair.value[1]
    result = value[1] if pair.type == "ok" and isinstance(value, list) else UNRECORDED
    return pair.invoke.value[1], int(result) if isinstance(result, bool) else result
