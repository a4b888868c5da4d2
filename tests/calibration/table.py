"""The calibration table: each defect, the scenario that exposes it, and the expected result."""

from typing import Any

from tests.calibration.runs import INVALID, UNKNOWN, Row, Scenario
from tests.calibration.systems import SENTINEL_PASSWORD, Change, redis, running_sentinel, sentinel
from tests.environments.plans import REPLICAS, partition_arguments

# For defects that never recover. Twins keep the default deadline, which suits a busy machine.
BRIEFLY = "--max-recovery 6"


def fault(name: str, at_s: float, until_s: float, **arguments: Any) -> dict[str, Any]:
    return {"fault": name, "at_s": at_s, "until_s": until_s, "arguments": arguments}


def isolate(victim: str, others: list[str], until_s: float) -> dict[str, Any]:
    return fault("partition", 1.5, until_s, **partition_arguments("one", victim, others))


def node(name: str, options: str = "") -> Change:
    """Select a class of `store/faulty_nodes.py`."""
    return Change(f"--option node={name} {options}")


def client(name: str, options: str = "") -> Change:
    """Select a class of `store/driver.py`."""
    return Change(f"--option client={name} {options}")


def edit(old: str, new: str) -> Change:
    """Replace text in `store.toml`."""
    return Change(edits={old: new})


def promising(promise: str, node_class: str) -> Change:
    """Declare a promise, and select a class of `store/faulty_nodes.py` that keeps it."""
    declaration = {'consistency = "linearizable"': f'promises = ["{promise}"]'}
    return Change(f"--option node={node_class}", declaration)


def config(*settings: str) -> Change:
    """Set directives of Redis or Sentinel."""
    return Change(" ".join(f"--option {each}" for each in settings))


TO_LEADER = edit('clients = "any"', 'clients = "leader"')
NO_CLAIM = Change("--rate 150", {'consistency = "linearizable"': ""})
SNAPSHOTS = Change(
    "--rate 150 --option node=SnapshotIsolation", {"linearizable": "snapshot-isolation"}
)
FENCED = Change("--workload-option resource=fenced")
UNFENCED = Change("--workload-option resource=unfenced")
CONSECUTIVE_TOKENS = edit("[database]", '[database]\npromises = ["consecutive-tokens"]')
DURABLE = config("appendonly=yes", "appendfsync=always")
# Zeros in the AOF would keep the server from restarting, and from showing its loss.
NEVER_SYNCS = Change("--option appendfsync=no --env-option unsynced=lost")
EVICTING = Change("--option maxmemory-policy=allkeys-random --value-size 10kB")
WAIT_FOR_ALL = Change("--write-concern wait=2 --timeout 1")
LOSSLESS = Change(f"{DURABLE.options} {WAIT_FOR_ALL.options}")
OWN_LOGIN = Change(
    f"{WAIT_FOR_ALL.options} --sentinel-password {SENTINEL_PASSWORD}", locked_sentinels=3
)
QUORUM_OF_FOUR = Change(sentinel_commands=["SENTINEL SET own quorum 4"])

KILL_ALL = [fault("kill", 2, 2.5, victim="all")]
PAUSE_ALL = [fault("pause", 1.5, 4.5, victim="all")]
POWER_ALL = [fault("power-all", 2, 2.5)]
ISOLATE_LEADER = [isolate("primary", REPLICAS, 7)]
PROMOTE_STALE_REPLICA = [isolate("n2", ["n1", "n3"], 4), fault("failover", 3, 4, to="n2")]
# These faults end before a failover is overdue, so that a split vote cannot fail a twin.
PAUSE_PRIMARY = [fault("pause", 2, 10.5, victim="n1")]
KILL_HOST = [fault("kill", 1.5, 10.5, victim="sentinel1"), fault("kill", 2, 10.5, victim="n1")]
FREEZE = [fault("freeze", 2, 10.5)]
FLIP_BIT = [fault("damage", 2, 2.5, how="flip", files="*.values")]
DELETE_VALUES = [fault("wipe", 2, 2.5, files="*.values")]

SET = Scenario("set", "set", 2)
REGISTER = Scenario("register", "register", 3)
QUEUE = Scenario("queue", "queue", 3)
UNORDERED = Scenario("unordered", "queue", 3, setup=promising("unordered-queue", "PopsNewest"))
AT_LEAST_ONCE = Scenario(
    "at-least-once", "queue", 3, setup=promising("at-least-once-queue", "SometimesRedelivers")
)
EVENTUAL_SET = Scenario("eventual-set", "set", 2, setup=promising("eventual-set", "AppliesLate"))
EVENTUAL_COUNTER = Scenario(
    "eventual-counter", "counter", 2, setup=promising("eventual-counter", "AppliesLate")
)
LOCK = Scenario("lock", "lock", 4, setup=FENCED)
LONG_RUN = Scenario("long-run", "set", 11, setup=Change("--rate 20 --timeout 1"))
LEADER_SET = Scenario("leader-set", "set", 2, setup=TO_LEADER)
LEADER_COUNTER = Scenario("leader-counter", "counter", 2, setup=TO_LEADER)
UNCLAIMED = Scenario("unclaimed", "list-append", 6, setup=NO_CLAIM)
SNAPSHOT = Scenario("snapshot", "list-append", 6, setup=SNAPSHOTS)
ALL_KILLED = Scenario("all-killed", "counter", 3, KILL_ALL, TO_LEADER)
RESTARTED = Scenario("restarted", "register", 8, KILL_ALL, TO_LEADER)
ONE_KILLED = Scenario("one-killed", "set", 3, [fault("kill", 2, 2.5, victim="n3")])
LEADER_KILLED = Scenario("leader-killed", "set", 12, [fault("kill", 1.5, 11.5, victim="primary")])
LEADER_GONE = Scenario("leader-gone", "set", 20, [fault("kill", 1.5, 19.5, victim="primary")])
ALL_PAUSED = Scenario("all-paused", "counter", 5.5, PAUSE_ALL)
POWER_LOSS = Scenario("power-loss", "set", 3, POWER_ALL)
ONE_ISOLATED = Scenario("one-isolated", "register", 6, [isolate("n3", ["n1", "n2"], 5)])
LEADER_ISOLATED = Scenario("leader-isolated", "set", 8, ISOLATE_LEADER)
STALE_LEADER = Scenario("stale-leader", "register", 8, ISOLATE_LEADER)
FAILOVER = Scenario("failover", "set", 8, ISOLATE_LEADER, TO_LEADER)
DAMAGE_REPAIRED = Scenario("damage-repaired", "set", 4, FLIP_BIT, node("RepairsValues"))
DAMAGE_DETECTED = Scenario("damage-detected", "set", 4, FLIP_BIT, node("StopsOnDamage"))
FILE_MISSING = Scenario("file-missing", "set", 4, DELETE_VALUES, node("StopsOnDamage"))
WIPED = Scenario("wiped", "set", 4, [fault("wipe", 2, 2.5, victim="replica 2")], TO_LEADER)
LOG = Scenario("log", "log", 3)
LOG_TRIMMED = Scenario("log-trimmed", "log", 3, setup=node("AnnouncesTrimming"))
LOG_POWER_LOSS = Scenario("log-power-loss", "log", 3, POWER_ALL)

REDIS_KILLED = Scenario("redis-killed", "set", 3, KILL_ALL, DURABLE, redis)
REDIS_POWER = Scenario("redis-power", "set", 3, POWER_ALL, DURABLE, redis)
REDIS_FAILOVER = Scenario("redis-failover", "set", 5, PROMOTE_STALE_REPLICA, WAIT_FOR_ALL, redis)
REDIS_LOCK = Scenario("redis-lock", "lock", 3, (), FENCED, redis)
REDIS_CACHE = Scenario("redis-cache", "register", 3, (), EVICTING, redis)
SENTINEL_PAUSED = Scenario("sentinel-paused", "set", 11, PAUSE_PRIMARY, WAIT_FOR_ALL, sentinel)
HOST_DOWN = Scenario("sentinel-host-down", "set", 11, KILL_HOST, LOSSLESS, sentinel)
FROZEN = Scenario("sentinel-frozen", "set", 11, FREEZE, WAIT_FOR_ALL, running_sentinel)
LOCKED = Scenario("sentinel-own-login", "set", 11, FREEZE, OWN_LOGIN, running_sentinel)

# fmt: off
ROWS = [
    # The store: safety
    Row("stale-follower-reads", ONE_ISOLATED, node("ReadsLocally"), INVALID, "linearizable"),
    Row("stale-leader-reads", STALE_LEADER, node("LeaderReadsLocally"), INVALID, "linearizable"),
    Row("no-majority", LEADER_ISOLATED, node("CommitsWithoutMajority", BRIEFLY), INVALID, "set"),
    Row("no-fsync", POWER_LOSS, node("NeverSyncs"), INVALID, "set"),
    Row("truncated-log", ALL_KILLED, node("LosesHalfOfItsLog"), INVALID, "counter"),
    Row("log-replayed-twice", ALL_KILLED, node("ReplaysLogTwice", BRIEFLY), INVALID, "counter"),
    Row("unconditional-cas", REGISTER, node("CasNeverCompares"), INVALID, "linearizable"),
    Row("refused-write-executed", LEADER_SET, node("ExecutesRefusedWrites"), INVALID, "set"),
    Row("lost-messages", QUEUE, node("DropsMessages"), INVALID, "queue"),
    Row("duplicate-messages", QUEUE, node("RedeliversMessages"), INVALID, "queue"),
    Row("write-skew", UNCLAIMED, node("SnapshotIsolation"), INVALID, "linearizable"),
    Row("write-conflicts", SNAPSHOT, node("IgnoresWriteConflicts"), INVALID, "consistency"),
    Row("frozen-serving-node", SET, node("FollowerFreezes", BRIEFLY), INVALID, "copies"),
    Row("frozen-follower", LEADER_SET, node("FollowerFreezes", BRIEFLY), INVALID, "copies"),
    Row("gap-in-serving-node", SET, node("FollowerSkipsOneWrite", BRIEFLY), INVALID, "copies"),
    Row("gap-in-follower", LEADER_SET, node("FollowerSkipsOneWrite", BRIEFLY), INVALID, "copies"),
    Row("altered-values", LEADER_COUNTER, node("FollowerAltersValues", BRIEFLY), INVALID, "copies"),

    # The store: weaker promises
    Row("at-least-once-loss", AT_LEAST_ONCE, node("DropsMessages", BRIEFLY),
        INVALID, "at-least-once"),
    Row("unordered-redelivery", UNORDERED, node("SometimesRedelivers"), INVALID, "linearizable"),
    Row("unordered-undeclared", QUEUE, node("PopsNewest"), INVALID, "queue"),
    Row("eventual-set-loss", EVENTUAL_SET, node("DropsLateWrites", BRIEFLY), INVALID, "set"),
    Row("eventual-set-gap", EVENTUAL_SET, node("FollowerSkipsOneWrite", BRIEFLY),
        INVALID, "copies"),
    Row("eventual-counter-loss", EVENTUAL_COUNTER, node("DropsLateWrites", BRIEFLY),
        INVALID, "counter"),
    Row("eventual-overridden", EVENTUAL_SET, node("AppliesLate", "--consistency linearizable"),
        INVALID, "set"),

    # The store: ordered logs
    Row("log-lost", LOG_POWER_LOSS, node("NeverSyncs"), INVALID, "log"),
    Row("log-duplicated", LOG, node("AppendsTwice"), INVALID, "log"),
    Row("log-skipped", LOG, node("SkipsRecords"), INVALID, "log"),
    Row("log-resume-gap", LOG, node("ResumesTooLate"), INVALID, "log"),
    Row("log-rewound", LOG, node("ResumesTooEarly"), INVALID, "log"),
    Row("log-reordered-polls", LOG, node("ReversesRecords"), INVALID, "log"),
    Row("log-reordered-appends", LOG, node("PrependsRecords"), INVALID, "log"),
    Row("log-readers-disagree", LOG, node("FollowerSkipsOneWrite", BRIEFLY), INVALID, "log"),
    Row("log-invented", LOG, node("InventsRecords"), INVALID, "log"),
    Row("log-refused-append", LOG, node("AppendsRefusedRecords"), INVALID, "log"),
    Row("log-silent-trimming", LOG_TRIMMED, node("TrimsSilently"), INVALID, "log"),

    # The store: corrupt and lost files
    Row("damage-served", DAMAGE_DETECTED, node("ServesCorruptValues", BRIEFLY), INVALID, "set"),
    Row("damage-kept", DAMAGE_REPAIRED, node("ServesCorruptValues", BRIEFLY), INVALID, "copies"),
    Row("ignored-file-loss", FILE_MISSING, node("IgnoresMissingFile", BRIEFLY), INVALID, "copies"),
    Row("wiped-loss-spreads", WIPED, node("CopiesEmptyFollower", BRIEFLY), INVALID, "set"),
    Row("wiped-peer-crashes", WIPED, node("CrashesOnEmptyFollower", BRIEFLY), INVALID, "crashes"),

    # The store: liveness
    Row("read-only-store", ALL_KILLED, node("ReadOnlyAfterRestart", BRIEFLY), INVALID, "recovers"),
    Row("read-only-node", ONE_KILLED, node("ReadOnlyAfterRestart", BRIEFLY), INVALID, "recovers"),
    Row("locked-keys", RESTARTED, node("LocksOldKeysAfterRestart", BRIEFLY), INVALID, "recovers"),
    Row("cas-never-recovers", RESTARTED, node("NoCasAfterRestart", BRIEFLY), INVALID, "recovers"),
    Row("cas-never-matches", RESTARTED, node("CasMismatchesAfterRestart", BRIEFLY),
        INVALID, "recovers"),
    Row("silent-store", ALL_KILLED, node("SilentAfterRestart", BRIEFLY), INVALID, "recovers"),
    Row("silent-node", ONE_KILLED, node("SilentAfterRestart", BRIEFLY), INVALID, "recovers"),
    Row("no-leader", ALL_KILLED, node("NoElectionAfterRestart", BRIEFLY), INVALID, "recovers"),
    Row("two-leaders", FAILOVER, node("NeverStepsDown", BRIEFLY), INVALID, "recovers"),
    Row("overdue-failover", LEADER_KILLED, node("NeverReplacesLeader"), UNKNOWN, "fails-over"),
    Row("no-failover", LEADER_GONE, node("NeverReplacesLeader"), INVALID, "fails-over"),
    Row("hanging-store", LONG_RUN, node("Hangs", "--max-recovery 5"), INVALID, "responsive"),
    Row("hanging-node", LONG_RUN, node("FollowerHangs", "--max-recovery 5"), INVALID, "responsive"),
    Row("crashing-node", LEADER_SET, node("FollowerCrashes", BRIEFLY), INVALID, "crashes"),
    Row("failed-restart", ONE_KILLED, node("CannotRestart", BRIEFLY), INVALID, "crashes"),

    # The client
    Row("timeout-as-failure", ALL_PAUSED, client("TimeoutIsFailure"), INVALID, "counter"),
    Row("timeout-as-success", LEADER_ISOLATED, client("TimeoutIsSuccess"), INVALID, "set"),
    Row("timeout-as-missing-key", ALL_PAUSED, client("TimeoutIsMissingKey"), INVALID, "counter"),
    Row("resent-writes", ALL_PAUSED, client("ResendsAfterTimeout"), INVALID, "counter"),
    Row("cached-reads", REGISTER, client("CachesReads", BRIEFLY), INVALID, "linearizable"),
    Row("ignored-cas-result", REGISTER, client("IgnoresCasResult"), INVALID, "linearizable"),
    Row("partial-reads", LEADER_SET, client("ReadsOnlyFirstPage"), INVALID, "set"),
    Row("exiting-driver", ALL_PAUSED, client("ExitsAfterTimeout"), UNKNOWN, "coverage"),
    Row("no-reads", SET, client("CannotRead", BRIEFLY), UNKNOWN, "coverage"),
    Row("no-cas", REGISTER, client("LacksCas"), UNKNOWN, "coverage"),

    # The description
    Row("bypassed-partition", LEADER_ISOLATED, edit("{address},{address}", "{listen},{listen}"),
        UNKNOWN, "coverage"),
    Row("half-bypassed-partition", LEADER_ISOLATED, edit("{address},", "{listen},"),
        UNKNOWN, "coverage"),
    Row("data-outside-dir", POWER_LOSS, edit("{dir}", "{here}"), UNKNOWN, "coverage"),
    Row("reopened-outside-dir", POWER_LOSS, node("ReopensFileOutside"), UNKNOWN, "coverage"),
    Row("timeout-not-executed", ALL_PAUSED, edit("no leader", "timed out"), INVALID, "counter"),
    Row("every-node-is-leader", LEADER_SET, edit("'leader (", "'("), UNKNOWN, "recovers"),
    Row("claim-too-strong", SNAPSHOT, edit("snapshot-isolation", "serializable"),
        INVALID, "consistency"),

    # Locks
    Row("lock-without-fencing", LOCK, UNFENCED, INVALID, "resource"),
    Row("lock-constant-token", LOCK, client("ConstantToken"), INVALID, "resource"),
    Row("lock-token-gaps", LOCK, CONSECUTIVE_TOKENS, INVALID, "linearizable"),
    Row("redis-lock-without-fencing", REDIS_LOCK, UNFENCED, INVALID, "resource"),

    # Redis and Sentinel
    Row("redis-no-persistence", REDIS_KILLED, config("appendonly=no"), INVALID, "set"),
    Row("redis-no-fsync", REDIS_POWER, NEVER_SYNCS, INVALID, "set"),
    Row("redis-waits-for-one", REDIS_FAILOVER, Change("--write-concern wait=1"), INVALID, "set"),
    # A server that reports evictions may drop keys, so a missing key proves nothing.
    Row("redis-evicts", REDIS_CACHE, config("maxmemory=8mb"), UNKNOWN, "linearizable"),
    Row("sentinel-unanimous-quorum", HOST_DOWN, config("quorum=3"), INVALID, "fails-over"),
    Row("sentinel-impossible-quorum", FROZEN, QUORUM_OF_FOUR, INVALID, "fails-over"),
    Row("sentinel-quorum-behind-login", LOCKED, QUORUM_OF_FOUR, INVALID, "fails-over"),
    Row("sentinel-unknown-password", FROZEN, Change(locked_sentinels=1), UNKNOWN, "coverage"),
    Row("sentinel-no-candidate", SENTINEL_PAUSED, config("replica-priority=0"),
        INVALID, "fails-over"),
]
# fmt: on

# CI runs these rows and their twins. The others run nightly.
SAMPLE = {
    "frozen-follower",
    "refused-write-executed",
}
