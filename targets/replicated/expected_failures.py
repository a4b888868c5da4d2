"""The violations that Redis and Valkey have by design, which a hunt does not report.

Each weakness is asked about one promotion or restart that may have caused a violation; see
docs/design/failover-rules.md. `Hunting.fails_by_design` instead asks about kinds of fault.
"""

from collections.abc import Mapping
from typing import Any, Final

from msgspec.structs import replace

from harness.hunting import RunFacts, Weakness

# The checks that compare the copies of the data.
COMPARISONS: Final = frozenset(
    {"copies", "converged", "replication", "persistence", "execution", "semantics"}
)
# The checks that must pass even if acknowledged writes are lost.
GUARANTEED_CHECKS: Final = COMPARISONS | {
    "replies",
    "recovers",
    "damage",
    "slots",
    "routes",
    "messages",
    "wakeups",
    "redirections",
}
# Faults after which the operating system still has everything that the server wrote to a file.
PROCESS_STOPS: Final = frozenset(
    {
        "kill",
        "restart",
        "cut-and-kill",
        "pause-and-kill",
        "move-and-kill",
        "upgrade",
        "terminate",
        "shutdown",
        "new-address",
    }
)
TERMINATING_FAULTS: Final = PROCESS_STOPS | {
    "power",
    "power-all",
    "full-disk",
    "failing-sync",
    "unreadable-disk",
    "membership",
    "wipe",
}
MIGRATIONS: Final = frozenset({"move-slots", "move-and-kill", "membership"})
FAILOVERS: Final = frozenset({"failover", "takeover"})
DURABLE_OPTIONS: Final = {"appendonly": "yes", "appendfsync": "always"}
SAFETY_SETTINGS: Final = (
    "appendonly", "appendfsync", "save", "no-appendfsync-on-rewrite", "aof-load-truncated",
    "stop-writes-on-bgsave-error", "shutdown-on-sigterm", "min-replicas-to-write",
    "min-replicas-max-lag", "replica-read-only", "replica-serve-stale-data", "replica-priority",
    "repl-timeout", "repl-ping-replica-period", "repl-diskless-sync-delay", "repl-diskless-load",
    "maxmemory", "maxmemory-policy",
)  # fmt: skip


def saves_on_sigterm(settings: Mapping[str, str]) -> bool:
    """Return whether a server with these settings writes all its data to disk on SIGTERM."""
    snapshots = bool(settings["save"]) and "nosave" not in settings.get("shutdown-on-sigterm", "")
    return settings["appendonly"] == "yes" or snapshots


def _settings(run: RunFacts) -> dict[str, str]:
    """Return the settings in force. Unknown persistence settings count as the weakest.

    Earlier releases' runs and `Hunting.fails_by_design` provide only the options.
    """
    given = {name.lower(): text.strip("\"' ").lower() for name, text in run.spec.options.items()}
    return {"save": "", "appendonly": "no", "appendfsync": "everysec", **(run.settings or given)}


def _restart_may_lose(run: RunFacts) -> bool:
    """Return whether a primary was stopped while acknowledged writes may not have been saved."""
    return any(
        not _saved_before(fault, did, run)
        for fault, did in run.injections
        if fault in TERMINATING_FAULTS and did.get("was_primary", True)
    )


def _saved_before(fault: str, did: Mapping[str, Any], run: RunFacts) -> bool:
    settings = _settings(run)
    # An injection that timed out has no details, and may have changed any setting.
    changed = {each.get("setting") for kind, each in run.injections if kind == "config-set"}
    if changed & {"appendonly", None}:
        return False
    has_aof = settings["appendonly"] == "yes"
    if "shutdown_ms" in did:  # the server exited within the grace period
        by_command = {"SHUTDOWN SAVE": True, "SHUTDOWN NOSAVE": has_aof}
        return by_command.get(did.get("command", ""), saves_on_sigterm(settings))
    if not has_aof or "appendfsync" in changed:
        return False
    if run.spec.write_concern.startswith("waitaof=1,"):
        return not run.injected(MIGRATIONS)  # MIGRATE does not wait for the destination's disk
    # Only `everysec` acknowledges a write before passing it to the operating system.
    fsync = settings["appendfsync"]
    if fault in PROCESS_STOPS:
        return fsync != "everysec"
    return fsync == "always" and settings.get("no-appendfsync-on-rewrite") != "yes"


def _replicas_may_lose(run: RunFacts) -> bool:
    """Return whether a replica may lack a write that all replicas had confirmed."""
    return run.injected(TERMINATING_FAULTS | MIGRATIONS | {"move-replica"})


def _failover_may_lose(run: RunFacts) -> bool:
    spec = run.spec
    shards = int(spec.options.get("shards", 3)) if spec.target == "cluster" else 1
    replicas = (spec.node_count - 1) // shards
    # Servers that the harness did not start may have further replicas.
    waits_for_all = spec.write_concern == f"wait={replicas}" and spec.addresses is None
    return not waits_for_all


_WEAKNESSES: Final = (
    Weakness(faults=FAILOVERS, when=_replicas_may_lose, keeps=GUARANTEED_CHECKS),
    Weakness(faults=FAILOVERS, when=_failover_may_lose, keeps=GUARANTEED_CHECKS | {"waited"}),
    # The old primary has no lease, so it serves reads until it learns of its successor.
    Weakness(faults=FAILOVERS, keeps=GUARANTEED_CHECKS | {"waited"}, loses_writes=False),
    Weakness(
        faults=TERMINATING_FAULTS,
        when=lambda run: run.restart_involved and _restart_may_lose(run),
        keeps=GUARANTEED_CHECKS,
    ),
    # A node that restarts with old data has keys of the slots that it has given away.
    Weakness(faults=MIGRATIONS, when=_restart_may_lose, keeps=GUARANTEED_CHECKS - {"slots"}),
    # A demoted primary that stays writable executes the writes that were in flight.
    Weakness(
        faults=FAILOVERS,
        when=lambda run: _settings(run).get("replica-read-only") == "no",
        keeps=GUARANTEED_CHECKS - COMPARISONS,
    ),
)
WEAKNESSES: Final = tuple(replace(each, per_event=True) for each in _WEAKNESSES)
FAILOVER_WEAKNESSES: Final = tuple(each for each in WEAKNESSES if each.faults == FAILOVERS)
