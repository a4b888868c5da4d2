"""The write outages of a run, in the whole database, in each shard and for each client."""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from harness.account.attempts import PROMPT_NS, Attempt, Attempts
from harness.account.outages import MIN_OUTAGE_NS, RESOLUTION_NS, Outage, OutageFinder
from harness.account.service import ServiceState
from harness.account.shards import Shards
from harness.history.events import FinalBegan
from harness.history.recorded import Recorded
from harness.plugins.applications.history.application import ApplicationEnded

AttemptsOf = Callable[[Recorded], Sequence[Attempt]]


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

    @classmethod
    def of(
        cls, recorded: Recorded, attempts: AttemptsOf, slow_ns: int = MIN_OUTAGE_NS
    ) -> WriteOutages:
        """Return the outages of an application or a library."""
        return recorded.derived(_OfProgram(attempts, slow_ns))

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


def program_finder(recorded: Recorded, slow_ns: int = MIN_OUTAGE_NS) -> OutageFinder:
    """Return the finder for an application or a library, which may continue after healing."""
    ends = [event.time for event in recorded.events.of(ApplicationEnded)]
    ends += [event.time for event in recorded.events.of(FinalBegan)]
    end, state = min(ends, default=recorded.ended_at), ServiceState.of(recorded)
    return OutageFinder(clients="program", end=end, state=state, slow_ns=slow_ns)


@dataclass(frozen=True)
class _OfProgram:
    """Derives a program's outages, and is the key under which its checks share them."""

    attempts: AttemptsOf
    slow_ns: int

    def __call__(self, recorded: Recorded) -> WriteOutages:
        finder, shards = program_finder(recorded, self.slow_ns), Shards.of(recorded)
        attempts = [each for each in self.attempts(recorded) if each.began <= finder.end]
        by_shard: dict[str, list[Attempt]] = {}
        by_client: dict[str, list[Attempt]] = {}
        for each in attempts:
            if shards.ranges:
                shard = each.shard if each.key is None else shards.of_key(each.key)
                by_shard.setdefault(shard, []).append(each)
            if each.caller is not None:
                by_client.setdefault(f"caller {each.caller}", []).append(each)
            elif each.connection is not None:
                by_client.setdefault(f"connection {each.connection}", []).append(each)
        columns = {shard: Attempts.of(own) for shard, own in by_shard.items()}
        found = WriteOutages(recorded, finder, Attempts.of(attempts), columns)
        for name, own in by_client.items():
            of_client = finder
            if own[0].caller is None:
                closed = min(finder.end, max(each.ended for each in own))
                of_client = replace(finder, clients="connection", end=closed)
            found.client_attempts[name] = Attempts.of(own)
            found.by_client[name] = of_client.find(found.client_attempts[name])
        return found
