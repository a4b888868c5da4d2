"""The transcript of a demo script: the clients' commands and replies, and the faults, in order.

A history has operations such as `write 2`, which is what checkers need. The transcript has the
commands behind them (`SET A 2`, `WAIT 1 500`), which is what the demo shows.
"""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from harness.errors import HistoryError
from harness.inputs.files import MAX_DATA_BYTES, read_bounded
from harness.results.runs import write_json

FILE: Final = "transcript.json"
CLOSED: Final = "disconnected"  # shown instead of a reply if the connection closed
STALE: Final = "stale"  # the annotation of a stale read, which the drawing highlights


class Command(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A command that a client of the demo sent, with its reply.

    Attributes:
        operation: The index in the history of the invocation that the command belongs to.
        sent: When the command was sent, as a position among all sends, replies and notices. Times
            alone cannot give that order, because a simulated clock stands still between events.
        ended: The position of the reply; None if the script ended first.
        reply: The reply as text, the text of an error reply, or `CLOSED`.
        waiting: The script's explanation of why the command was blocked.
        remark: The script's short annotation of the reply, such as `stale`.
    """

    client: str
    node: str
    text: str
    operation: int
    sent: int
    sent_ns: int
    ended: int | None = None
    ended_ns: int | None = None
    reply: str = "no reply"
    waiting: str = ""
    remark: str = ""

    @property
    def blocked(self) -> bool:
        """Whether any other event was recorded between the command and its reply."""
        return self.ended != self.sent + 1


class Notice(msgspec.Struct, kw_only=True):
    """A fault or a recovery, as in `Partition: the primary cannot reach the log`."""

    title: str
    text: str
    position: int
    time_ns: int
    is_fault: bool = True


class Transcript(msgspec.Struct):
    commands: list[Command] = []
    notices: list[Notice] = []

    def replies(self, clients: Sequence[str]) -> list[str]:
        """Return the replies that `clients` received, in the order of their commands."""
        return [each.reply for each in self.commands if each.client in clients]

    def steps(self, clients: Sequence[str]) -> Iterator[tuple[Command | Notice, bool]]:
        """Yield (command or fault notice, whether this is a delayed reply) in order.

        Only the commands of `clients` are included. A blocked command is yielded twice: with False
        when it is sent, and with True at the position of its reply.
        """
        by_position: dict[int, tuple[Command | Notice, bool]] = {
            each.position: (each, False) for each in self.notices
        }
        for command in self.commands:
            if command.client in clients:
                by_position[command.sent] = command, False
                if command.blocked and command.ended is not None:
                    by_position[command.ended] = command, True
        return (by_position[position] for position in sorted(by_position))

    def write(self, folder: Path) -> None:
        write_json(folder / FILE, self)

    @staticmethod
    def read(folder: Path) -> Transcript:
        """Read the transcript of a run. Raises `HistoryError`.

        The transcript is empty if the run ended before its script began.
        """
        try:
            return msgspec.json.decode(read_bounded(folder / FILE, MAX_DATA_BYTES), type=Transcript)
        except FileNotFoundError:
            return Transcript()
        except (OSError, msgspec.MsgspecError) as e:
            raise HistoryError(f"cannot read {folder / FILE}: {e}") from e
