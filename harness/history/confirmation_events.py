"""The event that stores a replay of counterexamples on a fault-free server."""

from __future__ import annotations

from typing import Any, ClassVar, Literal

import msgspec

Outcome = Literal["confirmed", "model-defect", "inconclusive"]


class ReplayedReply(msgspec.Struct, frozen=True):
    """The reply of a fault-free server to a recorded operation.

    Attributes:
        index: The index of the operation's invocation in the history.
        outcome: `confirmed` if the server agrees with the model against the recording, and
            `model-defect` if it agrees with the recording against the model.
        reply: The server's reply, in the form that histories have.
    """

    index: int
    outcome: Outcome
    reply: Any = None


class Replayed(msgspec.Struct, frozen=True, kw_only=True):
    """Counterexamples were replayed on a fault-free server.

    Attributes:
        operations: The number of operations that were sent to the server.
        replies: The replies to the counterexamples, and to operations that show a model defect.
        skipped: Why the replay was impossible or ended early.
    """

    NAME: ClassVar[str] = "replayed"
    operations: int = 0
    replies: list[ReplayedReply] = []
    skipped: str | None = None
