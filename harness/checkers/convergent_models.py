"""The models of the `convergence` checker, which `harness list` shows without importing it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple


class ConvergentModel(NamedTuple):
    """A model of an eventually consistent object.

    Attributes:
        linearizable: The name of the stronger, linearizable model of the same data type.
        adds: The names of the operations that add. The only other operation is `read`.
        about: A description of the model for users.
        alias: Whether this entry is a second name for another model.
    """

    linearizable: str
    adds: tuple[str, ...]
    about: str
    alias: bool = False


_SET: Final = ConvergentModel(
    "set", ("add", "broadcast"), "A grow-only set whose reads may be stale"
)
_COUNTER: Final = ConvergentModel("counter", ("add",), "A counter whose reads may be stale")
# The aliases are the names that Jepsen's checkers and Maelstrom's workloads use.
MODELS: Final[Mapping[str, ConvergentModel]] = {
    "g-set": _SET,
    "set-full": _SET._replace(about="The same as g-set", alias=True),
    "broadcast": _SET._replace(about="The same as g-set", alias=True),
    "pn-counter": _COUNTER,
    "g-counter": _COUNTER._replace(about="The same as pn-counter", alias=True),
}
