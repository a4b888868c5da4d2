"""Each bug in files, replication and failovers matches its own failure, and no similar one.

The logs are shortened from real runs. test_command_symptoms.py covers the bugs in commands.
"""

from typing import NamedTuple

import pytest
from msgspec.structs import replace

from harness.campaigns.clues import FailureFacts, LogLine, PowerFailure, ZeroTail
from harness.history.event_types.mismatches import Mismatch
from harness.history.events import SlotsRepaired
from harness.history.operations import Op, Pair
from harness.redis.track_record import RedisBugs, symptoms
from tests.support.runs.clues import is_of_commands

S = 10**9
REDIS, VALKEY = "Redis 8.8.0", "Valkey 9.1.0"
START = "oO0OoO0OoO0Oo Redis is starting oO0OoO0OoO0Oo"
READY = "Ready to accept connections tcp"
LOADED = "DB loaded from append only file: 0.1 seconds"
LOADING = "MASTER <-> REPLICA sync: Loading DB in memory"
SYNCED = "MASTER <-> REPLICA sync: Finished with success"
REWRITING = "Background append only file rewriting started by pid 7"
REWRITTEN = "Background AOF rewrite finished successfully"
DEMOTED = "Configuration change detected. Reconfiguring myself as a replica of 9ed9 ()"
REQUESTED = "Manual failover user request accepted."
ELECTION = "Starting a failover election for epoch 7."
WON = "Failover election won: I'm the new master."


TORN = "Fatal error: the truncated file is not the last file"
NEW_FILE = "Creating AOF incr file appendonly.aof.4.incr.aof on background rewrite"


def log(*texts, since_s=1, step_s=1.0):
    return [LogLine(round((since_s + i * step_s) * S), text) for i, text in enumerate(texts)]


def on_n1(*texts, **times):
    return {"logs": {"n1": log(*texts, **times)}}


def operation(at_s, type="ok", value=1):
    invoke = Op(0, round(at_s * S), "invoke", 0, "add", value)
    return Pair(invoke, Op(1, invoke.time + 1000, type, 0, "add", value, node="n1"))


def lost(at_s):
    write = operation(at_s)
    times = {"start_ns": write.invoke.time, "end_ns": 60 * S}
    return {"check": "set", "rank": "lost", "lost": write, "operations": [write]} | times


def power(at_s, node="n1"):
    return [PowerFailure(round(at_s * S), {node})]


def crash(text):
    return {"check": "crashes", "rank": "crash", "error": text, "quote": text}


def unrecovered(cause):
    return {"check": "recovers", "rank": "time", "cause": cause, "error": "", "quote": ""}


RELOAD = {
    "check": "persistence",
    "id": "reloaded-data-mismatch",
    "mismatch": Mismatch(comparison="aof", aspect="value", key="k", type="list"),
}


class Case(NamedTuple):
    """The facts of a failure with a bug, and changes of which each must prevent the match."""

    bug: str
    server: str
    facts: dict
    similar: dict[str, dict]


SHORT_READ = "!!! Warning: short read while loading the AOF file a.1.incr.aof!!!"
CUT = "!!! Truncating the AOF a.1.incr.aof at offset 900 !!!"
REVERT = "Revert incomplete MULTI/EXEC transaction in AOF file a.1.incr.aof"
NESTED = "sending an error to its AOF-loading-client: 'MULTI calls can not be nested'"
ANOMALY = {"check": "isolation", "id": "G1b", "operations": [operation(1)], "end_ns": 60 * S}
ANOMALY["unanswered"] = [operation(0.5, "info", [["append", 1, 2]])]
SHORT_WRITE = "Short write while writing to the AOF file: (nwritten=135, expected=2033)"
BAD_FORMAT = "Bad file format reading the append only file a.2.incr.aof"
UNSYNCED_DIRECTORY = "Fail to fsync AOF directory a.manifest: Input/output error."
NO_BASE = "Unable to obtain the AOF file a.2.base.rdb length. stat: No such file or directory"
MISCONF = unrecovered("shard sN does not accept writes: a node: Errors writing to the AOF file: X")
SWITCHED_ON = "Creating AOF incr file temp-appendonly.aof.incr on background rewrite"
WRITE_ERROR = "Error writing to the AOF file: No space left on device"
REWRITE_ERROR = "Background AOF rewrite terminated with error"
FSYNC_ERROR = "Fail to fsync the AOF file: Input/output error"
SOLVED = "AOF write error looks solved, Redis can write again."
BACKLOG = "Replication backlog created, my new replication IDs are 'a' and 'b'"
PIPE = "rdb.c:3728 'server.rdb_pipe_read == -1 && server.rdb_child_exit_pipe == -1' is not true"
STREAMED = "Dual channel replication: Successfully streamed replication data into memory"
REUSED = "Reused RDB file from primary sync as AOF base file: a.2.base.rdb"
UNSTORABLE = "Can't store key 'h' (db 0) in RDB version 11"
ABORTED = "Dual channel replication: Aborting dual channel sync"
EOF = "# Internal error in RDB reading offset 8375 -> Unexpected EOF reading RDB file"
REJECTED = {"check": "damage", "cause": "logged 'Checking RDB file'"}
RESET = f"{ABORTED}. Main channel psync result -1 -Writing to master: Connection reset by peer"
SEGV = "valkey 9.1.0 crashed by signal: 11, si_code: 1"
PROTOCOL_ERROR = "This replica is sending an error to its master: 'Protocol error: expected '$''"
TO_N1, TO_N2 = (f"+switch-master s1 10.0.0.{3 - n} 6379 10.0.0.{n} 6379" for n in (1, 2))
OVERTAKEN = "+promoted-slave slave", "+new-epoch 2", "+failover-end master", TO_N2
FAILED_OVER = "A failover occurred in shard 4bcc; node a () lost 5461 slot(s) to node b ()"
SUB_REPLICA = "ROLE on n1 lists n2 as its primary, but n2 is not a primary"
CLEARED = "Slot 1 is no longer being imported from node a; Clear my importing source for the slot."
BUMPED = "New configEpoch set to 8"
PAUSED = "Manual failover requested by replica 9ed9 ()."
IN_PAUSE = "server.c:1 '!(isPausedActions(A) && (!server.client_pause_in_transaction))' is not true"
CORRUPT_CONFIG = "Unrecoverable error: corrupted cluster config file"
NO_CONFIG = "No cluster configuration found, I'm dc7a"
IMPORTED = "configEpoch updated after importing slot 1584"
REPAIR = SlotsRepaired(since=2 * S, until=7 * S, slots=1, node="n1", known=True)
IMPORTING = "Importing slot 7 from node ba0a"
DELETING = "I have keys for slot 7, but the slot is assigned to another node."
REPROMOTED = log(DEMOTED, WON, DELETING)
NO_FORK = "Can't begin slot migration snapshot in background: fork: Cannot allocate memory"
MIGRATION_PIPE = "cluster_migrateslots.c:1599 'server.slot_migration_pipe_read == -1 && server"
CREATED_ID, FOLLOWED_ID = BACKLOG, "Full resync from primary: a:0"
IMPORT_JOB = "New slot import job created: {name: 9f69, operation: import, slots: 7-7}."
EXPORT_JOB = "Slot migration {name: 9f69, operation: export, slots: 7-7} connection established."
INLINE = "WARNING: Receiving inline protocol from primary, primary stream corruption? Closing the"
ALWAYS = {"appendonly": "yes", "appendfsync": "always"}


def import_logs(*replica, importer=(CREATED_ID, IMPORT_JOB), source=(EXPORT_JOB,)):
    """Return the logs of a slot that migrates from n3 to n1 at 2 s, and of n1's replica n2."""
    logs = {
        "n1": log(*importer),
        "n2": log(FOLLOWED_ID, *replica, since_s=1.1),
        "n3": log(*source, since_s=2),
    }
    return {"logs": logs}


def loss_window(node, since_s):
    return {"check": "loss", "rank": "lost", "nodes": [node], "start_ns": round(since_s * S)}


CASES = [
    Case(
        "io-threads-reply-before-fsync",
        REDIS,
        lost(5) | {"power_failures": power(5.1), "settings": ALWAYS | {"io-threads": "2"}},
        {
            "one thread": {"settings": ALWAYS},
            "an old write": {"power_failures": power(9)},
            "a write after the power failure": {"power_failures": power(4)},
            "a stale read": {"rank": "wrong"},
            "a write of an earlier turn": {"power_failures": power(5.5)},
            "another node's power": {"power_failures": power(5.1, "n2")},
        },
    ),
    Case(
        "waitaof-before-fsync",
        VALKEY,
        lost(5) | {"power_failures": power(5.9), "write_concern": "waitaof=1,0"},
        {
            "a sync for each write": {"settings": ALWAYS},
            "no syncs": {"settings": {"appendfsync": "no"}},
            "a wait for a replica": {"write_concern": "waitaof=0,1"},
            "an old write": {"power_failures": power(9)},
        },
    ),
    Case(
        "default-user-off",
        VALKEY,
        lost(1) | {"error": "'NOPERM' for EXEC", "settings": {"user": "default off"}},
        {"the user is on": {"settings": {}}, "no replay was refused": {"error": ""}},
    ),
    Case(
        "torn-transaction",
        REDIS,
        ANOMALY | on_n1(SHORT_READ, CUT, LOADED, NESTED, LOADED),
        {
            "a reverted transaction": on_n1(REVERT, CUT, LOADED, LOADED),
            "a cut outside a transaction": on_n1(SHORT_READ, CUT, LOADED, LOADED),
            "another node": {"nodes": ["n2"]},
            "other keys": {"unanswered": []},
            "before the cut": {"end_ns": S // 2},
            "a crash": crash("SIGSEGV"),
        },
    ),
    Case(
        "torn-transaction",
        VALKEY,
        ANOMALY | on_n1(SHORT_READ, CUT, LOADED, LOADED),
        {
            "a single restart": on_n1(SHORT_READ, CUT, LOADED),
            "no transaction in flight": {"unanswered": [operation(1, "info")]},
            "a lost write": {"id": "lost-write", "rank": "lost"},
        },
    ),
    Case(
        "torn-transaction",
        VALKEY,
        lost(4) | on_n1(SHORT_READ, CUT, LOADED, REVERT, CUT.replace("900", "800"), LOADED),
        {
            "a later transaction": on_n1(
                SHORT_READ, CUT, LOADED, REVERT, CUT.replace("900", "950"), LOADED
            )
        },
    ),
    Case(
        "aof-hole",
        REDIS,
        crash(BAD_FORMAT) | on_n1(REWRITING, SHORT_WRITE, REWRITTEN, BAD_FORMAT),
        {
            "no rewrite": on_n1(START, READY, SHORT_WRITE, BAD_FORMAT),
            "a restart since the rewrite": on_n1(REWRITING, START, READY, SOLVED, BAD_FORMAT),
            "no zeros": {"refused_zeros": {"n1": False}},
            "no short write": on_n1(REWRITING, REWRITTEN, BAD_FORMAT),
            "a repaired file": on_n1(SHORT_WRITE, REWRITING, REWRITTEN, BAD_FORMAT),
            "another node": {"nodes": ["n2"]},
            "another crash": crash("SIGSEGV"),
        },
    ),
    Case(
        "aof-hole",
        REDIS,
        unrecovered("a node exited") | on_n1(SOLVED, START, BAD_FORMAT),
        {
            "a later start": on_n1(SHORT_WRITE, START, BAD_FORMAT, START, READY),
            "another cause": {"cause": "no node reports that it is the primary"},
        },
    ),
    Case(
        "aof-torn-at-rewrite",
        "Redis 8.8.0",
        crash(TORN) | on_n1(NEW_FILE, START, TORN) | {"power_failures": power(1.5)},
        {
            "a sync for each write": {"settings": ALWAYS},
            "an earlier power failure": {"power_failures": power(0.5)},
            "a finished rewrite": on_n1(NEW_FILE, REWRITTEN, TORN),
        },
    ),
    Case(
        "aof-deleted-base",
        REDIS,
        crash(NO_BASE) | on_n1(UNSYNCED_DIRECTORY, NO_BASE),
        {
            "no failed sync": on_n1(NO_BASE),
            "a later rewrite": on_n1(UNSYNCED_DIRECTORY, REWRITTEN, NO_BASE),
            "an incremental file": on_n1(UNSYNCED_DIRECTORY, NO_BASE.replace("base", "incr")),
        },
    ),
    Case(
        "aof-switched-on",
        REDIS,
        MISCONF | on_n1(SWITCHED_ON, WRITE_ERROR, REWRITE_ERROR, REWRITTEN),
        {
            "a later rewrite": on_n1(SWITCHED_ON, REWRITTEN, WRITE_ERROR, REWRITE_ERROR),
            "a solved error": on_n1(SWITCHED_ON, WRITE_ERROR, REWRITE_ERROR, SOLVED),
            "another error": {"cause": "shard sN does not accept writes: a node: OOM"},
        },
    ),
    Case(
        "aof-failed-fsync",
        REDIS,
        MISCONF | on_n1(FSYNC_ERROR),
        {
            "a failed write": on_n1(FSYNC_ERROR, WRITE_ERROR),
            "a restart": on_n1(FSYNC_ERROR, START, READY),
            "a further problem": {"cause": f"{MISCONF['cause']}; a node answers no read"},
        },
    ),
    Case(
        "wait-for-empty-replica",
        "Redis 7.0.15",
        lost(1.5) | on_n1(READY, BACKLOG) | {"write_concern": "wait=1"},
        {"a write with an offset": lost(2.5), "no WAIT": {"write_concern": "none"}},
    ),
    Case(
        "failed-fork",
        VALKEY,
        crash(PIPE) | on_n1("BGSAVE for replication failed", PIPE),
        {"another assertion": crash("rdb.c:3728 'x == 1'"), "no failed fork": on_n1(PIPE)},
    ),
    Case(
        "io-threads-failed-fork",
        "Redis 8.8.0",
        crash("SIGSEGV in processClientsFromIOThread")
        | on_n1("BGSAVE for replication failed", "Redis 8.8.0 crashed by signal: 11"),
        {
            "another function": crash("SIGSEGV in freeClient"),
            "no failed fork": on_n1("Redis 8.8.0 crashed by signal: 11"),
        },
    ),
    Case(
        "dual-channel-aof",
        VALKEY,
        RELOAD | on_n1(LOADING, STREAMED, REUSED),
        {
            "a single channel": on_n1(LOADING, REUSED),
            "a later rewrite": on_n1(LOADING, STREAMED, REUSED, REWRITTEN),
            "before any write": on_n1(LOADING, STREAMED, REUSED, since_s=-5),
            "the primary's AOF": {"nodes": ["n2"]},
            "the replica's memory": {"check": "copies", "id": "replica-diverged"},
        },
    ),
    Case(
        "dual-channel-field-ttl",
        VALKEY,
        unrecovered("the replication link from a node to an address is down")
        | on_n1(UNSTORABLE)
        | {"settings": {"dual-channel-replication-enabled": "yes"}},
        {
            "no error": on_n1(READY),
            "a later snapshot": on_n1(
                UNSTORABLE, "Background RDB transfer terminated with success"
            ),
            "a single channel": {"settings": {}},
            "another cause": {"cause": "no node reports that it is the primary"},
        },
    ),
    Case(
        "dual-channel-exit",
        VALKEY,
        REJECTED | on_n1(LOADING, ABORTED, EOF),
        {
            "a truncated snapshot": on_n1(LOADING, EOF),
            "a second error": on_n1(LOADING, ABORTED, EOF, EOF.replace("Unexpected EOF", "Bad")),
        },
    ),
    Case(
        "dual-channel-crash",
        VALKEY,
        crash(SEGV) | on_n1(RESET, ABORTED, SEGV, step_s=0),
        {"a later crash": on_n1(RESET, ABORTED, SEGV), "no reset": on_n1(ABORTED, SEGV, step_s=0)},
    ),
    Case(
        "new-primary-during-load",
        REDIS,
        {"check": "damage", "cause": 'logged "to its master: \'Protocol error"'}
        | on_n1(LOADING, DEMOTED, SYNCED, PROTOCOL_ERROR),
        {
            "after the load": on_n1(LOADING, SYNCED, DEMOTED, PROTOCOL_ERROR),
            "after another load": on_n1(LOADING, DEMOTED, SYNCED, LOADING, SYNCED, PROTOCOL_ERROR),
            "a corrupt file": {"cause": "logged 'Wrong RDB checksum'"},
        },
    ),
    Case(
        "split-import-command",
        VALKEY,
        {"check": "damage", "cause": "logged 'stream corruption? Closing the'", "nodes": ["n2"]}
        | import_logs(INLINE),
        {
            "no import": import_logs(INLINE, importer=[CREATED_ID]),
            "a replicated import": import_logs(IMPORT_JOB, INLINE),
            "a later import": import_logs(INLINE, importer=[CREATED_ID, READY, IMPORT_JOB]),
            "a synchronization since the import": import_logs(FOLLOWED_ID, INLINE),
            "a second error": import_logs(INLINE, FOLLOWED_ID, INLINE),
            "another shard's import": import_logs(
                INLINE, importer=[CREATED_ID], source=[IMPORT_JOB]
            ),
            "a corrupt file": {"cause": "logged 'Wrong RDB checksum'"},
        },
    ),
    Case(
        "split-import-command",
        VALKEY,
        lost(2.5) | import_logs(INLINE, WON),
        {
            "a write before the import": lost(1.5),
            "a write after the promotion": lost(9),
            "no promotion": import_logs(INLINE),
            "a synchronization before the promotion": import_logs(INLINE, FOLLOWED_ID, WON),
            "a stale read": {"rank": "wrong"},
        },
    ),
    Case(
        "split-import-command",
        VALKEY,
        loss_window("n3", 0.5) | import_logs(INLINE, WON),
        {
            "a write after the migration": loss_window("n3", 2.5),
            "a restart of the source": import_logs(INLINE, WON, source=[EXPORT_JOB, START]),
            "a failover of the source": import_logs(INLINE, WON, source=[EXPORT_JOB, DEMOTED]),
            "a third shard": loss_window("n5", 0.5),
        },
    ),
    Case(
        "failed-migration-fork",
        VALKEY,
        crash(MIGRATION_PIPE) | on_n1(NO_FORK, MIGRATION_PIPE),
        {
            "no failed fork": on_n1(MIGRATION_PIPE),
            "a restart since the fork": on_n1(NO_FORK, START, MIGRATION_PIPE),
            "another crash": crash("SIGSEGV"),
        },
    ),
    Case(
        "sentinels-disagree",
        REDIS,
        unrecovered("sentinelN names an address as the primary, not a node")
        | {"logs": {"sentinel1": log(*OVERTAKEN), "sentinel2": log(TO_N2, TO_N1)}},
        {
            "equal views": {"logs": {"sentinel1": log(*OVERTAKEN), "sentinel2": log(TO_N2)}},
            "a missed update": {"logs": {"sentinel1": log(TO_N2), "sentinel2": log(TO_N2, TO_N1)}},
            "another cause": {"cause": "sentinelN knows only N of N replicas"},
        },
    ),
    Case(
        "sub-replica",
        REDIS,
        {"check": "routes", "wrong_routes": [SUB_REPLICA]} | on_n1(FAILED_OVER),
        {
            "a later reconfiguration": on_n1(FAILED_OVER, DEMOTED),
            "news from the new primary": on_n1(FAILED_OVER.replace("5461", "0")),
            "another failure to recover": unrecovered("a node exited"),
            "a further wrong view": {"wrong_routes": [SUB_REPLICA, "slot 1 is served by no node"]},
        },
    ),
    Case(
        "repeated-failover",
        REDIS,
        lost(2.5) | on_n1(REQUESTED, WON, DEMOTED),
        {
            "an election": on_n1(REQUESTED, ELECTION, WON, DEMOTED, step_s=0.5),
            "an earlier write": lost(0.5),
            "a later write": lost(9),
        },
    ),
    Case(
        "stale-gossip",
        "Redis 7.0.15",
        {"check": "global-invariants", "cause": "newer-epoch", "nodes": ["n3", "n2", "n1"]}
        | {"start_ns": 3 * S, "logs": {"n2": log(REQUESTED, ELECTION, WON)}},
        {
            "the old primary's own view": {"nodes": ["n1", "n2"]},
            "another node won": {"nodes": ["n2", "n3", "n1"]},
            "long after the failover": {"start_ns": 9 * S},
            "another rule": {"cause": "one-vote"},
        },
    ),
    Case(
        "imported-keys-deleted",
        VALKEY,
        lost(1) | {"logs": {"n1": REPROMOTED, "n2": log(IMPORTING, since_s=1.5)}},
        {
            "no import": {"logs": {"n1": REPROMOTED}},
            "an earlier import": {"logs": {"n1": REPROMOTED, "n2": log(IMPORTING, since_s=0.5)}},
            "it knew of the import": on_n1(DEMOTED, IMPORTING, WON, DELETING),
            "a later write": lost(9),
        },
    ),
    Case(
        "returning-importer",
        VALKEY,
        unrecovered("several nodes each claim to be the primary (split brain)")
        | on_n1(READY, CLEARED, BUMPED),
        {
            "no restart": on_n1(READY, CLEARED, BUMPED, since_s=-1),
            "other nodes": {"nodes": ["n2", "n3"]},
            "another cause": {"cause": "a node has not caught up with the primary a node"},
        },
    ),
    Case(
        "failover-during-import",
        REDIS,
        {"check": "slots", "repairs": [REPAIR]}
        | {"logs": {"n1": log(IMPORTED, since_s=8), "n4": log(WON)}},
        {
            "no election": on_n1(IMPORTED, since_s=8),
            "a finished import": {"logs": {"n1": log(IMPORTED, since_s=3), "n4": log(WON)}},
            "an unowned slot": {"repairs": [REPAIR, replace(REPAIR, known=False)]},
        },
    ),
    Case(
        "paused-slot-deletion",
        REDIS,
        crash(IN_PAUSE) | on_n1(PAUSED, IN_PAUSE) | {"fault_tags": {"reshards"}},
        {"no migration": {"fault_tags": set()}, "another pause": on_n1(IN_PAUSE)},
    ),
    Case(
        "aof-zero-tail",
        REDIS,
        crash(BAD_FORMAT)
        | on_n1(READY, START, BAD_FORMAT)
        | {"zero_tails": [ZeroTail(1.5 * S, "n1", "appendonlydir/a.2.incr.aof")]},
        {
            "no zeros": {"zero_tails": []},
            "zeros in another file": {"zero_tails": [ZeroTail(1.5 * S, "n1", "a.1.incr.aof")]},
            "zeros on another node": {"zero_tails": [ZeroTail(1.5 * S, "n2", "a.2.incr.aof")]},
            "zeros that were cut off": on_n1(READY, START, READY, START, BAD_FORMAT),
            "another crash": crash("SIGSEGV"),
        },
    ),
    Case(
        "damaged-nodes-conf",
        REDIS,
        crash(CORRUPT_CONFIG)
        | on_n1(READY, START, CORRUPT_CONFIG)
        | {"power_failures": power(1.5)},
        {
            "no power failure": {"power_failures": []},
            "another node's power": {"power_failures": power(1.5, "n2")},
            "a later restart": on_n1(READY, START, READY, START, CORRUPT_CONFIG),
            "another error": crash(BAD_FORMAT),
        },
    ),
    Case(
        "empty-nodes-conf",
        REDIS,
        {
            "check": "routes",
            "wrong_routes": ["slot 1 is served by no node"],
            "power_failures": power(1.5),
        }
        | on_n1(READY, START, NO_CONFIG),
        {
            "a replaced node": {"power_failures": power(0.5)},
            "a first start": on_n1(START, NO_CONFIG),
            "a lost write": lost(1),
            "a disk error": MISCONF | {"cause": "a node: MISCONF"},
        },
    ),
]


def failure_of(case, changes):
    empty = {
        "error": "",
        "quote": "",
        "trigger": "",
        "settings": {},
        "script": [],
        "mismatch": None,
    }
    usual = {"check": "", "rank": "wrong", "fault_tags": set(), "write_concern": "none"}
    return FailureFacts(
        server=case.server, **empty | usual | {"nodes": ["n1"]} | case.facts | changes
    )


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.bug)
def test_a_bug_matches_its_failure_and_no_similar_one(case) -> None:
    identify = RedisBugs().identify
    assert identify(failure_of(case, {})).startswith(f"{case.bug} (")
    assert not identify(replace(failure_of(case, {}), server=case.server.split()[0] + " 99.0.0"))
    matches = {name: identify(failure_of(case, each)) for name, each in case.similar.items()}
    assert matches == dict.fromkeys(case.similar, "")


def test_every_bug_has_a_similar_failure() -> None:
    bugs = {bug.id for bug, test in symptoms().items() if not is_of_commands(test)}
    assert bugs == {case.bug for case in CASES if case.similar}
