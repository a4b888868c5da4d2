"""What is asked of the model of a server; `harness.models` has one by the name `application`."""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Any, Protocol


class Server(Protocol):
    """A model that knows the commands of a server. Words are as histories have them."""

    def use_of(self, command: Sequence[bytes]) -> tuple[bool, Sequence[bytes]] | None:
        """Return (whether a command may write, the keys that it names); None if the server has no
        such command."""
        ...

    def begins_with_write(self, text: str, words: Sequence[Any]) -> bool:
        """Return whether a replica would have refused a script, whatever its data. `words`: the
        command by which it was called."""
        ...

    def functions_in(self, code: bytes) -> Container[bytes] | None:
        """Return the lower-case names of a library's functions; None if it cannot be loaded."""
        ...

    def reply_to(self, f: str, words: Sequence[Any], reply: Any) -> Any:
        """Return the reply to an operation in the form that histories have."""
        ...
