"""A difference between a server and a copy or reference, such as its reloaded append-only file.

`FileReloaded` stores both structs, so they belong to the core, which writes no `MismatchFound` as
an event of its own.
"""

from typing import ClassVar

import msgspec

from harness.history.event_types.plugin_events import PluginEvent


class Mismatch(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One result of a comparison that no correct server produces.

    Attributes:
        comparison: The comparison, such as `replica` or `aof`.
        aspect: The part of the state that differs, or the cause of a failure.
        failure: The server crashed or could not load its data, and `actual` quotes the error.
        type: The type of the key; empty if the mismatch concerns no single key.
        expected: The state of the primary, or the reply of `reference`.
        reference: The model or the second server that a reply was compared with.
        command: The command whose reply differs from the model's.
        logged: The latest error that the replica logged, if it failed to apply a command.
    """

    comparison: str
    aspect: str
    failure: bool = False
    db: int = 0
    key: str = ""
    type: str = ""
    expected: str = ""
    actual: str = ""
    reference: str = ""
    command: str = ""
    logged: str = ""


class MismatchFound(PluginEvent, frozen=True, kw_only=True):
    """A mismatch in a run of `differential`, and the commands that led to it.

    Attributes:
        at: When the mismatch was observed, in nanoseconds since the clients began.
        nodes: The replica and its primary, or the reloaded node; empty for the scratch servers.
        script: The commands as lines for redis-cli. They are shrunk if `reproduced` is positive.
        last_write: The name of the last writing command of a shrunk script.
        event: The server event, such as a restart, that a shrunk script needs.
        trigger: The command or event that the run avoided afterwards.
        trials: The number of replays of `script` on fault-free servers.
        reproduced: The number of those replays that had the mismatch.
    """

    NAME: ClassVar[str] = "mismatch-found"

    mismatch: Mismatch
    at: int
    nodes: list[str] = []
    script: list[str] = []
    last_write: str = ""
    event: str = ""
    trigger: str = ""
    trials: int = 0
    reproduced: int = 0
