"""Attaches to Sentinels, and to their servers, that the harness did not start."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from harness.db import TargetOptions
from harness.environments.protocol import (
    Environment,
    EnvironmentOptions,
    HasMonitors,
    ProxiesOtherServers,
)
from harness.errors import UsageError
from harness.host import Address
from harness.inputs.credentials import SENTINEL_LOGIN_ADVICE
from targets.replicated.attached import AttachedServers
from targets.replicated.discovery import (
    MonitoredPrimary,
    discover_sentinels,
    find_monitored_primary,
)
from targets.replicated.replication_state import PrimaryClaim


@dataclass(frozen=True)
class AttachedSentinels:
    """The running Sentinels of a deployment.

    Attributes:
        names: The Sentinels' names in the run.
        addresses: Each Sentinel's address by name; empty if the environment knows the addresses.
        monitored: The primary that they monitor; None for `harness list`, which queries nothing.
    """

    names: list[str]
    addresses: Mapping[str, Address]
    monitored: MonitoredPrimary | None


class MonitoredServers(AttachedServers):
    """Running servers whose primary is chosen by their Sentinels."""

    def __init__(
        self, query_sentinels: Callable[[], Awaitable[Callable[[], None]]], *arguments: Any
    ) -> None:
        super().__init__(*arguments)
        self._query_sentinels = query_sentinels

    async def _query_primary_claims(self) -> Callable[[], Sequence[Sequence[PrimaryClaim]]]:
        apply_claims = await super()._query_primary_claims()
        apply_reports = await self._query_sentinels()

        def apply_claims_and_reports() -> Sequence[Sequence[PrimaryClaim]]:
            claims = apply_claims()
            apply_reports()  # last, so that the Sentinels overrule the nodes
            return claims

        return apply_claims_and_reports


def attach_to_sentinels(target: str, env: Environment, options: TargetOptions) -> AttachedSentinels:
    """Find the running Sentinels, and register them with the environment. Raises `UsageError`.

    Args:
        target: The target's name, for error messages.
    """
    if options.options:
        raise UsageError("--option applies only to Sentinels and servers that the harness starts")
    if _is_only_listed(env):  # the addresses are placeholders, so query nothing
        return AttachedSentinels(names=["sentinel1"], addresses={}, monitored=None)
    if isinstance(env, HasMonitors):
        if not env.monitors:
            raise UsageError(
                f"target {target}: no Sentinel is running in the selected members, or none "
                "accepts the login; select the Sentinels' containers, pods or hosts too, "
                f"{SENTINEL_LOGIN_ADVICE}, or remove --target"
            )
        names = list(env.monitors)
        for sentinel in names:
            env.adopt(sentinel)
        addresses = [env.control_address(sentinel) for sentinel in names]
        monitored = find_monitored_primary(addresses, options.credentials)
        return AttachedSentinels(names=names, addresses={}, monitored=monitored)
    if not options.given:
        raise UsageError(
            f"target {target}: to attach to running Sentinels, pass their addresses with --nodes"
        )
    return _attach_by_address(env, options)


def _attach_by_address(env: Environment, options: TargetOptions) -> AttachedSentinels:
    """Attach to the Sentinels that --nodes lists, and to their peers."""
    monitored = find_monitored_primary(options.given, options.credentials)
    discovered = discover_sentinels(options.given, monitored)
    addresses = {f"sentinel{i}": address for i, address in enumerate(discovered, 1)}
    if isinstance(env, ProxiesOtherServers):
        for sentinel, address in addresses.items():
            env.reach(sentinel, address)
    return AttachedSentinels(names=list(addresses), addresses=addresses, monitored=monitored)


def _is_only_listed(env: Environment) -> bool:
    """Return whether `harness list` created an environment that could provide Sentinels."""
    given: EnvironmentOptions | None = getattr(env, "given", None)
    if given is None or not given.only_listed:
        return False
    return isinstance(env, HasMonitors) or given.addresses is not None
