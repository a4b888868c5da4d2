"""The `--option` values of the reference MemoryDB: settings, snapshots and shards."""

from collections.abc import Mapping
from typing import NamedTuple

from harness.db import TargetOptions
from harness.errors import UsageError
from harness.inputs.suggestions import Suggestion
from targets.memorydb_py.node.settings import BACKOFF_MARGIN_MS, Settings
from targets.memorydb_py.thresholds import DEFAULTS, DEFINITIONS
from targets.servers.options import describe_options

DEFAULT_SNAPSHOT_INTERVAL_ENTRIES = 1000  # the default number of log entries between snapshots
SHORT_LEASE_MS = 100  # shorter leases cannot be halved, because the minimum is 50 ms

OPTION_DESCRIPTIONS: Mapping[str, str] = {
    **{name: text for name, text in describe_options(Settings).items() if name != "requirepass"},
    "snapshots": "number of transaction log entries between snapshots; 0 disables snapshots "
    f"[{DEFAULT_SNAPSHOT_INTERVAL_ENTRIES}]",
    "shards": "number of shards, each with its own transaction log; nodes are assigned to them "
    "round-robin [1]",
    # The other thresholds would swamp this list, so they have their own table in the manual.
    "append-bytes": f"{DEFINITIONS['append-bytes'].description} [{DEFAULTS.append_bytes}]",
}


class Configuration(NamedTuple):
    """The parsed options of a run.

    Attributes:
        snapshots: The number of entries between snapshots; 0 disables them.
        shards: The number of shards.
        settings: The settings of the nodes.
        given: The node options and thresholds that were set explicitly, as text.
        users: The ACL file of the nodes, which replaces the setting `requirepass`; empty for none.
        throttled: Whether `snapshots` is the default, which pauses after a large snapshot.
    """

    snapshots: int
    shards: int
    settings: Settings
    given: Mapping[str, str]
    users: bytes = b""
    throttled: bool = False


def parse_configuration(
    options: TargetOptions, *, nodes: int, snapshots: int = DEFAULT_SNAPSHOT_INTERVAL_ENTRIES
) -> Configuration:
    """Parse the options; raise `UsageError` if one is invalid.

    `snapshots` is the default number of log entries between snapshots.
    """
    given = dict(options.options)
    if "requirepass" in given:
        raise UsageError(
            "--option requirepass is not allowed; set the password in the HARNESS_PASSWORD "
            "environment variable"
        )
    throttled = "snapshots" not in given
    every = _parse_int_option("snapshots", given.pop("snapshots", str(snapshots)), 0, 2**40)
    shards = _parse_int_option("shards", given.pop("shards", "1"), 1, nodes)
    if options.credentials.password and not (options.credentials.username or options.acl_file):
        given["requirepass"] = options.credentials.password
    try:
        return Configuration(every, shards, Settings.parse(given), given, throttled=throttled)
    except ValueError as e:
        raise UsageError(f"--option {e}") from e


def suggest_faster_failover(settings: Settings) -> str:
    """Suggest options that halve the failover time; "" if the lease is already too short."""
    if settings.lease_ms < SHORT_LEASE_MS:
        return ""
    return Suggestion(
        f"A failover starts only {settings.backoff_ms} ms after the primary last renewed its "
        "lease. For faster failovers, halve this timeout, at the risk of losing the lease when "
        f"the transaction log is slow: {{options}}",
        {
            "lease-ms": settings.lease_ms // 2,
            "backoff-ms": settings.backoff_ms // 2 + BACKOFF_MARGIN_MS,
        },
    )


def _parse_int_option(name: str, text: str, least: int, most: int) -> int:
    if not text.isdecimal() or not least <= int(text) <= most:
        raise UsageError(f"--option {name}={text}: expected a whole number from {least} to {most}")
    return int(text)
