"""The write outages of an application or a client library, found from its attempts."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from harness.account.attempts import Attempt, Attempts
from harness.account.outages import MIN_OUTAGE_NS
from harness.account.shards import Shards
from harness.account.write_outages import WriteOutages, program_finder
from harness.history.recorded import Recorded

AttemptsOf = Callable[[Recorded], Sequence[Attempt]]


def program_outages(
    attempts: AttemptsOf, recorded: Recorded, slow_ns: int = MIN_OUTAGE_NS
) -> WriteOutages:
    """Return the outages that a program's attempts show."""
    return recorded.derived(_OfProgram(attempts, slow_ns))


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
