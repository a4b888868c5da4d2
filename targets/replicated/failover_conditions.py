"""The conditions under which Sentinel and Redis Cluster promote no replica.

This table owns how each condition is observed, its wording and its remedy. The reference page is
generated from it. It has only conditions that the servers' replies establish, and that a scenario
in tests/simulation/real_servers/test_failover_obstacles.py provokes.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.event_types.elections import Obstacle
from harness.inputs.safe_steps import safe_steps


class Condition(NamedTuple):
    """A reason for which a failover does not begin or end.

    Attributes:
        observed: The evidence in the servers' replies, in Markdown.
        text: A clause in the past tense. It and the following fields are format strings.
        remedy: An instruction, which the `option` carries out if there is one.
        option: The name of the setting that removes the condition.
        value: That setting's new value.
        is_timeout: Every failover waits for this, so it blocks none.
        command: The command that the remedy names, if any.
    """

    id: str
    observed: str
    text: str
    remedy: str
    option: str = ""
    value: str = ""
    is_timeout: bool = False
    command: str = ""

    @property
    def safe_steps(self) -> str:
        """How to apply the remedy to servers that hold data."""
        return safe_steps({self.option: self.value, self.command: ""})

    def obstacle(self, *, offers_option: bool = True, **values: object) -> Obstacle:
        """Return the condition as observed. Without `offers_option`, its option would not help."""
        has_option = bool(self.option) and offers_option
        return Obstacle(
            condition=self.id,
            text=self.text.format(**values),
            remedy=self.remedy.format(**values),
            options={self.option: self.value.format(**values)} if has_option else {},
            is_timeout=self.is_timeout,
            safe_steps=self.safe_steps,
        )

    def timeout(self, timeout_ms: int) -> Obstacle:
        """Return the wait for a timeout. A timeout that is already short has no remedy."""
        is_long = int(self.value) < timeout_ms
        found = self.obstacle(timeout=timeout_ms, offers_option=is_long)
        return found if is_long else replace(found, remedy="")


DOWN_AFTER: Final = Condition(
    "down-after",
    "The primary does not reply, and `SENTINEL MASTER` does not yet have the flag `s_down`.",
    "the Sentinels waited for down-after-milliseconds ({timeout} ms)",
    "lower down-after-milliseconds",
    "down-after-milliseconds",
    "2000",  # a shorter timeout risks replacing a primary that is only slow
    is_timeout=True,
)
TILT: Final = Condition(
    "tilt",
    "So many Sentinels report `sentinel_tilt:1` in INFO that the others are fewer than the quorum.",
    "too many Sentinels were in TILT mode (for 30 s after a stall or a clock change)",
    "keep the Sentinels' clocks from being stepped, and the Sentinels from stalling on their CPU, "
    "disk or name lookups",
)
QUORUM: Final = Condition(
    "quorum",
    "The quorum exceeds both a majority and the connected Sentinels of `SENTINEL SENTINELS`.",
    "only {connected} of {known} Sentinels were connected, and the quorum is {quorum}",
    "lower the quorum to a majority",
    "quorum",
    "{majority}",
)
SENTINEL_MAJORITY: Final = Condition(
    "sentinel-majority",
    "At most half of all Sentinels that `SENTINEL SENTINELS` lists are connected.",
    "only {connected} of {known} Sentinels were connected, and an election needs {majority}",
    "run more Sentinels on separate hosts, or remove former ones with SENTINEL RESET",
    "sentinels",
    "{enough}",
    command="SENTINEL RESET",
)
RETRY: Final = Condition(
    "retry",
    "`SENTINEL MASTER` has `o_down`, a replica is eligible, and no Sentinel has a failover in "
    "progress.",
    "the Sentinels waited to retry, which takes twice the failover-timeout ({timeout} ms)",
    "lower failover-timeout",
    "failover-timeout",
    "3000",
)
PROMOTION: Final = Condition(
    "promotion",
    "The replica that `SENTINEL REPLICAS` flags as `promoted` does not reply, but another does.",
    "the Sentinels waited for the chosen replica, which did not reply, for up to failover-timeout "
    "({timeout} ms)",
    "lower failover-timeout",
    "failover-timeout",
    "3000",
)
NO_REPLICA: Final = Condition(
    "no-replica",
    "No replica replies: to the Sentinels according to `SENTINEL REPLICAS`, or to the harness in a "
    "cluster.",
    "no replica was reachable",
    "add a new server on another host as a replica",
)
PRIORITY: Final = Condition(
    "priority",
    "No replica is eligible, and `SENTINEL REPLICAS` shows `slave-priority 0` for a reachable one.",
    "a reachable replica had replica-priority 0",
    "raise replica-priority",
    "replica-priority",
    "100",
)
LINK_DOWN: Final = Condition(
    "link-down",
    "No replica is eligible, and the `master-link-down-time` of a reachable one began more than 10 "
    "times `down-after-milliseconds` before the failure.",
    "a reachable replica had lost its primary over 10 times down-after-milliseconds ({timeout} ms) "
    "before the failure",
    "repair replication before the primary fails",
)
NODE_TIMEOUT: Final = Condition(
    "node-timeout",
    "The primary is down, and a replica's `CLUSTER NODES` does not yet flag it as `fail?`.",
    "the nodes waited for cluster-node-timeout ({timeout} ms)",
    "lower cluster-node-timeout",
    "cluster-node-timeout",
    "2000",
    is_timeout=True,
)
CLUSTER_MAJORITY: Final = Condition(
    "cluster-majority",
    "At most half of the primaries with slots reply.",
    "only {running} of {known} primaries could vote, and an election needs {majority}",
    "run more shards with their primaries on separate hosts, or send CLUSTER FAILOVER TAKEOVER",
    command="CLUSTER FAILOVER TAKEOVER",
)
CUT_OFF: Final = Condition(
    "cut-off",
    "Most primaries reply, but the replica's `CLUSTER NODES` flags half of them as failing.",
    "a replica reached only {reached} of {known} primaries, and needs the votes of {majority}",
    "repair the replica's links on the cluster bus",
)
NO_FAILOVER: Final = Condition(
    "no-failover",
    "The replica's own line of `CLUSTER NODES` has the flag `nofailover`.",
    "a replica had cluster-replica-no-failover yes",
    "set cluster-replica-no-failover to no",
    "cluster-replica-no-failover",
    "no",
)
VALIDITY: Final = Condition(
    "validity",
    "By its INFO, the replica has not synchronized since it started, or for longer than "
    "`cluster-replica-validity-factor` allows.",
    "a replica had not synchronized {period}, so cluster-replica-validity-factor ({factor}) barred "
    "it from the election",
    "set cluster-replica-validity-factor to 0",
    "cluster-replica-validity-factor",
    "0",
)

CONDITIONS: Final[Mapping[str, tuple[Condition, ...]]] = {
    "Sentinel": (
        DOWN_AFTER,
        TILT,
        QUORUM,
        SENTINEL_MAJORITY,
        RETRY,
        PROMOTION,
        NO_REPLICA,
        PRIORITY,
        LINK_DOWN,
    ),
    "Cluster": (NODE_TIMEOUT, CLUSTER_MAJORITY, CUT_OFF, NO_REPLICA, NO_FAILOVER, VALIDITY),
}
