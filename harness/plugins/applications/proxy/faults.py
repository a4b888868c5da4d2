"""The faults that the fault proxy applies only to the connections of applications under test."""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import NamedTuple, Protocol, runtime_checkable

from harness.environments.fault_proxy.control import ProxyControl
from harness.environments.protocol import Environment, ServesApplications


@runtime_checkable
class ProxiesApplications(ServesApplications, Protocol):
    """An environment whose applications connect through the fault proxy.

    Attributes:
        admits: Whether `admit` was called.
    """

    admits: bool
    proxy: ProxyControl


@dataclass(frozen=True, kw_only=True)
class CommandRule:
    """What the proxy does to which commands.

    Attributes:
        action: `delay`, `drop-request`, `drop-reply` or `error`.
        node: The destination of the commands; empty for all.
        commands: Command names or categories; empty for all but connection control.
        key: A glob pattern that one of the keys must match; empty for no condition.
        error: The text of the injected error.
        delay_ms: How long a request is held, or how long a broken connection is silent.
        count: The maximum number of commands to act on; 0 for no limit.
        probability: The chance that the rule acts on a matching command.
    """

    action: str
    node: str = ""
    commands: Sequence[str] = ()
    key: str = ""
    error: str = ""
    delay_ms: int = 0
    count: int = 0
    probability: float = 1.0


class RuleCounts(NamedTuple):
    """How many commands matched a rule, and how many of them the rule acted on."""

    matched: int
    affected: int


class SilencedConnections(NamedTuple):
    """How many connections became half-open, and how many of them still answer keepalive probes."""

    connections: int
    answering: int


async def watch_application(env: Environment, tester: int | None = None) -> None:
    """Identify the processes that connect from now on, so that a partition can split them.

    They are the descendants of the user's programs, or of the process `tester`.
    """
    if isinstance(env, ProxiesApplications) and env.admits:
        await env.proxy.send_command("watch_application", tester=tester)


async def add_rule(proxy: ProxyControl, rule: CommandRule) -> int:
    """Apply a rule to existing and new connections, and return its id."""
    return int(await proxy.send_command("add_rule", **asdict(rule)))


async def remove_rule(proxy: ProxyControl, rule: int) -> RuleCounts:
    """Remove a rule, and release the requests that it is holding."""
    return RuleCounts(*await proxy.send_command("remove_rule", rule=rule))


async def reset_dead_connections(proxy: ProxyControl) -> None:
    """Reset both ends of the connections that `silence_applications` has blocked permanently."""
    await proxy.send_command("reset_dead")


async def silence_applications(
    proxy: ProxyControl, links: Sequence[tuple[str, str]], *, permanently: bool
) -> SilencedConnections:
    """Make the applications' connections on some links half-open.

    Unless `permanently` is set, `ProxyControl.silence` makes them work again.
    """
    counts = await proxy.send_command("silence_applications", pairs=links, permanently=permanently)
    return SilencedConnections(*counts)
