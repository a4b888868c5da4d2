"""The bugs that hunts recognize, from which docs/findings/track-record.md lists them.

A match only suggests a bug; `preconditions` says how a hunt tests it. If the release with a fix is
unknown, a range ends at the first release that passed, or that is untested.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from harness.redis.known_bugs import DELETED_PENDING_ENTRY, KNOWN_BUGS, RELATIVE_TTL, KnownBug
from harness.redis.preconditions import PRECONDITIONS
from harness.redis.symptoms import commands, failovers, migrations, persistence, replication
from harness.redis.version import Version
from harness.registry import Group, load, names

if TYPE_CHECKING:
    from harness.campaigns.clues import FailureFacts
    from harness.hunting import Precondition

type SymptomTest = Callable[[FailureFacts], bool]

# Each entry point maps the ids of bugs to tests, which replace those of `BUGS`.
_FURTHER_SYMPTOMS: Final = Group[Mapping[str, SymptomTest]]("harness.symptoms")

_SINCE_REDIS_7: Final = {"redis": "7.0..8.9", "valkey": "..9.2"}
HPERSIST_AFTER_EXPIRY: Final = KnownBug(
    id="hpersist-after-expiry",
    summary="a copy that applies HPERSIST after the original expiry time loses the field",
    reference="docs/findings/redis-propagation.md",
    versions={"redis": "7.4..8.9"},
    commands=("HPERSIST",),
)

# For each bug, whether a failure has its symptoms. The first match names the failure. None
# means that only the workloads of a plug-in reach the bug.
BUGS: Final[Mapping[KnownBug, SymptomTest | None]] = {
    # The AOF and snapshots
    KnownBug(
        id="io-threads-reply-before-fsync",
        summary="writes are acknowledged before they are on disk, so a power failure can lose "
        "them; set io-threads 1",
        reference="docs/findings/redis-io-threads.md",
        versions={"redis": "8.0..8.9"},
    ): persistence.early_reply_of_io_threads,
    KnownBug(
        id="waitaof-before-fsync",
        summary="WAITAOF returns before the fsync",
        reference="redis 13793",
        versions={"redis": "7.2..8.2", "valkey": "7.2..9.2"},
    ): persistence.early_waitaof,
    KnownBug(
        id="default-user-off",
        summary="with the default user off, a restart drops the transactions in the AOF",
        reference="valkey 3983",
        versions={"redis": "6.2..8.8", "valkey": "..9.2"},
    ): persistence.default_user_off,
    KnownBug(
        id="torn-transaction",
        summary="after a power failure, half of a transaction can appear at the second restart",
        reference="valkey 4342",
        versions={"redis": "7.0..8.9", "valkey": "..9.1.2"},
    ): persistence.torn_transaction,
    KnownBug(
        id="aof-hole",
        summary="a briefly full disk corrupts the AOF",
        reference="docs/findings/aof-hole.md",
        versions=_SINCE_REDIS_7,
    ): persistence.aof_hole,
    KnownBug(
        id="aof-zero-tail",
        summary="a power failure on ext4 can leave zeros in the AOF, which stop the server from "
        "starting; repair the last incremental file with redis-check-aof --fix, or on Redis 8.4 "
        "and later raise aof-load-corrupt-tail-max-size to 4096",
        reference="docs/findings/aof-zero-tail.md",
        versions={"redis": "..8.9", "valkey": "..9.2"},
    ): persistence.aof_zero_tail,
    KnownBug(
        id="aof-torn-at-rewrite",
        summary="a power failure at the start of a rewrite makes the next start fail",
        reference="docs/findings/aof-torn-at-rewrite.md",
        versions={"redis": "8.8..8.9"},
    ): persistence.torn_before_rewrite,
    KnownBug(
        id="aof-deleted-base",
        summary="a failed rewrite deletes the base file that its manifest names",
        reference="docs/findings/aof-deleted-base.md",
        versions=_SINCE_REDIS_7,
    ): persistence.deleted_base_file,
    KnownBug(
        id="aof-switched-on",
        summary="writes stay blocked if the disk is full while the AOF is switched on",
        reference="docs/findings/aof-switched-on.md",
        versions=_SINCE_REDIS_7,
    ): persistence.blocked_after_first_rewrite,
    KnownBug(
        id="aof-failed-fsync",
        summary="writes stay blocked after one failed background fsync",
        reference="docs/findings/aof-failed-fsync.md",
        versions=_SINCE_REDIS_7,
    ): persistence.blocked_after_failed_fsync,
    # Replication
    KnownBug(
        id="wait-for-empty-replica",
        summary="WAIT counts a replica that has loaded nothing",
        reference="docs/findings/wait-and-watch.md",
        versions=_SINCE_REDIS_7,
    ): replication.wait_for_empty_replica,
    KnownBug(
        id="failed-fork",
        summary="a primary aborts after one failed fork",
        reference="docs/findings/valkey-failed-fork.md",
        versions={"valkey": "8.0..9.2"},
    ): replication.failed_fork,
    KnownBug(
        id="io-threads-failed-fork",
        summary="a primary with I/O threads crashes after a failed fork",
        reference="docs/findings/redis-failed-fork.md",
        versions={"redis": "8.8..8.9"},
    ): replication.io_threads_failed_fork,
    KnownBug(
        id="dual-channel-aof",
        summary="a replica's AOF misses the writes of a dual-channel synchronization",
        reference="docs/findings/valkey-dual-channel-aof.md",
        versions={"valkey": "9.1..9.2"},
    ): replication.gap_in_replica_aof,
    KnownBug(
        id="dual-channel-field-ttl",
        summary="a replica cannot synchronize while a hash field has a TTL",
        reference="valkey 4103",
        versions={"valkey": "9.1..9.1.2"},
    ): replication.field_ttl_blocks_synchronization,
    KnownBug(
        id="dual-channel-exit",
        summary="a replica exits if its main connection ends while it loads an intact snapshot",
        reference="docs/findings/valkey-dual-channel-stops.md",
        versions={"valkey": "9.0..9.2"},
    ): replication.exit_on_intact_snapshot,
    KnownBug(
        id="dual-channel-crash",
        summary="a replica crashes if its main connection is reset just before the snapshot",
        reference="docs/findings/valkey-dual-channel-stops.md",
        versions={"valkey": "9.0..9.2"},
    ): replication.crash_after_reset,
    KnownBug(
        id="new-primary-during-load",
        summary="a cluster replica that learns of a new primary while it loads a snapshot "
        "misreads the replication stream, or crashes",
        reference="redis 4250",
        versions={"redis": "..8.9"},
    ): replication.new_primary_during_load,
    # Atomic slot migrations
    KnownBug(
        id="split-import-command",
        summary="a primary that receives the first command of a slot import in two reads corrupts "
        "its replication stream, so a failover loses the migrated keys",
        reference="docs/findings/valkey-split-import.md",
        versions={"valkey": "9.0..9.2"},
    ): migrations.split_import_command,
    KnownBug(
        id="failed-migration-fork",
        summary="a primary aborts at the slot migration after a failed fork",
        reference="docs/findings/valkey-migration-fork.md",
        versions={"valkey": "9.0..9.0.9 9.1..9.1.5"},
    ): migrations.failed_migration_fork,
    # Failovers
    KnownBug(
        id="sentinels-disagree",
        summary="Sentinels disagree forever after a failover and its reversal",
        reference="redis 7145",
        versions={"redis": "..8.9", "valkey": "..9.2"},
    ): failovers.sentinels_disagree,
    KnownBug(
        id="sub-replica",
        summary="after a planned failover, a replica follows the demoted primary",
        reference="redis 15472",
        versions={"redis": "7.2..8.9"},
    ): failovers.replica_of_demoted_primary,
    KnownBug(
        id="repeated-failover",
        summary="a repeated CLUSTER FAILOVER reuses old votes and loses writes",
        reference="redis 8753",
        versions={"redis": "..8.9"},
    ): failovers.reused_votes,
    KnownBug(
        id="stale-gossip",
        summary="a delayed message of a promoted replica gives its slots back to the old primary "
        "for a moment",
        reference="valkey 1015",
        versions={"redis": "..7.2"},
    ): failovers.stale_gossip,
    KnownBug(
        id="returning-importer",
        summary="a restarted primary that was importing a slot takes its shard back",
        reference="docs/findings/valkey-returning-importer.md",
        versions={"valkey": "8.0..9.2"},
    ): failovers.returning_importer,
    KnownBug(
        id="imported-keys-deleted",
        summary="a promoted replica deletes the keys that its shard was importing",
        reference="docs/findings/valkey-imported-keys.md",
        versions={"valkey": "9.1..9.2"},
    ): failovers.imported_keys_deleted,
    KnownBug(
        id="failover-during-import",
        summary="a node that is importing a slot misses the failover of the slot's owner",
        reference="redis 6339",
        versions={"redis": "..8.9"},
    ): failovers.import_outlasts_its_source,
    KnownBug(
        id="paused-slot-deletion",
        summary="a paused primary crashes while it deletes the keys of a lost slot",
        reference="valkey 1131",
        versions={"redis": "7.0..8.9", "valkey": "..8.0.2"},
    ): failovers.crash_in_paused_primary,
    KnownBug(
        id="damaged-nodes-conf",
        summary="a power failure damages nodes.conf",
        reference="redis 13353",
        versions={"redis": "..8.9", "valkey": "..9.2"},
    ): failovers.corrupt_nodes_conf,
    KnownBug(
        id="empty-nodes-conf",
        summary="a cluster node loses its identity in a power failure",
        reference="docs/findings/nodes-conf.md",
        versions={"redis": "..8.9", "valkey": "..9.2"},
    ): failovers.empty_nodes_conf,
    # Commands
    KnownBug(
        id="empty-stream-node",
        summary="a stream cannot be loaded after XDEL and trimming by MINID",
        reference="redis 15808",
        versions={"redis": "8.8..8.9"},
    ): commands.empty_stream_node,
    KnownBug(
        id="vector-set-rewrite",
        summary="an AOF rewrite crashes on vector sets",
        reference="redis 15387",
        versions={"redis": "8.0..8.9"},
    ): None,
    KnownBug(
        id="vector-update",
        summary="VADD of an existing element is not propagated",
        reference="docs/findings/redis-vector-sets.md",
        versions={"redis": "8.0..8.9"},
    ): None,
    KnownBug(
        id="empty-vector-attribute",
        summary="an empty attribute of a vector is not saved",
        reference="docs/findings/redis-vector-sets.md",
        versions={"redis": "8.0..8.9"},
    ): None,
    KnownBug(
        id="vector-set-unloadable-aof",
        summary="a write to a vector set can leave an AOF that cannot be loaded",
        reference="docs/findings/redis-vector-sets.md",
        versions={"redis": "8.8..8.9"},
    ): None,
    HPERSIST_AFTER_EXPIRY: None,
    KnownBug(
        id="revived-field",
        summary="HEXPIRE and HPERSIST revive expired fields in copies",
        reference="valkey 4732",
        versions={"valkey": "9.1..9.2"},
    ): None,
    # Comparisons of data excuse this bug, but the model of replies does not.
    DELETED_PENDING_ENTRY: None,
    KnownBug(
        id="bitfield-saturation",
        summary="BITFIELD k OVERFLOW SAT SET i5 2 -9223372036854775808 stores 15 instead of -16",
        reference="docs/findings/track-record.md",
        versions=_SINCE_REDIS_7,
    ): None,
    KnownBug(
        id="approximate-trim",
        summary="approximate trimming with DELREF or ACKED is not propagated",
        reference="docs/findings/redis-propagation.md",
        versions={"redis": "8.2..8.9"},
    ): None,
    KnownBug(
        id="msetex-repeated-ttl",
        summary="copies reject an MSETEX with a repeated TTL",
        reference="docs/findings/redis-propagation.md",
        versions={"redis": "8.4..8.9", "valkey": "9.1..9.2"},
    ): None,
    KnownBug(
        id="misrouted-msetex",
        summary="any primary of a cluster executes MSETEX, whichever node owns the slot",
        reference="docs/findings/valkey-msetex.md",
        versions={"valkey": "9.1..9.2"},
    ): None,
    KnownBug(
        id="hsetex-repeated-ttl",
        summary="copies reject an HSETEX with a repeated TTL",
        reference="docs/findings/sort-and-xreadgroup.md",
        versions={"valkey": "9.1..9.2"},
    ): None,
    KnownBug(
        id="msetex-on-expired-key",
        summary="MSETEX XX with a repeated key and a past expiry time has no effect on copies",
        reference="docs/findings/redis-propagation.md",
        versions={"redis": "8.8..8.9", "valkey": "9.1..9.2"},
    ): None,
    KnownBug(
        id="fnx-on-expired-field",
        summary="HSETEX FNX on a hash whose only field has expired drops the key's TTL in copies",
        reference="docs/findings/redis-propagation.md",
        versions={"redis": "8.8..8.9"},
    ): None,
    KnownBug(
        id="keepttl-drops-key-ttl",
        summary="HSETEX KEEPTTL on a hash whose fields have expired drops the key's TTL in copies",
        reference="docs/findings/sort-and-xreadgroup.md",
        versions={"valkey": "9.1..9.2"},
    ): None,
    KnownBug(
        id="restore-ttl-overflow",
        summary="the largest TTL of RESTORE overflows, and copies reject the command",
        reference="redis 15756",
        versions={"redis": "7.4..8.8"},
    ): None,
    KnownBug(
        id="hexpire-on-expired-field",
        summary="HPEXPIRE revives a field that has expired but is not deleted yet",
        reference="docs/findings/track-record.md",
        versions={"redis": "7.4..8.9"},
    ): None,
    KnownBug(
        id="keepttl-on-expired-field",
        summary="HSETEX KEEPTTL retains an expired field's expiry time, so the write is lost",
        reference="docs/findings/wrong-replies.md",
        versions={"redis": "8.6..8.9"},
    ): None,
    # Older servers
    RELATIVE_TTL: commands.relative_ttl,
    KnownBug(
        id="sharded-message-as-ordinary",
        summary="sharded pub/sub messages look like ordinary messages",
        reference="redis 10748",
        versions={"redis": "7.0..7.0.4"},
    ): commands.sharded_message_as_ordinary,
    KnownBug(
        id="unsynced-directory",
        summary="a power failure after a rewrite can lose acknowledged writes",
        reference="redis 10737",
        versions={"redis": "7.0..7.0.4"},
    ): commands.unsynced_directory,
    KnownBug(
        id="chained-replica-crash",
        summary="a chained replica fails an assertion in a dual-channel synchronization",
        reference="valkey 2983",
        versions={"valkey": "8.0..9.1"},
    ): commands.chained_replica_crash,
}


@functools.cache
def symptoms() -> Mapping[KnownBug, SymptomTest]:
    """Return the test of each bug that hunts can recognize, including the tests of plug-ins."""
    further: dict[str, SymptomTest] = {}
    for name in names(_FURTHER_SYMPTOMS):
        further |= load(_FURTHER_SYMPTOMS, name)
    return {bug: test for bug, own in BUGS.items() if (test := further.get(bug.id, own))}


class RedisBugs:
    """The `BugCatalogue` of Redis-compatible targets."""

    def identify(self, failure: FailureFacts) -> str:
        version = Version.parse(failure.server)
        for bug, has_symptoms in symptoms().items():
            if bug.affects(version) and has_symptoms(failure):
                return bug.label
        return ""

    def precondition(self, label: str) -> Precondition | None:
        return PRECONDITIONS.get(label.partition(" ")[0])

    def fixes(self, server: str) -> dict[str, str]:
        version = Version.parse(server)
        return {b.label: fix for b in (*KNOWN_BUGS, *BUGS) if (fix := b.fixed_by(version))}

    def summaries(self) -> dict[str, str]:
        return {bug.label: bug.summary for bug in (*KNOWN_BUGS, *BUGS)}
