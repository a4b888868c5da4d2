"""The sizes, counts and times at which the reference takes another code path.

A short run never fills a 16 MB segment or restores 2,000 keys. It tests such paths by lowering the
thresholds with `--option NAME=VALUE`, like the randomized knobs of FoundationDB.

A threshold can only be lowered, because each process assumes that its peers stay within the
defaults. For example, a replica that restores a snapshot waits for the longest default lease.
Processes with different thresholds can therefore safely share a shard.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields

from targets.servers.options import parse_integer
from targets.thresholds import ServerThresholds, Threshold, threshold


@dataclass(frozen=True, kw_only=True, slots=True)
class Thresholds(ServerThresholds):
    """The thresholds of all processes. As options, their names have hyphens for underscores."""

    # --- commands
    commands_per_clock_read: int = threshold(
        16, "fast commands between two checks of a client's time slice", small=(1,)
    )
    gets_per_clock_read: int = threshold(
        64, "pipelined GETs that are served together, without dispatch", small=(1,)
    )
    large_request_bytes: int = threshold(
        1 << 20, "request size above which even a fast command may be slow work", small=(1, 64)
    )
    evictions_per_check: int = threshold(
        100, "keys evicted at a time from an oversized tracking table", small=(1,)
    )

    # --- the primary's appends
    batch_bytes: int = threshold(4 << 20, "size above which a batch is split", small=(1,))
    batches_in_flight: int = threshold(
        4, "uncommitted batches at which later entries accumulate", small=(1, 2)
    )
    commit_delay_clients: int = threshold(
        32,
        "waiting clients at which a batch is delayed to collect more writes; on the native fast "
        "path, at most 4",
        small=(2,),
    )
    window_bytes: int = threshold(
        128 << 10,
        "initial limit on uncommitted bytes, which adapts down to a quarter of this",
        small=(4, 200),
        minimum=4,
    )

    # --- leases and elections; `_derived_values` shrinks the durations without small values
    long_work_elements: int = threshold(
        10_000, "elements at which work is slow, and waits for a long lease", small=(1, 3)
    )
    longer_work_elements: int = threshold(
        500_000, "elements above which a long lease grows in proportion to the work", small=(3,)
    )
    long_lease_backlog_bytes: int = threshold(
        8 << 20, "uncommitted bytes above which renewals request a long lease", small=(1, 200)
    )
    long_work_min_ms: int = threshold(
        5000, "least time that a long lease allows for work", small=()
    )
    long_work_max_ms: int = threshold(
        30_000, "most time that a long lease allows for work", small=()
    )
    long_lease_margin_ms: int = threshold(
        1000, "time that a long lease allows for its own commit", small=(), minimum=25
    )
    long_renewal_period_ms: int = threshold(
        300, "time after slow work during which renewals stay long", small=(30,), minimum=30
    )
    backoff_jitter_ms: int = threshold(
        60, "range of the random delay that keeps replicas from campaigning at once", small=(1,)
    )
    campaign_timeout_ms: int = threshold(
        1000, "time that a candidate waits for the log's tail", small=(200,)
    )
    handover_timeout_ms: int = threshold(
        5000, "time that a primary waits for the release of its lease to commit", small=(1, 100)
    )

    # --- active expiry
    expiry_entry_keys: int = threshold(64, "expired keys in one log entry", small=(1, 2))
    expiry_entry_bytes: int = threshold(
        1 << 20, "size of the names of expired keys in one log entry", small=(1,)
    )
    expiry_cycle_percent: int = threshold(
        100, "share of the expiry cycles that run; commands meet the keys that remain", small=(4,)
    )
    expiry_cycle_ns: int = threshold(
        3_500_000, "time that one expiry cycle may spend deleting keys", small=(1,)
    )

    # --- snapshots and slot migrations
    snapshot_log_bytes: int = threshold(
        32 << 20, "least growth of the log that causes a snapshot by its size", small=(10_000,)
    )
    restore_step_keys: int = threshold(
        2000, "keys loaded from a snapshot before other tasks run", small=(1, 3)
    )
    object_timeout_ms: int = threshold(
        5000, "time after which a request to the object store has failed", small=(700,)
    )
    migration_scan_keys: int = threshold(
        64, "keys that a slot migration scans before clients run", small=(1, 3)
    )
    migration_entry_bytes: int = threshold(
        1 << 18, "size of copied keys above which another log entry starts", small=(1, 100)
    )
    migration_lag_ms: int = threshold(
        20, "lag at which a migration's target counts as caught up", small=(0,), minimum=0
    )
    migration_timeout_ms: int = threshold(
        10_000, "lag of the target at which a migration is aborted", small=(1000,)
    )
    new_owner_wait_ms: int = threshold(
        2000, "time that migrated slots stay frozen while their owner is unknown", small=(1,)
    )
    orphaned_slot_ms: int = threshold(
        2000, "time without an owner after which a slot's clients get CLUSTERDOWN", small=(1, 100)
    )
    finished_migrations: int = threshold(
        20, "finished migrations whose status a node retains", small=(1,)
    )

    # --- the transaction log
    append_bytes: int = threshold(
        1 << 20,
        "size at which the transaction log's leader stops adding records to a message; 1 "
        "replicates each record separately",
        small=(1, 200),
    )
    replication_window_bytes: int = threshold(
        8 << 20, "unacknowledged bytes above which a log replica is sent no records", small=(400,)
    )
    heavy_load_record_bytes: int = threshold(
        4 << 10, "record size at which only the fastest follower is sent it at once", small=(1, 30)
    )
    long_message_bytes: int = threshold(
        32 << 10, "message size above which a follower's heartbeats count as replies", small=(100,)
    )
    large_record_bytes: int = threshold(
        1 << 20, "record size above which the log's election timeout is extended", small=(30, 100)
    )
    timeout_extension_ms: int = threshold(
        1000, "extension of the log's timeouts for large records and long messages", small=()
    )
    readmission_lag_records: int = threshold(
        64, "lag up to which a wiped log replica becomes a voter again", small=(1,)
    )
    segment_bytes: int = threshold(
        16 << 20, "size at which the log starts another segment file", small=(300, 2000)
    )
    record_cache_bytes: int = threshold(
        32 << 20, "newest records that are read from memory instead of disk", small=(1, 500)
    )
    copied_message_bytes: int = threshold(
        1 << 16, "size above which the log writes a reply without copying it", small=(50,)
    )
    feed_bytes: int = threshold(
        1 << 20, "size at which the log stops adding entries to a message to a node", small=(1, 100)
    )

    @classmethod
    def parse(cls, options: Mapping[str, str], lease_ms: int) -> Thresholds:
        """Parse the thresholds among `options`. Raises ValueError that names an invalid option."""
        given = {
            name.replace("-", "_"): parse_integer(name, options[name], each.minimum, each.default)
            for name, each in DEFINITIONS.items()
            if name in options
        }
        parsed = cls(**cls(**given)._derived_values(lease_ms) | given)
        if parsed.long_work_min_ms > parsed.long_work_max_ms:
            raise ValueError(
                f"long-work-min-ms={parsed.long_work_min_ms}: must not exceed "
                f"long-work-max-ms={parsed.long_work_max_ms}; set both options"
            )
        return parsed

    @property
    def has_frequent_long_leases(self) -> bool:
        """Whether ordinary commands may make the primary take a long lease."""
        return (
            self.long_work_elements < DEFAULTS.long_work_elements
            or self.longer_work_elements < DEFAULTS.longer_work_elements
            or self.script_reply_elements < DEFAULTS.script_reply_elements
            or self.long_lease_backlog_bytes < DEFAULTS.long_lease_backlog_bytes
        )

    @property
    def longest_lease_ms(self) -> int:
        """The duration of a long lease for the slowest work."""
        return self.long_work_max_ms + self.long_lease_margin_ms

    def _derived_values(self, lease_ms: int) -> dict[str, int]:
        """Return shorter times for work that counts as slow only because a size was lowered.

        With the default times, every failover would take longer than a short run.
        """
        derived = {}
        if self.has_frequent_long_leases:
            # A normal lease covers such work only just after a renewal, so most of the work waits.
            derived["long_work_min_ms"] = lease_ms * 9 // 10
            derived["long_work_max_ms"] = lease_ms * 11 // 10
            derived["long_lease_margin_ms"] = lease_ms // 2
        if (
            self.large_record_bytes < DEFAULTS.large_record_bytes
            or self.long_message_bytes < DEFAULTS.long_message_bytes
        ):
            derived["timeout_extension_ms"] = DEFAULTS.timeout_extension_ms // 20
        return {name: min(value, getattr(DEFAULTS, name)) for name, value in derived.items()}


DEFAULTS = Thresholds()
DEFINITIONS: Mapping[str, Threshold] = {
    each.name.replace("_", "-"): each.metadata["threshold"] for each in fields(Thresholds)
}
# The option values that hunts choose from. A correct server stays valid with any combination.
SMALL_VALUES: Mapping[str, Sequence[str]] = {
    **{name: tuple(map(str, each.small)) for name, each in DEFINITIONS.items() if each.small},
    # Redis has these thresholds too, so they are ordinary `Settings`.
    "busy-reply-threshold": ("0", "5"),
    "tracking-table-max-keys": ("1",),
}
