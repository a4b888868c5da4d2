"""The models of the `convergence` checker, which `harness list` shows without importing it."""

from collections.abc import Mapping
from typing import Final, NamedTuple


class ConvergentModel(NamedTuple):
    """A model of an eventually consistent object.

    Attributes:
        linearizable: The name of the stronger, linearizable model of the same data type.
        adds: The names of the operations that add.
        about: A description of the model for users.
        alias: Whether this entry is a second name for another model.
        read: The name of the only other operation.
    """

    linearizable: str
    adds: tuple[str, ...]
    about: str
    alias: bool = False
    read: str = "read"


_SET: Final = ConvergentModel(
    "set", ("add", "broadcast"), "A grow-only set whose reads may be stale"
)
_COUNTER: Final = ConvergentModel("counter", ("add",), "A counter whose reads may be stale")
_QUEUE: Final = ConvergentModel(
    "unordered-queue",
    ("enqueue",),
    "A queue that may reorder and redeliver elements, but loses none",
    read="dequeue",
)
# The aliases are the names that Jepsen's checkers and Maelstrom's workloads use.
MODELS: Final[Mapping[str, ConvergentModel]] = {
    "g-set": _SET,
    "set-full": _SET._replace(about="The same as g-set", alias=True),
    "broadcast": _SET._replace(about="The same as g-set", alias=True),
    "pn-counter": _COUNTER,
    "g-counter": _COUNTER._replace(about="The same as pn-counter", alias=True),
    "at-least-once-queue": _QUEUE,
    "total-queue": _QUEUE._replace(about="The same as at-least-once-queue", alias=True),
}
