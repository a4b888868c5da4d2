"""The interface of the model's database, for the functions that check single commands.

Examples are the checks of expiry and stream commands.
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple, Protocol

from targets.engine.state import State
from targets.engine.table import CommandSpec

# Later than any time in a run. As the upper bound of an expiry time, it means that the key may have
# no TTL.
NEVER_MS: Final = 1 << 50


class SentCommand(NamedTuple):
    """A recorded command with its reply.

    Attributes:
        entry: The command's specification.
        command: The arguments as the server received them.
        words: The arguments as a history file encodes them.
        seen: The recorded reply.
        known: Whether a reply was recorded.
        called: When the command was sent, in Unix milliseconds.
        returned: When its reply arrived; None if it never did.
    """

    entry: CommandSpec[Any]
    command: tuple[bytes, ...]
    words: Any
    keys: Sequence[bytes]
    seen: Any
    known: bool
    called: int
    returned: int | None

    @property
    def duration_ms(self) -> int:
        return NEVER_MS if self.returned is None else self.returned - self.called


class Keyspace(Protocol):
    """The members of `keyspace.Keyspace` that the checks of single commands may use."""

    state: State
    unknown: set[bytes]
    written: set[bytes]
    reasons: dict[bytes, str]
    slack_ms: int
    fields_expire: bool

    @property
    def commands(self) -> Mapping[bytes, CommandSpec[Any]]: ...

    def run(self, words: Any, seen: Any, known: bool, times: tuple[int, int | None]) -> bool: ...

    def check_by_rule(self, sent: SentCommand) -> bool: ...

    def accept_unchecked(self, sent: SentCommand) -> bool: ...

    def check(
        self,
        sent: SentCommand,
        matches: Callable[[Any, Any], bool] | None = None,
        *,
        time_ms: int | None = None,
        may_change_nothing: bool = False,
    ) -> bool: ...

    def to_history_reply(self, words: Any, reply: Any) -> Any: ...

    def forget(self, keys: Iterable[bytes], why: str = "") -> None: ...

    def forget_effect(self, sent: SentCommand, why: str) -> None: ...

    def record_writes(
        self, keys: Collection[bytes], lasted: int, same: Collection[bytes] = ()
    ) -> None: ...

    def break_watches(self, keys: Collection[bytes]) -> None: ...
