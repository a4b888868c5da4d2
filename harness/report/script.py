"""Renders the story of a minimized run as a Bash script that needs only plain servers."""

import contextlib
from collections.abc import Iterator, Sequence
from itertools import filterfalse
from typing import Any, Final, NamedTuple

from harness.errors import UsageError
from harness.history.fault_timeline import FaultSpan
from harness.history.record import RunRecord
from harness.history.recorded import Recorded
from harness.judging.story import Kind, Story, StoryEvent
from harness.nemesis.grudges import is_client_host
from harness.registry import load, load_built_in
from harness.report.drawings.commands import CommandLabels
from harness.wording.by_hand import FaultCommands, PlainServers
from harness.workloads.values import Values

SCRIPT_FILE: Final = "reproduce.sh"
MISSING: Final = "MISSING"  # marks a step for which no command is known
MIN_SLEEP_NS: Final = 20_000_000  # starting a program takes about as long
BACKGROUND_LEAD_NS: Final = 100_000_000  # lets a background client send before the next step
PROBE_MARGIN_NS: Final = 3 * 10**9  # plain servers may recover later than those of the run
# In its own namespaces, the script cannot touch the machine's firewall, and no server outlives it.
_UNSHARE: Final = (
    '[ "$1" = inside ] || exec unshare --map-root-user --net --pid{} --kill-child bash "$0" inside'
)
_PREAMBLE: Final = (
    "trap exit INT",
    "PATH=$PATH:/usr/sbin:/sbin",
    "ip link set lo up && iptables -S >/dev/null || exit",
    'cd "$(mktemp -d run.XXXX)" || exit',
)


class _Step(NamedTuple):
    """Lines of the script, and when the run did the same. Times are in ns.

    Attributes:
        lines: None if no command is known.
        until: When the client's operation ended; None for any other step. An operation that lasts
            beyond the next step runs in the background.
        is_early: Whether the script does not wait for that time; see `_races_a_timeout`.
    """

    time: int
    lines: Sequence[str] | None
    until: int | None = None
    is_early: bool = False


class Script(NamedTuple):
    lines: list[str]
    is_complete: bool
    has_mounts: bool


def plain_servers_of(record: RunRecord) -> PlainServers | None:
    """Return the run's servers, if their target describes them. A subclass may start others."""
    name = record.asked.classes.get("target") if record.asked else None
    with contextlib.suppress(UsageError):
        target = load("harness.targets", name or record.spec.target)
        if "plain_servers" in vars(target):
            servers: PlainServers | None = target.plain_servers(record)
            return servers
    return None


def built_in_definition(fault: FaultSpan) -> Any:
    """Return the class of a built-in fault; None for a user's fault, even if it extends one."""
    is_built_in = fault.facts.built_in == fault.fault
    return load_built_in("harness.faults", fault.fault) if is_built_in else None


def script_of(
    story: Story,
    servers: PlainServers,
    recorded: Recorded,
    outage_end: int | None = None,
    reloaded: Sequence[str] = (),
) -> Script:
    """Return the script of a story. If it is about an outage, the script measures that.

    Args:
        reloaded: The nodes that load their files at the end.
    """
    steps = sorted(_steps(story, servers, recorded), key=lambda each: each.time)
    reloads = [servers.reload(node) for node in reloaded]
    steps += [_Step(recorded.ended_at, each.inject) for each in reloads]
    faults = (_commands_of(each.fault, servers) for each in story.events if each.fault)
    mounts = [*dict.fromkeys(line for each in faults if each for line in each.mounts)]
    if outage_end is not None:
        probe, end = servers.probe_writes(), max([outage_end, *(each.time for each in steps)])
        steps = [_Step(0, probe.inject), *steps, _Step(end + PROBE_MARGIN_NS, probe.heal)]
    lines = [_UNSHARE.format(" --mount" if mounts else ""), *_PREAMBLE, *mounts]
    lines += [line for each in reloads for line in each.prepare]
    lines += ["", *servers.setup(), "", "# The steps"]
    now, least_ns = 0, 0
    for step, following in zip(steps, [*steps[1:], None], strict=False):
        due = now if step.is_early else max(now, step.time)
        if (pause_ns := max(due - now, least_ns)) >= MIN_SLEEP_NS:
            lines.append(f"sleep {pause_ns / 1e9:.2f}")
        now, least_ns = due, 0
        first, *others = step.lines or [f"echo {MISSING}"]
        if step.until is not None and following is not None and step.until > following.time:
            first, least_ns = f"{first} &", BACKGROUND_LEAD_NS
        elif step.until is not None:
            now += step.until - step.time
        note = f"{step.time / 1e9:.3f} s"
        note += " in the run; sent early, before any timeout" if step.is_early else ""
        lines += [first if "# " in first else f"{first}  # {note}", *others]
    is_complete = all(each.lines is not None for each in steps)
    return Script([*lines, "wait"], is_complete, has_mounts=bool(mounts))


def _steps(story: Story, servers: PlainServers, recorded: Recorded) -> Iterator[_Step]:
    labels, last_promotion = CommandLabels(recorded.record), 0
    end = max((each.time for each in story.events), default=0)
    spec = recorded.record.spec if recorded.record else None
    values = Values(spec.seed, spec.value_size) if spec else Values(size=0)
    for event in story.events:
        if (pair := event.operation) is not None:
            if event.node:  # otherwise the client reached no server
                sent = labels.commands(pair, with_real_key=servers.routes_by_key)
                to_replica = not recorded.on_primary(pair)
                line = servers.send(
                    event.node, sent, pair.invoke.how, to_replica=to_replica, padding=values.padding
                )
                # A client that timed out in the run may wait longer here.
                until = recorded.ended_at if pair.type == "info" else pair.outcome.time
                is_early = _races_a_timeout(event, story, recorded)
                yield _Step(event.time, None if line is None else [line], until, is_early)
        elif event.kind is Kind.DEMOTION:
            yield _Step(event.time, servers.await_role(event.node, primary=False))
        elif event.kind is Kind.PROMOTION:
            if event.node and (preference := servers.prefer(event.node)):
                yield _Step(last_promotion, preference)
            yield from _promotion(event, servers, end)
            last_promotion = event.time
        elif event.fault is not None and event.kind is not Kind.REQUEST:  # see `_promotion`
            commands = _commands_of(event.fault, servers)
            if commands is None:
                yield _Step(event.time, None)
            elif lines := _lines_of(event.kind, commands):
                yield _Step(event.time, lines)


def _lines_of(kind: Kind, commands: FaultCommands) -> Sequence[str]:
    return {
        Kind.PREPARATION: commands.prepare,
        Kind.FAULT: commands.inject,
        Kind.RESUMPTION: commands.resume,
        Kind.HEALING: commands.heal,
    }[kind]


def _races_a_timeout(event: StoryEvent, story: Story, recorded: Recorded) -> bool:
    """Return whether an operation lies between a partition and the automatic failover after it.

    An isolated primary may soon refuse commands, and plain servers do not repeat the run's timing.
    An earlier write is lost as well, unless the violation is about the age of lost writes.
    """
    has_limit = recorded.record is not None and recorded.record.spec.max_loss_s is not None
    others = [each for each in story.events if each.operation is None]
    before = [each for each in others if each.time <= event.time]
    after = others[len(before) :]
    if story.found.write is None or has_limit or not before or not after:
        return False
    fault = before[-1].fault if before[-1].kind is Kind.FAULT else None
    is_automatic = after[0].kind is Kind.PROMOTION and after[0].fault is None
    is_replaced = after[0].change is not None and after[0].change.old == event.node
    return bool(fault and fault.facts.has("network-partition")) and is_automatic and is_replaced


def _promotion(event: StoryEvent, servers: PlainServers, end: int) -> Iterator[_Step]:
    """The story lists a promotion when it took effect, and its request may be much earlier."""
    if (fault := event.fault) is not None:
        commands = servers.request_promotion(fault, event.node)
        yield _Step(min(fault.began, event.time), commands.inject if commands else None)
        if commands and commands.heal and fault.healing is not None and fault.healing < end:
            yield _Step(fault.healing, commands.heal)
    if event.node:
        yield _Step(event.time, servers.await_role(event.node, primary=True))


def _commands_of(fault: FaultSpan, servers: PlainServers) -> FaultCommands | None:
    """Return a fault's commands, if it has some, and affected only the script's processes."""
    definition = built_in_definition(fault)
    named = fault.victims.union(*fault.blocked_process_links)
    if fault.details.get("kind") == "zone":  # its commands omit the client hosts
        named = set(filterfalse(is_client_host, named))
    if not hasattr(definition, "commands_by_hand") or not named <= set(servers.processes):
        return None
    commands: FaultCommands | None = definition.commands_by_hand(fault)
    return commands
