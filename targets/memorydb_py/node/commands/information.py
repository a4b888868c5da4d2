"""INFO: the state and the statistics of a node."""

import asyncio
from collections.abc import Callable, Sequence
from typing import Any

from harness.redis.resp import Command
from targets.engine.protocol import ScriptingEngine
from targets.engine.version import reported_redis_version
from targets.memorydb_py.node.commands.table import Commands, text_reply
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()

VERSION = "0.11.0.dev0"  # as in pyproject.toml; simulated code cannot read package metadata
PERCENTILES = (50, 99, 99.9)
_NON_DEFAULT_SECTIONS = ("commandstats", "latencystats")


def emulated_redis_version(node: Node) -> str:
    """Return the version of Redis whose replies a node imitates."""
    return ".".join(map(str, reported_redis_version(node.settings.version)))


def format_info_sections(node: Node, sections: Sequence[str]) -> str:
    """Return the INFO text of `sections`, or of the default sections if it is empty."""
    everything = "all" in sections or "everything" in sections
    wants_defaults = not sections or "default" in sections
    parts = []
    for name, fields_of in _SECTIONS.items():
        if everything or name in sections or (wants_defaults and name not in _NON_DEFAULT_SECTIONS):
            fields = [f"{key}:{value}" for key, value in fields_of(node).items()]
            parts.append("\r\n".join([f"# {name.capitalize()}", *fields, ""]))
    return "\r\n".join(parts)


def _server_section(node: Node) -> dict[str, Any]:
    up_s = int(asyncio.get_running_loop().time() - node.since)
    return {
        "redis_version": emulated_redis_version(node),
        "memorydb_py_version": VERSION,
        "engine_version": node.settings.engine_version,
        "native_front": int(node.front is not None),
        "redis_mode": "cluster",
        "arch_bits": 64,
        "process_id": node.context.usage().process_id,
        "tcp_port": node.cluster.addresses.get(node.host.name, ("", 0))[1],
        "server_time_usec": node.host.wall_ns() // 1000,
        "uptime_in_seconds": up_s,
        "uptime_in_days": up_s // 86400,
    }


def _clients_section(node: Node) -> dict[str, Any]:
    sessions = node.sessions.values()
    return {
        "connected_clients": len(node.sessions),
        "blocked_clients": sum(s.blocked for s in sessions),
        "pubsub_clients": sum(bool(s.subscriptions) for s in sessions),
        "tracking_clients": len(node.caches.clients),
        "watching_clients": sum(bool(s.watched) for s in sessions),
        "total_watched_keys": len(node.transactions.watchers),
        "total_blocking_keys": len(node.blocking.by_key),
        "total_blocking_keys_on_nokey": sum(
            _has_blocked_xreadgroup(node, key) for key in node.blocking.by_key
        ),
        "parked_replies": node.count_waiting_replies(),
    }


def _has_blocked_xreadgroup(node: Node, key: bytes) -> bool:
    """Return whether a client is blocked in XREADGROUP on `key`.

    Deleting the key wakes such a client, so INFO counts it in `total_blocking_keys_on_nokey`.
    """
    return any(
        blocked.again[key][0].upper() == b"XREADGROUP"
        for _, blocked in node.blocking.clients_blocked_on(key)
    )


def _memory_section(node: Node) -> dict[str, Any]:
    """Return the memory usage of the whole process; the dataset's own share is unknown."""
    usage, engine = node.context.usage(), node.engine
    scripts, libraries, functions = (
        engine.scripts() if isinstance(engine, ScriptingEngine) else (0, 0, 0)
    )
    return {
        "used_memory": usage.memory,
        "used_memory_human": _format_bytes(usage.memory),
        "used_memory_rss": usage.memory,
        "used_memory_peak": usage.memory_peak,
        "used_memory_peak_human": _format_bytes(usage.memory_peak),
        "used_memory_startup": node.first_memory,
        "number_of_cached_scripts": scripts,
        "number_of_functions": functions,
        "number_of_libraries": libraries,
        "mem_allocator": "python",
        "lazyfree_pending_objects": 0,
        "maxmemory": node.settings.maxmemory,
        "maxmemory_policy": "noeviction",
    }


def _format_bytes(size: int) -> str:
    value = float(size)
    for unit in "BKMG":
        if value < 1024 or unit == "G":
            break
        value /= 1024
    return f"{value:.2f}{unit}"


def _persistence_section(node: Node) -> dict[str, Any]:
    """Return the fields of RDB and AOF persistence, which the node does not use."""
    return {
        "loading": int(node.shard.role == "replica" and not node.shard.follower.ready),
        "async_loading": 0,
        "rdb_changes_since_last_save": node.statistics.changes,
        "rdb_bgsave_in_progress": 0,
        "aof_enabled": 0,
        "aof_rewrite_in_progress": 0,
        "aof_rewrite_scheduled": 0,
    }


def _stats_section(node: Node) -> dict[str, Any]:
    stats, listeners, caches = node.statistics, node.channels.listeners, node.caches
    prefixes = {p for s in caches.clients.values() if s.tracking for p in s.tracking.prefixes}
    return {
        "total_connections_received": stats.connections,
        "total_commands_processed": stats.commands,
        "instantaneous_ops_per_sec": stats.commands_per_second,
        "total_net_input_bytes": stats.input_bytes,
        "total_net_output_bytes": stats.output_bytes,
        "rejected_connections": 0,
        "expired_keys": stats.expired,
        "evicted_keys": 0,
        "keyspace_hits": stats.hits,
        "keyspace_misses": stats.misses,
        "pubsub_channels": len(listeners[b""]),
        "pubsub_patterns": len(listeners[b"p"]),
        "pubsubshard_channels": len(listeners[b"s"]),
        "latest_fork_usec": 0,
        "migrate_cached_sockets": 0,
        "tracking_total_keys": len(caches.readers),
        "tracking_total_items": sum(map(len, caches.readers.values())),
        "tracking_total_prefixes": len(prefixes),
        "total_error_replies": sum(stats.errors.values()),
    }


def _cpu_section(node: Node) -> dict[str, Any]:
    usage = node.context.usage()
    return {"used_cpu_sys": f"{usage.system_s:.6f}", "used_cpu_user": f"{usage.user_s:.6f}"}


def _errorstats_section(node: Node) -> dict[str, Any]:
    error_counts = sorted(node.statistics.errors.items())
    return {f"errorstat_{prefix}": f"count={count}" for prefix, count in error_counts}


def _commandstats_section(node: Node) -> dict[str, Any]:
    fields = {}
    for name, stats in node.statistics.by_name.items():
        calls, us = sum(stats.by_bits), stats.ns // 1000
        if calls or stats.rejected:
            fields[f"cmdstat_{name.lower()}"] = (
                f"calls={calls},usec={us},usec_per_call={us / max(calls, 1):.2f},"
                f"rejected_calls={stats.rejected},failed_calls={stats.failed}"
            )
    return fields


def _latencystats_section(node: Node) -> dict[str, Any]:
    """Return each command's latency percentiles, rounded up to a power of two in ns."""
    fields = {}
    for name, calls in node.statistics.by_name.items():
        if histogram := calls.cumulative_histogram():
            times = (
                (p, next(ns for ns, count in histogram if 100 * count >= p * histogram[-1][1]))
                for p in PERCENTILES
            )
            text = ",".join(f"p{p}={ns / 1000:.3f}" for p, ns in times)
            fields[f"latency_percentiles_usec_{name.lower()}"] = text
    return fields


def _replication_section(node: Node) -> dict[str, Any]:
    shard = node.shard
    fields: dict[str, Any] = {"role": "master" if node.serving else "slave"}
    if node.serving:
        fields["connected_slaves"] = len(node.waits.positions)
        for i, (name, n) in enumerate(sorted(node.waits.positions.items())):
            host, port = node.cluster.addresses.get(name, ("", 0))
            fields[f"slave{i}"] = f"ip={host},port={port},state=online,offset={n},lag=0"
        fields |= _log_history_fields(node)
    else:
        host, port = node.cluster.addresses.get(shard.election.leader or "", ("", 0))
        fields |= {
            "master_host": host,
            "master_port": port,
            "master_link_status": "up" if shard.follower.ready else "down",
            "slave_read_only": 1,
        }
    return fields | {
        "master_repl_offset": shard.progress.n,
        "log_epoch": shard.progress.epoch,
        "log_committed": shard.tracker.committed,
        "log_waiting": shard.tracker.waiting,
    }


def _log_history_fields(node: Node) -> dict[str, Any]:
    """Return a primary's position and ancestry, which identify the writes that a failover lost.

    An epoch is the position of the leadership entry that began it, so the entry before that
    position is the last that survived from the parent epoch. `log_offset` ignores lease renewals:
    an uncommitted renewal would otherwise make the committed write before it appear lost.
    """
    shard, name = node.shard, "_".join(node.context.shard.split())
    epoch = shard.progress.epoch
    fields = {"log_history": f"{name}-{epoch}", "log_offset": shard.appends.last_write}
    if shard.parent_epoch:
        fields["log_parent_history"] = f"{name}-{shard.parent_epoch}"
        fields["log_fork_offset"] = epoch - 1
    return fields


def _cluster_section(node: Node) -> dict[str, Any]:
    return {"cluster_enabled": 1}


def _keyspace_section(node: Node) -> dict[str, Any]:
    keys = node.engine.keys
    if not len(keys):
        return {}
    return {"db0": f"keys={len(keys)},expires={keys.expiring},avg_ttl=0"}


_SECTIONS: dict[str, Callable[[Node], dict[str, Any]]] = {
    "server": _server_section,
    "clients": _clients_section,
    "memory": _memory_section,
    "persistence": _persistence_section,
    "stats": _stats_section,
    "replication": _replication_section,
    "cpu": _cpu_section,
    "modules": lambda node: {},
    "commandstats": _commandstats_section,
    "errorstats": _errorstats_section,
    "latencystats": _latencystats_section,
    "cluster": _cluster_section,
    "keyspace": _keyspace_section,
}


@COMMANDS.command("INFO", -1, "loading stale")
def _info_command(node: Node, session: Connection, command: Command) -> None:
    sections = [w.decode("latin-1").lower() for w in command[1:]]
    text = format_info_sections(node, sections)
    if "positions" in sections:
        entries = ",".join(f"{name}={old}-{new}" for name, old, new in session.positions or ())
        text += ("\r\n" if text else "") + f"# Positions\r\nclient_positions:{entries}\r\n"
    # The harness's first probe on a connection is a plain INFO.
    if not sections or "positions" in sections:
        session.positions = []
    session.reply(text_reply(text))
