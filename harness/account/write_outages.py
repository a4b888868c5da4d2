"""The write outages of a run, in the whole database, in each shard and for each client."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Protocol, runtime_checkable

from harness.account.attempts import PROMPT_NS, Attempts
from harness.account.kept_writes import KeptWriteGap
from harness.account.outages import MIN_OUTAGE_NS, RESOLUTION_NS, Outage, OutageFinder
from harness.account.service import ServiceState
from harness.history.event_types.plugin_events import ClientReport
from harness.history.events import FinalBegan
from harness.history.operations import Pair
from harness.history.recorded import Recorded


class WriteOutages:
    """The outages of three scopes, none of which implies another.

    A healthy shard or client hides a failed one from the overall figure. And a workload that moves
    from key to key sees only a part of a long outage in each shard.

    Attributes:
        attempts: The attempts by shard; the key is "" if the shard is unknown.
        until: When the clients stopped.
        by_client: By a name such as `caller 3`. Built-in clients are not distinguished.
    """

    def __init__(
        self,
        recorded: Recorded,
        finder: OutageFinder,
        everything: Attempts,
        by_shard: Mapping[str, Attempts],
    ) -> None:
        self.attempts = dict(by_shard) or ({} if everything.is_empty else {"": everything})
        self.until, self.all_attempts = finder.end, everything
        if len(by_shard) > 1 and finder.clients == "steady":
            in_shard = replace(finder, clients="shard")
        else:
            in_shard = finder
        self.by_shard = {
            shard: replace(in_shard, state=ServiceState.of(recorded, shard)).find(attempts)
            for shard, attempts in sorted(self.attempts.items())
        }
        only = [*self.by_shard.values()]
        self.overall = only[0] if len(only) == 1 else finder.find(everything)
        self.by_client: dict[str, list[Outage]] = {}
        self.client_attempts: dict[str, Attempts] = {}

    def of_database(self) -> Iterator[tuple[str, Outage]]:
        """Yield each outage with its shard, which is "" for the whole database."""
        if len(self.by_shard) > 1:
            yield from (("", each) for each in self.overall)
        yield from ((shard, each) for shard, found in self.by_shard.items() for each in found)

    def of_clients(self) -> Iterator[tuple[str, Outage]]:
        yield from ((client, each) for client, found in self.by_client.items() for each in found)

    def is_left_behind(self, outage: Outage) -> bool:
        """Return whether a client was still failing at the end, while other clients succeeded.

        Otherwise, their successes show that the client's outage had ended.
        """
        times = self.all_attempts.successes.ended
        return (
            outage.possible is None
            and outage.proven >= MIN_OUTAGE_NS
            and bisect_right(times, outage.since + RESOLUTION_NS) < bisect_left(times, outage.until)
            and times[-1] - outage.until <= PROMPT_NS
        )


@runtime_checkable
class ReportsOutages(Protocol):
    """A workload that finds its own outages, because its operations do not show every attempt."""

    def write_outages(self, recorded: Recorded, slow_ns: int, /) -> WriteOutages:
        """Return the outages, in which a reply that takes `slow_ns` counts as a failure."""
        ...

    def longest_without_kept_write(
        self, recorded: Recorded, lost: Sequence[Pair], /
    ) -> KeptWriteGap | None:
        """Return the run's outage, given its lost writes; None if it had no outage."""
        ...


def program_finder(recorded: Recorded, slow_ns: int = MIN_OUTAGE_NS) -> OutageFinder:
    """Return the finder for clients that may be idle, and may continue after healing."""
    ends = [event.time for event in recorded.events.of(ClientReport) if event.what.ends_attempts]
    ends += [event.time for event in recorded.events.of(FinalBegan)]
    end, state = min(ends, default=recorded.ended_at), ServiceState.of(recorded)
    return OutageFinder(clients="program", end=end, state=state, slow_ns=slow_ns)
