"""The history event that summarizes what an application's reconnections left behind.

It has a bounded size, and contains no values. All times are history times in ns.
"""

from typing import ClassVar, Final, Literal

import msgspec

from harness.history.event_types.plugin_events import PluginEvent

SESSIONS: Final = "sessions"  # `BlindSpot.where` if session state exceeded a size limit
StateKind = Literal["database", "watch", "transaction", "subscription", "tracking"]


class LostState(msgspec.Struct, frozen=True, kw_only=True):
    """State that a connection had when it broke, and that its presumed successor lacked.

    Attributes:
        ended: When the old connection ended.
        resumed: When the successor took over.
        what: A clause that says what the successor did without the state.
        harmed: The traffic shows damage to the application's data.
    """

    kind: StateKind
    connection: int
    successor: int
    ended: int
    resumed: int
    what: str
    harmed: bool


class SessionContinuity(PluginEvent, frozen=True, kw_only=True):
    """The state that connections lost, and their number over time.

    Attributes:
        open_connections: Samples of (time, number of open connections from then on).
        follows_tracking: Whether `lost` covers CLIENT TRACKING, as it does since release 0.10.
    """

    NAME: ClassVar[str] = "session-continuity"
    lost: list[LostState] = []
    open_connections: list[tuple[int, int]] = []
    follows_tracking: bool = False
