"""The history format of a dialogue: a scenario in which one client uses several connections.

The invocation holds [number, steps] and the completion [number, transcript]. All dialogues record
the same short key names, because history lines are limited in length.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Literal

import msgspec

KEYS: Final = ("{d}a", "{d}b", "{d}c")  # of one slot, and used by no other dialogue
OTHER_SLOT_KEY: Final = "{e}a"  # of another slot; nobody writes it
# Connection names. "r" connects to a replica of the shard and sends READONLY; "x" connects to any
# node but the primary, without READONLY. Other names connect to the current primary on first use.
REPLICA, STRANGER = "r", "x"
PAUSE, MOVE = "pause", "move"  # pseudo connections: sleep, or wait for a new primary
HANG_UP: Final = "hang up"  # no command: the client closes the connection
AWAIT_REPLY: Final = -1  # as `Step.then_ms`
REFUSED: Final = "REFUSED"  # replaces the code of any error that means "not executed"

Words = Sequence[Any]


class Step(msgspec.Struct, frozen=True, array_like=True):
    """One request of a multi-connection scenario.

    Attributes:
        line: The name of the connection.
        commands: One command, or the commands of a script.
        then_ms: The delay before the next step. 0 pipelines both; `AWAIT_REPLY` waits for the
            reply.
        script: Whether the script declares its keys, declares another key, or also has a loop.
    """

    line: str
    commands: Sequence[Words]
    then_ms: int = 0
    script: Literal["", "declared", "undeclared", "loop"] = ""

    @property
    def name(self) -> str:
        """The name of the command that is sent."""
        return "EVAL" if self.script else str(self.commands[0][0])


class StepResult(msgspec.Struct, frozen=True, array_like=True):
    """The reply to a step. Times are in µs since the scenario began; None means no reply."""

    sent: int
    answered: int | None = None
    reply: Any = None


class Transcript(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The results of a multi-connection scenario.

    Attributes:
        heard: The result of each step; None if it was not sent.
        nodes: The node of each connection.
        began_ms: The start time on the servers' clock.
        took: The duration in µs.
        several: The cluster had several shards.
        demoted: A node finally reported being a replica, and need not refuse clients in that role.
        outlived: The first step that got a reply on a connection that had reported the cluster
            down.
    """

    heard: Sequence[StepResult | None]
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
