"""The scenarios with which `harness hunt` and `selftest` fuzz the reference MemoryDB."""

from functools import partial

from harness.hunting import Hunting, HuntScenario, TimeScale, UnsimulatedCode, interleaved
from targets.memorydb_py.bugs import native
from targets.memorydb_py.thresholds import SMALL_VALUES
from targets.servers.fast_path import AVAILABLE as HAS_NATIVE_PATH

TWO_SHARDS, THREE_SHARDS = {"shards": "2"}, {"shards": "3"}
FREQUENT_SNAPSHOTS, NO_SNAPSHOTS = {"snapshots": "15"}, {"snapshots": "0"}
# No margin for clock drift, so a lease that lasts slightly too long overlaps with the next lease.
TIGHT_BACKOFF = {"lease-ms": "500", "backoff-ms": "520", "drift-percent": "0"}
# These faults outlast the 500 ms lease.
LONG_CYCLES = {"interval_s": 1.0, "rest_s": 0.3, "time_limit_s": 3.4}
# Each fault starts before the log has recovered from the previous fault.
BACK_TO_BACK_FAULTS = {"interval_s": 0.25, "rest_s": 0.0, "time_limit_s": 3.0}
SHORT_CYCLES = {"interval_s": 0.35, "rest_s": 0.2, "time_limit_s": 5.0, "rate": 40.0}
MANY_PAUSES = {"interval_s": 0.1, "rest_s": 0.1, "time_limit_s": 6.0}
CONTINUOUS_FAULTS = {"interval_s": 1.0, "rest_s": 0.0, "time_limit_s": 3.0}
# Faults that last longer than the permitted unavailability. Under a fault that the nodes do not
# notice, the replicas must keep up too.
LONG_FAULTS = {"interval_s": 2.0, "rest_s": 0.2, "time_limit_s": 9.0, "rate": 30.0}
# With such long leases, a disk can be delayed for longer than a reconnect takes.
LONG_LEASES = {"lease-ms": "4000", "backoff-ms": "7000"}
# Ordinary commands take leases that are several times as long, which renewals soon shorten.
CHANGING_LEASES = {
    "long-work-elements": "1",
    "large-request-bytes": "1",
    "long-lease-backlog-bytes": "100000",
    "long-work-min-ms": "200",
    "long-work-max-ms": "220",
    "long-lease-margin-ms": "1000",
    "long-renewal-period-ms": "30",
}
LARGE_BATCHES = {"batches-in-flight": "1", "batch-bytes": "100000", "window-bytes": "100000"}
BUSY_SCRIPTS = {"script-pause-units": "50", "busy-reply-threshold": "0"}
# A rate so low that the multi-connection scenarios of the `dialogues` workload that run scripts
# with loops span several fault cycles.
SPARSE_DIALOGUES = {
    "rate": 9.0,
    "concurrency": 20,
    "interval_s": 0.85,
    "rest_s": 0.2,
    "time_limit_s": 11.0,
}
# A light client load leaves CPU time for many faults.
FEW_CLIENTS = {"rate": 50.0, "concurrency": 10}
STORM_PACE = {**FEW_CLIENTS, "interval_s": 0.45, "time_limit_s": 7.0}
STORM_BEYOND_TOLERANCE = {**STORM_PACE, "beyond_tolerance": True}  # for faults that destroy no data
STAYS_AVAILABLE = {"max_unavailable_s": 1.6}
REPLICAS_STAY_AVAILABLE = {**STAYS_AVAILABLE, "write_concern": "wait=2"}

DIALOGUES, REGISTER, COUNTER = ("dialogues",), ("register",), ("counter",)
DIALOGUES_AND_REGISTER = (*DIALOGUES, *REGISTER)

# Many recoveries of the log. One node with few clients keeps these long runs cheap.
MANY_ELECTIONS = {
    "rate": 20.0,
    "concurrency": 5,
    "interval_s": 6.0,
    "rest_s": 1.5,
    "time_limit_s": 31.0,
}
_log_scenario = partial(HuntScenario, nodes=1, workloads=COUNTER, exclusive=True, repeats=5)
LOG_RECOVERY = (
    # Candidates of one term overlap while voters restart, which briefly leaves only one AZ.
    _log_scenario(
        nemesis='chase:how=pause:isolate_at=["AZ became"]:restart_at=["granted its vote"]',
        options=NO_SNAPSHOTS,
        paced={**MANY_ELECTIONS, "beyond_tolerance": True},
    ),
    # Consecutive leaders replicate only a part of their logs.
    _log_scenario(
        nemesis='chase:how=partition:isolate_at=["became the leader","quorum"]:restart_at=[]',
        options={**NO_SNAPSHOTS, "append-bytes": "1"},
        paced=MANY_ELECTIONS,
    ),
    # Between power failures, the log has time to be trimmed and to start a new segment.
    _log_scenario(
        nemesis="power-all",
        options=FREQUENT_SNAPSHOTS,
        paced={**MANY_ELECTIONS, "interval_s": 0.1, "rest_s": 2.0, "time_limit_s": 20.0},
    ),
)

NATIVE_PATH = UnsimulatedCode(name="the native (C++) fast path", bugs=frozenset(native.BUGS))

# The scenarios by topic, each with its broadest scenarios first. A hunt alternates between topics.
REPLIES = (
    # Slow commits widen the window in which a client could see uncommitted data.
    HuntScenario(
        nemesis="slow-disk",
        paced=CONTINUOUS_FAULTS,
        workloads=(*DIALOGUES, "keyspace", *DIALOGUES * 2, "list-append", "messages"),
    ),
    # No failover happens, so the final audit finds any change on the primary that is not in the
    # log.
    HuntScenario(nemesis="slow", workloads=("commands",), paced={"rate": 700.0}),
    # Commands arrive while a script has made only some of its writes.
    HuntScenario(
        nemesis="failover",
        options=BUSY_SCRIPTS,
        workloads=("rw-register", *DIALOGUES),
        paced={"rate": 700.0, "time_limit_s": 1.5},
    ),
    # The primary resends appends that the log has stored, but not yet committed.
    HuntScenario(
        nemesis="slow-disk:fsync_ms=100,reset:victim=primary",
        options=LONG_LEASES,
        workloads=REGISTER * 2,
        paced={**CONTINUOUS_FAULTS, "interval_s": 0.6, "time_limit_s": 4.0},
    ),
    HuntScenario(
        nemesis="slow-disk",
        options={"max-waiting": "3"},
        workloads=("list-append",),
        paced=CONTINUOUS_FAULTS,
    ),
)

LEASES = (
    # A primary is deposed while clients use it.
    HuntScenario(
        nemesis="partition-log,partition-one,pause",
        storm=True,
        workloads=REGISTER * 2,
        paced={**STORM_PACE, "interval_s": 0.8},
    ),
    HuntScenario(
        nemesis="partition-log",
        options=TIGHT_BACKOFF,
        workloads=DIALOGUES_AND_REGISTER,
        paced=LONG_CYCLES,
    ),
    HuntScenario(
        nemesis="partition-acks,partition-one-way,failover",
        options=TIGHT_BACKOFF,
        storm=True,
        workloads=REGISTER,
        paced=STORM_PACE,
    ),
    # A primary resumes with work that it accepted under a lease which has ended since.
    HuntScenario(
        nemesis="pause-lease",
        options=TIGHT_BACKOFF | {"lease-ms": "200", "backoff-ms": "220"},
        workloads=(*REGISTER, "list-append", *DIALOGUES),
        paced=MANY_PAUSES,
    ),
    HuntScenario(nemesis="partition-log", workloads=("replica-reads", "messages")),
    HuntScenario(
        nemesis="ambush,failover,kill",
        options=TIGHT_BACKOFF,
        storm=True,
        workloads=COUNTER * 2,
        paced={**STORM_PACE, "interval_s": 0.9, "time_limit_s": 10.0},
    ),
    HuntScenario(
        nemesis="failover,reset",
        options={"snapshots": "400"},
        storm=True,
        workloads=("messages", *DIALOGUES),
        paced={"interval_s": 0.4, "time_limit_s": 3.0},
    ),
    HuntScenario(
        nemesis="partition-acks",
        nodes=2,
        options=CHANGING_LEASES | NO_SNAPSHOTS,
        workloads=("list-append", "set"),
        paced={"rate": 10.0, "interval_s": 1.0, "rest_s": 0.6, "time_limit_s": 25.0},
    ),
    HuntScenario(nemesis="clock-jump,partition-log", workloads=("ttl",)),
    HuntScenario(nemesis="partition-acks", workloads=REGISTER),
    HuntScenario(
        nemesis="partition-turn",
        options=TIGHT_BACKOFF,
        workloads=COUNTER,
        paced={**FEW_CLIENTS, **LONG_CYCLES, "time_limit_s": 6.0},
    ),
    HuntScenario(nemesis="partition-log", workloads=DIALOGUES, paced=SPARSE_DIALOGUES),
    HuntScenario(
        nemesis="failover,kill,restart",
        options=NO_SNAPSHOTS,
        storm=True,
        workloads=COUNTER,
        paced=STORM_PACE,
    ),
    HuntScenario(
        nemesis="partition-log,clock-jump",
        options=TIGHT_BACKOFF,
        workloads=COUNTER,
        paced=SHORT_CYCLES,
    ),
    HuntScenario(nemesis="pause-and-kill", workloads=REGISTER),
)

REPLICAS = (
    # Data of every type passes through snapshots, and the restored nodes become the primary.
    HuntScenario(
        nemesis="restart,failover",
        options=FREQUENT_SNAPSHOTS,
        storm=True,
        workloads=("commands", "list-append", "stream"),
        paced={"interval_s": 0.45, "time_limit_s": 4.0},
    ),
    # A replica falls behind, or rebuilds its data.
    HuntScenario(
        nemesis="restart",
        options=FREQUENT_SNAPSHOTS,
        workloads=("replica-reads", *DIALOGUES),
        paced={"interval_s": 0.3, "time_limit_s": 3.0},
    ),
    HuntScenario(
        nemesis="partition-one",
        options=FREQUENT_SNAPSHOTS,
        workloads=("wait", "messages", "sessions"),
    ),
    # Nodes meet entries and snapshots of a newer version, and messages that arrive in parts.
    HuntScenario(
        nemesis="throttle,upgrade,failover",
        options=FREQUENT_SNAPSHOTS,
        storm=True,
        workloads=("list-append",),
        paced=STORM_PACE,
    ),
    HuntScenario(
        nemesis="damage-snapshot,restart",
        options=FREQUENT_SNAPSHOTS,
        storm=True,
        workloads=COUNTER,
        paced=STORM_PACE,
    ),
    HuntScenario(
        nemesis="slow-disk,slow,partition-one",
        storm=True,
        workloads=("wait", "sessions"),
        paced={"interval_s": 0.3, "time_limit_s": 3.5},
    ),
    HuntScenario(
        nemesis="damage-snapshot",
        workloads=("set",),
        paced={"interval_s": 0.1, "rest_s": 1.2, "time_limit_s": 3.0},
    ),
)

LOG = (
    # The log elects a new leader, which may lack records.
    HuntScenario(
        nemesis="partition-azs,partition-az,slow-disk,restart",
        storm=True,
        workloads=COUNTER * 4,
        paced=STORM_BEYOND_TOLERANCE,
    ),
    HuntScenario(
        nemesis="slow-disk,power-all",
        options=FREQUENT_SNAPSHOTS,
        workloads=("set", "replica-reads"),
    ),
    *LOG_RECOVERY,
    # A write or a sync fails, and the process then recovers from what its disk retained.
    HuntScenario(
        nemesis="full-disk,failing-sync,restart",
        nodes=1,
        storm=True,
        workloads=COUNTER * 2,
        paced={**STORM_PACE, "time_limit_s": 12.0},
    ),
    # Large records are written only in part, and a later restart reads the segment.
    HuntScenario(
        nemesis="full-disk:victim=helper,restart:victim=helper",
        nodes=1,
        options={**NO_SNAPSHOTS, "segment-bytes": "1000000"},  # a new segment accepts nothing
        workloads=("set",),
        paced={**SHORT_CYCLES, "value_size": 2000},
    ),
    HuntScenario(
        nemesis="partition:kind=log-minority", workloads=("replica-reads",), paced=LONG_CYCLES
    ),
    HuntScenario(
        nemesis="damage-behind", workloads=COUNTER, paced={**FEW_CLIENTS, "time_limit_s": 4.5}
    ),
    HuntScenario(
        nemesis="wipe-behind", workloads=COUNTER, paced={**FEW_CLIENTS, "time_limit_s": 4.5}
    ),
    HuntScenario(nemesis="partition-azs", workloads=REGISTER, paced=BACK_TO_BACK_FAULTS),
    HuntScenario(nemesis="slow-disk,partition-az", workloads=REGISTER, paced=BACK_TO_BACK_FAULTS),
    HuntScenario(nemesis="partition-az,wipe", workloads=REGISTER, paced=BACK_TO_BACK_FAULTS),
    HuntScenario(nemesis="split-and-kill", workloads=REGISTER),
    HuntScenario(
        nemesis="slow-disk,power-all",
        options=NO_SNAPSHOTS,
        workloads=("replica-reads",) * 2,
        paced={"interval_s": 0.3, "rest_s": 0.5, "time_limit_s": 4.0},
    ),
    HuntScenario(nemesis="damage", nodes=1, workloads=COUNTER, paced=SHORT_CYCLES),
    # Without `workloads`, a hunt does not start with a scenario and only picks it at random later.
    HuntScenario(nemesis="partition-azs,power-all"),
)

MIGRATIONS = (
    HuntScenario(
        nemesis="move-slots",
        nodes=4,
        options=TWO_SHARDS,
        workloads=(*DIALOGUES_AND_REGISTER, "messages", "queue", "wait", *DIALOGUES),
        paced={"interval_s": 1.5, "rest_s": 0.1, "time_limit_s": 3.0},
    ),
    HuntScenario(
        nemesis="move-slots,failover,restart",
        nodes=4,
        options=TWO_SHARDS | FREQUENT_SNAPSHOTS,
        storm=True,
        workloads=("counter", "list-append", "register"),
        paced={**STORM_PACE, "interval_s": 0.6, "rate": 80.0},
    ),
    HuntScenario(
        nemesis="move-and-kill", nodes=4, options=TWO_SHARDS, workloads=("ttl", *DIALOGUES)
    ),
    HuntScenario(
        nemesis="move-and-kill",
        nodes=4,
        options=TWO_SHARDS,
        workloads=COUNTER * 2,
        paced={**FEW_CLIENTS, "interval_s": 0.5, "rest_s": 0.15, "time_limit_s": 7.0},
    ),
    # A primary is interrupted while the ownership of slots changes.
    HuntScenario(
        nemesis='move-slots,chase:isolate_at=["over slots"]:restart_at=["committed a move"]',
        nodes=4,
        options=TWO_SHARDS | FREQUENT_SNAPSHOTS,
        workloads=(*COUNTER, *REGISTER),
        paced={**FEW_CLIENTS, "interval_s": 3.0, "rest_s": 0.1, "time_limit_s": 8.0},
    ),
    # Entries accumulate, so the copy of a key and later writes to that key share a batch.
    HuntScenario(
        nemesis="slow-disk:fsync_ms=12,move-slots",
        nodes=2,
        options=TWO_SHARDS | LARGE_BATCHES,
        workloads=("list-append", *COUNTER),
        paced={**CONTINUOUS_FAULTS, "rate": 250.0, "concurrency": 15, "interval_s": 2.0},
    ),
    HuntScenario(
        nemesis="slow-disk,move-slots,failover,restart",
        nodes=4,
        options=TWO_SHARDS | FREQUENT_SNAPSHOTS,
        storm=True,
        workloads=REGISTER,
        paced={**STORM_PACE, "time_limit_s": 10.0},
    ),
    HuntScenario(
        nemesis="move-slots,restart",
        nodes=4,
        options=TWO_SHARDS | FREQUENT_SNAPSHOTS,
        workloads=("ttl",),
    ),
    HuntScenario(
        nemesis="slow-disk,move-and-kill", nodes=4, options=TWO_SHARDS, workloads=REGISTER
    ),
    HuntScenario(
        nemesis="move-slots,partition-log", nodes=4, options=TWO_SHARDS, workloads=REGISTER
    ),
    HuntScenario(
        nemesis="move-slots,membership", nodes=6, options=THREE_SHARDS, workloads=REGISTER
    ),
)

# A tolerated fault must not make the shard unavailable for long.
AVAILABILITY = (
    HuntScenario(
        nemesis="partition-azs",
        workloads=COUNTER,
        paced=LONG_FAULTS,
        bounds=REPLICAS_STAY_AVAILABLE,
    ),
    HuntScenario(
        nemesis="partition-az",
        workloads=COUNTER,
        paced=LONG_FAULTS,
        bounds=REPLICAS_STAY_AVAILABLE,
    ),
    HuntScenario(nemesis="pause", workloads=COUNTER, paced=LONG_FAULTS, bounds=STAYS_AVAILABLE),
    HuntScenario(
        nemesis="slow-disk",
        options={"lease-ms": "600", "backoff-ms": "1000"},
        workloads=COUNTER,
        paced={**CONTINUOUS_FAULTS, "timeout_s": 2.0},
        bounds={"max_p99_s": 1.0},
    ),
    HuntScenario(
        nemesis="slow-disk,reset",
        options={"lease-ms": "1000", "backoff-ms": "2500"},
        workloads=COUNTER,
        paced={**CONTINUOUS_FAULTS, "interval_s": 0.6, "time_limit_s": 5.0, "timeout_s": 2.0},
        bounds=STAYS_AVAILABLE,
    ),
)

HUNTING = Hunting(
    # Register reads reveal the most bugs. Multi-key reads reveal bugs that single-key reads cannot.
    workloads=(
        "register",
        "list-append",
        "dialogues",
        "rw-register",
        "set",
        "queue",
        "lock",
        "replica-reads",
        "counter",
        "ttl",
        "wait",
        "keyspace",
    ),
    trials=(
        HuntScenario(nemesis="cut-and-kill"),
        *interleaved(REPLIES, MIGRATIONS, LEASES, LOG, REPLICAS),
        *AVAILABILITY,
    ),
    options={"lease-ms": "500", "backoff-ms": "800", "snapshots": "60"},
    lacks=frozenset({"blocking", "differential"}),  # they need DEBUG and several databases
    never_with={"engine-version": ("move-slots", "move-and-kill")},  # old engines refuse migrations
    # A chase may stop a process that another fault is starting or waiting for.
    partners={"chase": ("slow", "slow-disk")},
    # Leases guarantee nothing while the primary's clock is frozen, so such a run proves nothing.
    fault_parameters={"clock-freeze": {"victim": "replica 1"}},
    thresholds=SMALL_VALUES,
    marked_code=("targets.memorydb_py", "targets.servers"),
    unsimulated=NATIVE_PATH if HAS_NATIVE_PATH else None,
    pace=TimeScale(interval_s=0.65, options={"lease-ms": "200", "backoff-ms": "350"}),
    # `max-record-bytes` is omitted, because the model of the `commands` workload cannot predict
    # which commands that limit rejects.
    domains={
        "lease-ms": ("100",),
        "backoff-ms": ("1000",),
        "drift-percent": ("10",),
        "max-waiting": ("3", "20"),
        "client-output-buffer-limit": ("normal 200kb 0 0", "normal 1mb 10kb 1"),
        "engine-version": ("1", "2"),
        "snapshots": ("0", "15", "400"),
        "shards": ("2", "3"),
    },
)
