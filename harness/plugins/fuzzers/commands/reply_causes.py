"""Names the command behind a wrong reply, so that a hunt separates bugs in different commands."""

from collections.abc import Sequence

from harness.checkers.findings import nodes_of
from harness.checkers.verdict import Verdict
from harness.history.operations import Pair
from harness.history.recorded import Recorded
from harness.redis.history.recorded_commands import command_of


def with_causes(verdict: Verdict, recorded: Recorded) -> Verdict:
    """Give each counterexample of the `commands` workload its last writing command as its cause.

    A counterexample that involves several nodes gets no cause: a bug in failover or replication
    shows in whichever command happens to run.
    """
    for witness in verdict.evidence.get("witnesses", ()):
        indices = [each["index"] for each in witness.get("operations", ())]
        pairs = [recorded.by_index[index] for index in indices if index in recorded.by_index]
        if "violation" in witness and len(nodes_of(pairs)) == 1:
            witness["violation"]["cause"] = _last_writing_command(pairs)
    return verdict


def _last_writing_command(pairs: Sequence[Pair]) -> str:
    """Return the name of the last write, or of the last read if there is no write."""
    last = max(pairs, key=lambda pair: (pair.invoke.f != "read", pair.invoke.index))
    return command_of(last.invoke).name.upper()
