"""SLOWLOG, LATENCY and MONITOR, which report the data collected in `node.activity`."""

from typing import Any

from harness.redis.resp import OK, Command, Error, Map
from targets.engine.parsing import integer, quote_for_error
from targets.engine.table import wrong_subcommand_args
from targets.memorydb_py.node.commands.table import (
    Commands,
    add_container,
    as_command_handler,
    text_reply,
)
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()

_SLOWLOG_FLAGS = "admin loading stale"
_ADMIN_FLAGS = "admin noscript loading stale"
_WRONG_COUNT = "ERR count should be greater than or equal to -1"
MAX_BAR_WIDTH = 40  # width of the longest bar, in characters

add_container(COMMANDS, "SLOWLOG")
add_container(COMMANDS, "LATENCY")


# MONITOR disables the native fast path. MONITOR-SCRIPTS does not, and shows only scripts, PING
# and the first write of each connection.
@COMMANDS.command("MONITOR-SCRIPTS", 1, _ADMIN_FLAGS)
@COMMANDS.command("MONITOR", 1, _ADMIN_FLAGS)
@as_command_handler
def _monitor_command(node: Node, session: Connection, command: Command) -> bytes:
    # `diverted` is set only inside EXEC, where a client cannot receive MONITOR's stream.
    if session.diverted is not None:
        raise Error("ERR MONITOR isn't allowed for DENY BLOCKING client")
    node.activity.monitors[session.number] = session
    if command[0].upper() == b"MONITOR-SCRIPTS":
        node.activity.script_monitors.add(session.number)
        node.activity.announced_writers.clear()
    return OK


@COMMANDS.command("SLOWLOG|GET", -2, _SLOWLOG_FLAGS)
@as_command_handler
def _slowlog_get(node: Node, session: Connection, command: Command) -> list[Any]:
    """[<count>]: return the last slow commands, 10 by default, all for -1."""
    if len(command) > 3:
        raise wrong_subcommand_args(command)
    count = integer(command[2], _WRONG_COUNT) if len(command) == 3 else 10
    if count < -1:
        raise Error(_WRONG_COUNT)
    return [list(each) for each in node.activity.slow][: None if count < 0 else count]


@COMMANDS.command("SLOWLOG|LEN", 2, _SLOWLOG_FLAGS)
def _slowlog_len(node: Node, session: Connection, command: Command) -> None:
    """Return how many slow commands are kept."""
    session.reply(len(node.activity.slow))


@COMMANDS.command("SLOWLOG|RESET", 2, _SLOWLOG_FLAGS)
def _slowlog_reset(node: Node, session: Connection, command: Command) -> None:
    """Forget the slow commands."""
    node.activity.slow.clear()
    session.reply(OK)


@COMMANDS.command("LATENCY|LATEST", 2, _ADMIN_FLAGS)
def _latency_latest(node: Node, session: Connection, command: Command) -> None:
    """Return the last sample of each event, and its longest."""
    spikes = node.activity.spikes
    session.reply([[name, *event.samples[-1], event.most_ms] for name, event in spikes.items()])


@COMMANDS.command("LATENCY|HISTORY", 3, _ADMIN_FLAGS)
def _latency_history(node: Node, session: Connection, command: Command) -> None:
    """<event>: return the samples of an event."""
    spikes = node.activity.spikes.get(command[2])
    session.reply([] if spikes is None else [list(each) for each in spikes.samples])


@COMMANDS.command("LATENCY|RESET", -2, _ADMIN_FLAGS)
def _latency_reset(node: Node, session: Connection, command: Command) -> None:
    """[<event> ...]: forget the samples of some events, or of all."""
    spikes = node.activity.spikes
    session.reply(sum(spikes.pop(name, None) is not None for name in command[2:] or list(spikes)))


@COMMANDS.command("LATENCY|GRAPH", 3, _ADMIN_FLAGS)
@as_command_handler
def _latency_graph(node: Node, session: Connection, command: Command) -> bytes:
    """<event>: return the samples of an event as bars."""
    spikes, name = node.activity.spikes.get(command[2]), quote_for_error(command[2])
    if spikes is None:
        raise Error(f"ERR No samples available for event '{name}'")
    times, now_s = [ms for _, ms in spikes.samples], node.time_ms() // 1000
    high = max(times)
    lines = [f"{name} - high {high} ms, low {min(times)} ms (all time high {spikes.most_ms} ms)"]
    lines += [
        f"{now_s - s:>6} s ago {'#' * (MAX_BAR_WIDTH * ms // high)} {ms}"
        for s, ms in spikes.samples
    ]
    return text_reply("".join(f"{line}\n" for line in lines))


@COMMANDS.command("LATENCY|DOCTOR", 2, _ADMIN_FLAGS)
def _latency_doctor(node: Node, session: Connection, command: Command) -> None:
    """Return a human-readable summary of the latency spikes."""
    lines = [
        f"{name.decode()}: {len(event.samples)} latency spikes, the longest of {event.most_ms} ms. "
        "SLOWLOG GET names slow commands.\n"
        for name, event in node.activity.spikes.items()
    ]
    off = not node.settings.latency_monitor_threshold
    none = "Latency is not monitored: set latency-monitor-threshold.\n" if off else "No spikes.\n"
    session.reply(text_reply("".join(lines) or none))


@COMMANDS.command("LATENCY|HISTOGRAM", -2, _ADMIN_FLAGS)
def _latency_histogram(node: Node, session: Connection, command: Command) -> None:
    """[<command> ...]: return how many calls took at most 1, 2, 4, ... microseconds."""
    wanted = {word.upper().decode("latin-1") for word in command[2:]}
    histograms = Map()
    for name, calls in node.statistics.by_name.items():
        calls_by_max_us = {max(1, ns >> 10): count for ns, count in calls.cumulative_histogram()}
        if calls_by_max_us and (not wanted or wanted & {name, name.partition("|")[0]}):
            counts = [
                (b"calls", sum(calls.by_bits)),
                (b"histogram_usec", Map(calls_by_max_us.items())),
            ]
            histograms.append((name.lower().encode(), Map(counts)))
    session.reply(histograms)
