"""A dialogue as a history has it: what one client says on several connections, and what it hears.

The invocation has [number, steps], the completion [number, transcript]. Keys have the same short
names in every dialogue, as a line of the history is short.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Literal

import msgspec

KEYS: Final = ("{d}a", "{d}b", "{d}c")  # of one slot, and used by no other dialogue
ELSEWHERE: Final = "{e}a"  # of another slot; nobody writes it
# Lines are connections. These two lead to other nodes than the primary: one of the shard, after
# READONLY, and any one without it. Others lead to who is the primary when they are first used.
REPLICA, STRANGER = "r", "x"
PAUSE, MOVE = "pause", "move"  # no lines: the client rests, or waits for another primary
HANG_UP: Final = "hang up"  # no command: the client closes the connection
ANSWER: Final = -1  # as `Step.then_ms`
REFUSED: Final = "REFUSED"  # the code of each error by which a node says that it executes nothing

Words = Sequence[Any]


class Step(msgspec.Struct, frozen=True, array_like=True):
    """Something that is sent on a line. `commands`: one, or those of a script. `script`: how that
    is written: it declares its keys, or another one, or has a loop, too. `then_ms`: until the next
    step; with 0 both go in one piece; `ANSWER`: until this one is answered."""

    line: str
    commands: Sequence[Words]
    then_ms: int = 0
    script: Literal["", "declared", "undeclared", "loop"] = ""

    @property
    def name(self) -> str:
        """The name of the command that is sent."""
        return "EVAL" if self.script else str(self.commands[0][0])


class Heard(msgspec.Struct, frozen=True, array_like=True):
    """What became of a step. `sent`, `answered`: in µs since the dialogue began; None: never."""

    sent: int
    answered: int | None = None
    reply: Any = None


class Transcript(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """`heard`: for each step; None if it was not sent. `nodes`: by line. `began_ms`: by the clock
    of the servers. `took`: in µs. `several`: there were several shards. `demoted`: a node said in
    the end that it was a replica, and need not refuse clients then. `outlived`: the first step that
    was answered on a line after its node had said there that the cluster is down."""

    heard: Sequence[Heard | None]
    nodes: dict[str, str]
    began_ms: int
    took: int
    several: bool = False
    demoted: bool = False
    outlived: int | None = None


def steps_of(value: Any) -> list[Step]:
    """Return the steps of an invocation."""
    return msgspec.convert(value[1], list[Step])


def transcript_of(value: Any) -> Transcript:
    """Return the transcript of a completion."""
    return msgspec.convert(value[1], Transcript)
