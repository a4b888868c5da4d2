"""The interface through which recording asks a model of the server about commands."""

from collections.abc import Container, Sequence
from typing import Any, Protocol

from harness.redis.command_table import CommandTable


class Server(Protocol):
    """The model of a server's commands, as the recorder needs it.

    In the methods, `words` is a command with its arguments in the form that histories store.
    """

    command_table: CommandTable

    def is_unmodelled_read(self, command: Sequence[bytes]) -> bool:
        """Return whether the model lacks a command that is flagged as read-only."""
        ...

    def key_access_of(self, command: Sequence[bytes]) -> tuple[bool, Sequence[bytes]] | None:
        """Return (whether a command may write, the keys that it names); None if the server has no
        such command."""
        ...

    def begins_with_write(self, text: str, words: Sequence[Any]) -> bool:
        """Return whether a replica would have refused a script, regardless of its data.

        `text` is the script's source, and `words` is the command that called it.
        """
        ...

    def functions_in(self, code: bytes) -> Container[bytes] | None:
        """Return the lower-case names of a library's functions; None if the library cannot be
        loaded."""
        ...

    def reply_to(self, f: str, words: Sequence[Any], reply: Any) -> Any:
        """Convert the reply to an operation to the form that histories store."""
        ...
