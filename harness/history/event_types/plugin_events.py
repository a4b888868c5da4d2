"""The base classes of the events that the plug-ins define, and the loading of those events.

Each such event has an entry point in the group `harness.events`, named by its tag. A plug-in is
therefore imported only for a history that has one of its events.
"""

import functools
from collections.abc import Mapping, Sequence
from typing import ClassVar, Final

import msgspec

from harness.errors import HistoryError
from harness.inputs.entry_points import EntryPoint, find_entry_points

GROUP: Final = "harness.events"


class PluginEvent(msgspec.Struct, frozen=True):
    """An event that a plug-in defines. `NAME` is its tag."""

    NAME: ClassVar[str]

    def describe(self) -> str:
        """Return the event's sentence in the report, without a full stop; "" to omit the event."""
        return ""


class ClientReport(PluginEvent, frozen=True):
    """Facts about the clients that the operations of a history do not show.

    The harness's own clients need no report, because the history has all their attempts. Each
    default states the same: that the event adds nothing to the operations. Times are in ns.

    Attributes:
        ends_attempts: The clients made no attempt after this event.
        lists_every_attempt: The events of this type have the attempts that operations may lack.
        accounts_for_missing_keys: The clients may delete any key, and the workload's checks account
            for each deleted or evicted key.
    """

    ends_attempts: ClassVar[bool] = False
    lists_every_attempt: ClassVar[bool] = False
    accounts_for_missing_keys: ClassVar[bool] = False

    def unavailable_intervals(self) -> Mapping[str, Sequence[tuple[int, int]]]:
        """Return, by node, the intervals in which it replied with errors such as LOADING."""
        return {}

    def refused_writes(self, node: str) -> Sequence[int]:
        """Return times at which a node refused a write because it was a replica."""
        return ()

    def refused_connections(self, node: str) -> Sequence[int]:
        """Return times at which a node refused a connection."""
        return ()

    def omitted_operations(self) -> dict[str, int]:
        """Return, by kind, the number of successful operations that the history omits."""
        return {}

    def omitted_final_reads(self) -> int:
        """Return how many of the omitted operations are final reads."""
        return 0

    def unrecorded_writes(self) -> str:
        """Describe the writes that the history lacks or may lack; empty if there are none."""
        return ""

    def why_no_faults(self, doubts: Sequence[str]) -> str:
        """Return why the clients left no time for a fault, given the run's doubts, or ""."""
        return ""


def plugin_event_type(tag: str) -> type[PluginEvent] | None:
    """Return the type of the event with a tag; None if no plug-in declares the tag.

    Raises `HistoryError` if the plug-in is absent. Skipping its event would hide evidence, and
    could make an invalid history valid.
    """
    entry_point = _entry_points().get(tag)
    if entry_point is None:
        return None
    try:
        kind: type[PluginEvent] = entry_point.load()
    except ImportError as e:
        raise HistoryError(f"the event {tag!r} needs a plug-in that cannot be loaded: {e}") from e
    return kind


def plugin_event_types() -> list[type[PluginEvent]]:
    return [each.load() for each in _entry_points().values()]


@functools.cache
def _entry_points() -> Mapping[str, EntryPoint]:
    """Return the built-in entry points by tag. Reading a history never imports a user's code.

    `harness.registry` would not do, because it hides the entry points of an absent plug-in.
    """
    found = (each for each in find_entry_points() if each.group == GROUP)
    return {each.name: each for each in found if each.module.startswith("harness.")}
