"""Turns the exits and logs of a run's processes into events of its history."""

from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from harness.environments.processes import tail
from harness.environments.protocol import Exit
from harness.errors import EnvironmentFailed
from harness.history.events import Crashed, ProcessEnded
from harness.history.server_logs.crash_reports import (
    MAX_QUOTE_CHARS,
    failed_start_reason,
    find_crashes,
    normalize_log_line,
)
from harness.running.context import RunContext


async def exits_and_crashes(
    run: RunContext, logs: Mapping[str, str | None]
) -> list[ProcessEnded | Crashed]:
    """Return the unexpected exits and the crashes of all processes."""
    exits = list(run.env.exits)
    events: list[ProcessEnded | Crashed] = []
    for process in dict.fromkeys([*(each.process for each in exits), *sorted(logs)]):
        process_exits = [each for each in exits if each.process == process]
        lines = (logs.get(process) or "").split("\n")
        ends = [each.log_lines for each in process_exits]
        if ends and ends[-1] is None and await _is_dead(run, process):
            ends[-1] = len(lines)
        parts = _split_log(lines, ends)
        found = list(_process_events(run, process, process_exits, parts))
        events += found
        if None not in ends and not any(isinstance(each, Crashed) for each in found):
            failure = _failed_restart(run, process_exits, parts)
            events += [failure] if failure and await _is_dead(run, process) else []
    return events


def _failed_restart(
    run: RunContext, exits: Sequence[Exit], logs: Sequence[Sequence[str]]
) -> Crashed | None:
    """Return a crash if every start since the harness last stopped a process failed alike.

    This needs no knowledge of the server's messages. One failure may be transient, as when the
    killed process still holds a lock, so it takes two.
    """
    stopped = max((i for i, each in enumerate(exits) if each.expected), default=len(exits))
    reasons = [
        (exit.code_known and failed_start_reason(log, exit.code)) or ""
        for exit, log in zip(exits[stopped + 1 :], logs[stopped + 1 :], strict=False)
    ]
    causes = set(map(normalize_log_line, reasons))
    if len(reasons) < 2 or not all(reasons) or len(causes) > 1 or _is_due_to_damage(run, exits[-1]):
        return None
    after, until = (max(0, run.since_begin(exits[i].time)) for i in (stopped, -1))
    return Crashed(
        process=exits[-1].process,
        kind="restart",
        cause=causes.pop(),
        quote=reasons[-1],
        fatal=True,
        after=after,
        until=until,
    )


def _is_due_to_damage(run: RunContext, exit: Exit) -> bool:
    """Return whether a node had corrupt files when it exited. It may then stop in any way."""
    node = run.parts.system.damaged.get(exit.process)
    return node is not None and node.was_damaged_at(exit.time)


async def _is_dead(run: RunContext, process: str) -> bool:
    try:
        return await run.env.state(process) == "dead"
    except EnvironmentFailed:
        return False


def _split_log(lines: Sequence[str], ends: Sequence[int | None]) -> list[Sequence[str]]:
    """Split a log into one part for each time the process ran, plus the lines after the last exit.

    If it is unknown where a part ends, that part is empty, so that an exit is never explained by a
    line that was logged after the restart.

    Args:
        ends: For each exit, the number of lines logged until then, or None if it is unknown.
    """
    parts, begin = [], 0
    for end in ends:
        parts.append(lines[begin : end or 0])
        begin = max(begin, end or 0)
    return [*parts, lines[begin:]]


def _process_events(
    run: RunContext, process: str, exits: Sequence[Exit], logs: Sequence[Sequence[str]]
) -> Iterator[ProcessEnded | Crashed]:
    """Yield the unexpected exits and crashes of one process. `logs` comes from `_split_log`."""
    after, features = None, run.target.features
    for exit, log in zip([*exits, None], logs, strict=True):
        code = exit.code if exit is not None and exit.code_known else None
        until = None if exit is None else max(0, run.since_begin(exit.time))
        if exit is not None and _is_due_to_damage(run, exit):
            after = until
            continue
        unexpected = exit is not None and not exit.expected
        crashes = find_crashes(
            process,
            log,
            code=code,
            exited=unexpected,
            restarted=after is not None,
            damage=features.damage,
            patterns=features.crash_patterns,
        )
        if unexpected:
            quote = next((each.quote for each in crashes if each.fatal), "")
            quote = quote or tail("\n".join(log), 1)[:MAX_QUOTE_CHARS]
            what = "exited unexpectedly" + ("" if code is None else f" with code {code}")
            what += f": {quote}" if quote else ""
            yield ProcessEnded(process=process, code=code, what=what, at=until)
        for crash in crashes:
            yield replace(crash, after=after, until=until)
        after = until
