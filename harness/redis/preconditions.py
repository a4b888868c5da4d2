"""The precondition and the documented workaround of each bug that hunts recognize.

A hunt tests a name by repeating a run without the precondition. The change should leave as much of
the run as possible in place, so that another bug with the same harm still occurs.
"""

from collections.abc import Mapping
from typing import Final

from harness.hunting import Precondition, RunChange
from harness.inputs.safe_steps import with_safe_steps

_NO_REWRITES: Final = RunChange(
    options={"auto-aof-rewrite-percentage": "0"}, faults=("rewrite", "config-set")
)
_NO_MIGRATIONS: Final = RunChange(faults=("move-slots", "move-and-kill", "membership"))
_NO_SHORTAGES: Final = RunChange(faults=("full-disk",))
_SYNC_ALWAYS: Final = RunChange(options={"appendfsync": "always"})
_PREAMBLE: Final = RunChange(options={"aof-use-rdb-preamble": "yes"})
_SINGLE_CHANNEL: Final = {"dual-channel-replication-enabled": "no"}
_DUAL_CHANNEL: Final = Precondition(
    "dual-channel replication",
    "set `dual-channel-replication-enabled no`",
    RunChange(options=_SINGLE_CHANNEL),
)
_IO_THREADS: Final = Precondition(
    "I/O threads", "set `io-threads 1`", RunChange(options={"io-threads": "1"})
)
_REWRITE_BEFORE_STOP: Final = "after the error, complete a BGREWRITEAOF before the server stops"
_TOGGLE_AOF: Final = with_safe_steps("switch the AOF off and on again", {"appendonly": "yes"})
_CLASSIC_MIGRATION: Final = "migrate slots with CLUSTER SETSLOT and MIGRATE"

# By the id of each bug of `track_record.SYMPTOMS`.
PRECONDITIONS: Final[Mapping[str, Precondition]] = {
    # The AOF and snapshots
    "io-threads-reply-before-fsync": _IO_THREADS,
    "waitaof-before-fsync": Precondition("`appendfsync everysec`", removal=_SYNC_ALWAYS),
    "default-user-off": Precondition(
        "a default user that is off",
        removal=RunChange(options={"user": "default on nopass ~* &* +@all"}),
    ),
    # A full disk can tear a transaction too.
    "torn-transaction": Precondition(
        "an AOF that ends inside a command of a transaction",
        removal=RunChange(env_options={"unsynced": "lost"}),
        may_recur=True,
    ),
    # A replica rewrites its AOF after each full synchronization.
    "aof-hole": Precondition(
        "an AOF rewrite since the server's start",
        _REWRITE_BEFORE_STOP,
        _NO_REWRITES,
        may_recur=True,
    ),
    "aof-zero-tail": Precondition(
        "unsynced appends at a power failure on ext4",
        with_safe_steps(
            "set `appendfsync always`, or `aof-load-corrupt-tail-max-size 4096` on Redis 8.4 and "
            "later",
            _SYNC_ALWAYS.options,
        ),
        RunChange(options={"appendfsync": "always", "no-appendfsync-on-rewrite": "no"}),
    ),
    "aof-torn-at-rewrite": Precondition(
        "an fsync in the background",
        with_safe_steps("set `appendfsync always`", _SYNC_ALWAYS.options),
        _SYNC_ALWAYS,
    ),
    "aof-deleted-base": Precondition(
        "a failed sync of the AOF's directory",
        _REWRITE_BEFORE_STOP,
        RunChange(faults=("full-disk", "failing-sync")),
    ),
    # A replica switches its AOF on after each full synchronization.
    "aof-switched-on": Precondition(
        "an AOF that is switched on at run time",
        _TOGGLE_AOF,
        RunChange(faults=("config-set",)),
        may_recur=True,
    ),
    "aof-failed-fsync": Precondition("an fsync in the background", _TOGGLE_AOF, _SYNC_ALWAYS),
    # Replication
    "wait-for-empty-replica": Precondition(
        "a write before the first replica attaches", "attach a replica before the first write"
    ),
    "failed-fork": Precondition(
        "a diskless synchronization",
        "set `repl-diskless-sync no`",
        RunChange(options={"repl-diskless-sync": "no", **_SINGLE_CHANNEL}),
    ),
    "io-threads-failed-fork": _IO_THREADS,
    "dual-channel-aof": _DUAL_CHANNEL,
    "dual-channel-field-ttl": _DUAL_CHANNEL,
    "dual-channel-exit": _DUAL_CHANNEL,
    "dual-channel-crash": _DUAL_CHANNEL,
    "new-primary-during-load": Precondition("a failover while a replica loads a snapshot"),
    # Atomic slot migrations. A throttled link can split a command too.
    "split-import-command": Precondition(
        "a command of an atomic migration that arrives in two reads",
        _CLASSIC_MIGRATION,
        RunChange(env_options={"short-reads": "no"}),
        may_recur=True,
    ),
    "failed-migration-fork": Precondition("a failed fork", _CLASSIC_MIGRATION, _NO_SHORTAGES),
    # Failovers
    "sentinels-disagree": Precondition(
        "a failover that begins before the previous one has ended",
        "request a failover only if no Sentinel reports `failover_in_progress`",
    ),
    "sub-replica": Precondition("a replica that learns of a failover from the demoted primary"),
    "repeated-failover": Precondition(
        "CLUSTER FAILOVER on a node that has recently won an election",
        "wait for twice `cluster-node-timeout` before you promote the same node again",
    ),
    "stale-gossip": Precondition("a cluster message that is delayed past a manual failover"),
    "returning-importer": Precondition("a slot migration", removal=_NO_MIGRATIONS),
    "imported-keys-deleted": Precondition("a slot migration", removal=_NO_MIGRATIONS),
    "failover-during-import": Precondition("a slot migration", removal=_NO_MIGRATIONS),
    "paused-slot-deletion": Precondition("a slot migration", removal=_NO_MIGRATIONS),
    "damaged-nodes-conf": Precondition(
        "a power failure that keeps a part of an unsynced nodes.conf",
        removal=RunChange(env_options={"file-system": "ext4", "unsynced": "lost"}),
    ),
    "empty-nodes-conf": Precondition(
        "a file system that can rename a file before it has written the data",
        "use ext4 without `noauto_da_alloc`",
        RunChange(env_options={"file-system": "ext4"}),
    ),
    # Commands. No option removes one form of a command from a run.
    "empty-stream-node": Precondition("XDEL, and then trimming by MINID"),
    "vector-set-rewrite": Precondition("a rewrite without an RDB preamble", removal=_PREAMBLE),
    "vector-update": Precondition(
        "VADD of an existing element", "send VREM and VADD in a transaction"
    ),
    "empty-vector-attribute": Precondition("VADD with an empty SETATTR"),
    "vector-set-unloadable-aof": Precondition("a write to a vector set"),
    "hpersist-after-expiry": Precondition(
        "HPERSIST that a copy applies after the field's expiry time",
        "remove the TTL by writing the field again with HSET",
    ),
    "revived-field": Precondition("HEXPIRE or HPERSIST of an expired and a live field"),
    "deleted-pending-entry": Precondition("a rewrite without an RDB preamble", removal=_PREAMBLE),
    "bitfield-saturation": Precondition("BITFIELD SET of a hugely negative number with SAT"),
    "approximate-trim": Precondition("`MINID ~` with DELREF or ACKED"),
    "msetex-repeated-ttl": Precondition("MSETEX with two TTLs"),
    "misrouted-msetex": Precondition("MSETEX on a node that does not own the slot"),
    "hsetex-repeated-ttl": Precondition("HSETEX with two TTLs"),
    "msetex-on-expired-key": Precondition("MSETEX XX with a repeated key and a past expiry time"),
    "fnx-on-expired-field": Precondition("HSETEX FNX on an expired field"),
    "keepttl-drops-key-ttl": Precondition("HSETEX KEEPTTL on an expired field"),
    "restore-ttl-overflow": Precondition("RESTORE with a TTL of 19 digits"),
    "hexpire-on-expired-field": Precondition("HEXPIRE or a variant on an expired field"),
    "keepttl-on-expired-field": Precondition("HSETEX KEEPTTL on an expired field"),
    # Older servers
    "relative-ttl": Precondition("a TTL that is read on another node"),
    "sharded-message-as-ordinary": Precondition("SUBSCRIBE and SSUBSCRIBE on one connection"),
    "unsynced-directory": Precondition("an AOF rewrite", removal=_NO_REWRITES, may_recur=True),
    "chained-replica-crash": _DUAL_CHANNEL,
}
