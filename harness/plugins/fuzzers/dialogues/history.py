"""The history format of a dialogue: a scenario in which one client uses several connections.

The invocation holds [number, steps] and the completion [number, transcript]. All dialogues record
the same short key names, because history lines are limited in length.
"""

from collections.abc import Sequence
from typing import Any, Final, Literal

import msgspec

# The keys of a multi-connection scenario, which share a hash slot. Each scenario maps them to key
# names that no other scenario uses.
KEYS: Final = ("{d}a", "{d}b", "{d}c")
OTHER_SLOT_KEY: Final = "{e}a"  # a key in a different hash slot, which is never written
# Connection names. "r" connects to a replica of the shard and sends READONLY; "x" connects to any
# node but the primary, without READONLY. Other names connect to the current primary on first use.
REPLICA, STRANGER = "r", "x"
# Connection names that mark a step as an instruction to the client: sleep, or wait for a new
# primary.
PAUSE, MOVE = "pause", "move"
HANG_UP: Final = "hang up"  # pseudo command: the client closes the connection
AWAIT_REPLY: Final = -1  # value of `Step.then_ms`: wait for the reply before the next step
REFUSED: Final = "REFUSED"  # replaces the code of any error that means "not executed"

Words = Sequence[Any]


class Step(msgspec.Struct, frozen=True, array_like=True):
    """One request of a multi-connection scenario.

    Attributes:
        line: The name of the connection.
        commands: One command, or the commands of a script.
        then_ms: The delay before the next step. 0 pipelines the two steps; `AWAIT_REPLY` waits for
            the reply.
        script: Empty for a plain command. Otherwise the commands run in a Lua script that declares
            its keys (`declared`), declares an unrelated key instead (`undeclared`), or declares its
            keys and contains a loop (`loop`).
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
        heard: The result of each step; None if the step was not sent.
        nodes: The node of each connection.
        began_ms: The start time on the servers' clock.
        took: The duration in µs.
        several: The cluster had several shards.
        demoted: A node replied to ROLE that it is a replica. Such a node is not required to reject
            the commands of clients.
        outlived: The first step that got a reply on a connection that had already reported the
            cluster as down.
    """

    heard: Sequence[StepResult | None]
    nodes: dict[str, str]
    began_ms: int
    took: int
    several: bool = False
    demoted: bool = False
    outlived: int | None = None


def steps_of(value: Any) -> list[Step]:
    """Return the steps of a scenario, from the value of its invocation."""
    return msgspec.convert(value[1], list[Step])


def transcript_of(value: Any) -> Transcript:
    """Return the transcript of a scenario, from the value of its completion."""
    return msgspec.convert(value[1], Transcript)
