"""The options of a node: defaults, parsing and validation."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, fields, replace

from harness.redis.version import Version
from targets.engine.version import REFERENCE
from targets.memorydb_py.node.channels import normalize_event_flags
from targets.memorydb_py.thresholds import DEFAULTS, DEFINITIONS, Thresholds
from targets.servers.options import choices_hint, option, parse_integer
from targets.servers.output_limits import (
    DEFAULT_OUTPUT_LIMITS,
    OutputLimit,
    parse_byte_size,
    parse_output_limits,
)

# Increase this when logged commands change in a way that older nodes cannot apply.
ENGINE_VERSION = 4
VERSIONS = {"redis-7.0": REFERENCE, "valkey-8.0": Version("valkey", (8, 0))}
BACKOFF_MARGIN_MS = 20  # safety margin between the end of a lease and the earliest campaign


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The options of a node. On the command line, their names have hyphens for underscores."""

    lease_ms: int = option(
        600,
        "lease duration in ms: how long a primary may serve clients after requesting a lease "
        "renewal",
    )
    backoff_ms: int = option(
        1000,
        "election timeout in ms: how long a replica waits after the primary's last lease renewal "
        "before it starts an election",
    )
    drift_percent: int = option(20, "maximum clock drift that leases tolerate, in percent")
    max_waiting: int = option(
        100_000,
        "reject commands with TRYAGAIN once this many replies or log entries are waiting for a "
        "commit",
    )
    max_record_bytes: int = option(
        32 << 20, "maximum size in bytes of the log entry for one command, script or transaction"
    )
    requirepass: str = option("", "the password that clients must send")
    client_output_buffer_limit: str = option(
        DEFAULT_OUTPUT_LIMITS, "output buffer sizes at which a client is disconnected, as in Redis"
    )
    engine_version: int = option(
        ENGINE_VERSION,
        "format version of the log entries that a node writes, and the newest version that it "
        "can apply",
    )
    answers_as: str = option(
        "redis-7.0", f"the server version whose replies a node imitates: {' or '.join(VERSIONS)}"
    )
    native_front: int = option(
        1, "1: use the native (C++) fast path for client I/O; 0: use only Python"
    )
    restricted_commands: int = option(0, "1: reject the commands that Amazon MemoryDB restricts")
    maxmemory: int = option(
        0, "process memory in bytes above which writes fail with OOM; 0 means no limit"
    )
    timeout: int = option(0, "seconds after which an idle client is disconnected; 0 means never")
    busy_reply_threshold: int = option(
        5000, "time in ms that a script may run before other clients receive BUSY errors"
    )
    script_limit_ms: int = option(
        60_000, "time in ms after which a running script is aborted and rolled back"
    )
    notify_keyspace_events: str = option(
        "", "classes of keyspace notifications to send, as in Redis"
    )
    slowlog_log_slower_than: int = option(
        10_000,
        "record commands slower than this many microseconds in SLOWLOG; -1 disables the slow log",
    )
    slowlog_max_len: int = option(128, "maximum number of SLOWLOG entries")
    latency_monitor_threshold: int = option(
        0,
        "record commands that take at least this many ms in the LATENCY monitor; 0 disables the "
        "monitor",
    )
    tracking_table_max_keys: int = option(
        1_000_000, "maximum number of keys tracked for client-side caching; 0 means no limit"
    )
    thresholds: Thresholds = DEFAULTS  # each of its fields is an option too

    @property
    def version(self) -> Version:
        """The version of Redis or Valkey that the node imitates (option `answers-as`)."""
        return VERSIONS[self.answers_as]

    def backoff_for_lease(self, lease_ms: int) -> int:
        """Return how many ms a replica must wait after observing a lease of `lease_ms`."""
        if lease_ms <= self.lease_ms:
            return self.backoff_ms
        # Assume that the primary's clock is slow and the replica's clock is fast.
        drift = self.drift_percent / 100
        return max(
            self.backoff_ms, math.ceil((lease_ms / (1 - drift) + BACKOFF_MARGIN_MS) * (1 + drift))
        )

    @property
    def takeover_ms(self) -> int:
        """The longest that a replica waits before it campaigns, under an ordinary workload."""
        if self.thresholds.has_frequent_long_leases:
            return self.backoff_for_lease(self.thresholds.longest_lease_ms)
        return self.backoff_ms

    def option_values(self) -> dict[str, int | str]:
        """Return the settings other than thresholds, by field name."""
        return {f.name: getattr(self, f.name) for f in fields(self) if f.metadata}

    @property
    def output_limits(self) -> Mapping[str, OutputLimit]:
        """How many bytes of replies a client may leave unread, by its class."""
        return parse_output_limits(self.client_output_buffer_limit)

    @property
    def renew_ms(self) -> int:
        """The interval between lease renewals: a quarter of the lease."""
        return self.lease_ms // 4

    @classmethod
    def parse(cls, options: Mapping[str, str]) -> Settings:
        """Parse options given as text. Raises ValueError that names an invalid option."""
        known = {f.name.replace("_", "-"): f for f in fields(cls) if f.metadata}
        given: dict[str, int | str] = {}
        for name, text in options.items():
            if name in DEFINITIONS:
                continue
            if name not in known:
                hint = choices_hint(name, known, DEFINITIONS)
                raise ValueError(f"{name}: unknown option for a memorydb node; {hint}")
            given[known[name].name] = (
                text if name in _STRING_OPTIONS else _parse_integer_option(name, text)
            )
        settings = cls(**given)  # type: ignore[arg-type]
        settings.check()
        return replace(settings, thresholds=Thresholds.parse(options, settings.lease_ms))

    def check(self) -> None:
        """Raise ValueError if a setting is invalid or two leases could overlap.

        The backoff measured by a fast clock must exceed the lease measured by a slow clock.
        """
        try:
            parse_output_limits(self.client_output_buffer_limit)
        except ValueError as e:
            raise ValueError(f"client-output-buffer-limit: {e}") from e
        try:
            normalize_event_flags(self.notify_keyspace_events)
        except ValueError as e:
            raise ValueError(f"notify-keyspace-events: {e}") from e
        if self.answers_as not in VERSIONS:
            raise ValueError(f"answers-as={self.answers_as}: expected {' or '.join(VERSIONS)}")
        drift = self.drift_percent / 100
        longest = self.lease_ms / (1 - drift) + BACKOFF_MARGIN_MS
        low = math.ceil(longest * (1 + drift))
        if self.backoff_ms < low:
            raise ValueError(
                f"backoff-ms={self.backoff_ms}: must be at least {low} with "
                f"lease-ms={self.lease_ms} and drift-percent={self.drift_percent}, or two "
                "primaries could hold a lease at once"
            )


_STRING_OPTIONS = (
    "requirepass",
    "client-output-buffer-limit",
    "answers-as",
    "notify-keyspace-events",
)
_OPTION_BOUNDS = {
    "drift-percent": (0, 50),
    "lease-ms": (50, 60_000),
    "max-record-bytes": (1, 512 << 20),
    "busy-reply-threshold": (0, 2**40),
    "slowlog-log-slower-than": (-1, 2**40),
    "slowlog-max-len": (0, 2**40),
    "latency-monitor-threshold": (0, 2**40),
    "tracking-table-max-keys": (0, 2**40),
    "native-front": (0, 1),
    "timeout": (0, 2**31),
    "restricted-commands": (0, 1),
}


def _parse_integer_option(name: str, text: str) -> int:
    if name == "maxmemory":
        try:
            return parse_byte_size(text.lower())
        except ValueError as e:
            raise ValueError(f"maxmemory: {e}") from e
    return parse_integer(name, text, *_OPTION_BOUNDS.get(name, (1, 2**40)))
