"""The settings in force on Redis servers, from which warnings and advice are derived.

The servers are queried, because included files, old names and each version's defaults make their
configuration hard to predict. Only the listed names are requested, so no password is ever read.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from harness.db import TargetOptions
from harness.environments.protocol import Environment
from harness.history.record import SET_BY_HARNESS, Setting
from harness.inputs.suggestions import Suggestion
from targets.replicated.config.server import ServerConfig
from targets.replicated.expected_failures import DURABLE_OPTIONS, SAFETY_SETTINGS, saves_on_sigterm
from targets.replicated.guarantees import (
    data_loss_reason,
    data_loss_reason_of_nodes,
    query_persistence_settings,
)
from targets.replicated.operator import FSYNC_ALWAYS_ADVICE, OperatorFailover

MAX_LAG: Final = "min-replicas-max-lag"
CLUSTER_SETTINGS: Final = (
    "cluster-node-timeout",
    "cluster-manual-failover-timeout",
    "cluster-replica-validity-factor",
    "cluster-replica-no-failover",
    "cluster-require-full-coverage",
    "cluster-allow-reads-when-down",
    "hz",
)
SENTINEL_SETTINGS: Final = (
    "quorum",
    "down-after-milliseconds",
    "failover-timeout",
    "parallel-syncs",
)
# The defaults of Redis 6.2 and later, for started servers that refuse CONFIG GET.
_ASSUMED_DEFAULTS: Final = {
    "appendonly": "no",
    "appendfsync": "everysec",
    "save": "3600 1 300 100 60 10000",
    "min-replicas-to-write": "0",
    MAX_LAG: str(ServerConfig.DEFAULT_MAX_LAG_S),
}
_SERVER_DEFAULT: Final = "server default"


class ObservedDatabase(OperatorFailover):
    """A replicated database that reports its settings.

    Attributes:
        found_settings: The replies to CONFIG GET by node, after `observe_settings`.
    """

    def __init__(self, env: Environment, options: TargetOptions) -> None:
        super().__init__(env, options)
        self.found_settings: dict[str, dict[str, str]] = {}
        self._observed: dict[str, list[Setting]] = {}
        self._in_force: list[Setting] | None = None  # cached: each use of `features` needs it

    async def observe_settings(self) -> None:
        """Query the nodes. Call this before any fault can change a setting."""
        nodes = self.env.nodes
        names = (*SAFETY_SETTINGS, *(CLUSTER_SETTINGS if self.name == "cluster" else ()))
        found = await query_persistence_settings(self.control, nodes)
        # A compatible server may reject the second query because of one unknown name.
        self.found_settings = found | await query_persistence_settings(self.control, found, names)
        self._record_replies({node: self.found_settings.get(node, {}) for node in nodes}, names)

    def observe_sentinels(self, replies: Mapping[str, Mapping[str, str]]) -> None:
        """Record the settings in each Sentinel's reply to SENTINEL MASTER."""
        self._record_replies(replies, SENTINEL_SETTINGS)

    def _record_replies(
        self, replies: Mapping[str, Mapping[str, str]], names: Sequence[str]
    ) -> None:
        self._in_force = None
        for name in names:
            nodes_by_value: dict[str, list[str]] = {}
            for node, reply in replies.items():
                if name in reply:
                    nodes_by_value.setdefault(reply[name], []).append(node)
            self._observed[name] = [
                Setting(name, value, nodes=[] if nodes == [*replies] else nodes, observed=True)
                for value, nodes in nodes_by_value.items()
            ]

    def settings_in_force(self) -> list[Setting]:
        """Return the settings that affect safety: as observed, or else as configured."""
        if self._in_force is None:
            self._in_force = self._merge_with_configured()
        return self._in_force

    def _merge_with_configured(self) -> list[Setting]:
        configured = {each.name: each for each in self.configured_settings()}
        settings = []
        for name in (*SAFETY_SETTINGS, *CLUSTER_SETTINGS, *SENTINEL_SETTINGS):
            if observed := self._observed.get(name):
                settings += [replace(each, origin=_origin(each, configured)) for each in observed]
            elif name in configured:
                settings.append(replace(configured[name], value=configured[name].value.lower()))
            elif configured and name in _ASSUMED_DEFAULTS:
                settings.append(Setting(name, _ASSUMED_DEFAULTS[name], _SERVER_DEFAULT))
        values = {(each.name, each.value) for each in settings}
        if ("appendonly", "yes") in values and ("appendfsync", "no") not in values:
            settings = [_with_rewrite_warning(each) for each in settings]
        if any(each.name == "min-replicas-to-write" and each.value != "0" for each in settings):
            return [_with_lag_warning(each) for each in settings]
        return settings

    def own_settings(self) -> dict[str, str]:
        """Return the values in force on servers that the harness configured; otherwise none."""
        return {each.name: each.value for each in self.settings_in_force() if each.origin}

    @property
    def volatile(self) -> str | None:
        """Why a killed server may lose acknowledged writes and how to fix it, or None."""
        if not (settings := self.own_settings()):
            return data_loss_reason_of_nodes(self.found_settings)
        if (why := data_loss_reason(settings)) is None:
            return None
        origin = next(each.origin for each in self.settings_in_force() if each.name == "appendonly")
        who = "the harness starts the servers" if origin == SET_BY_HARNESS else "the servers run"
        return Suggestion(
            f"{who} {why}; pass {{options}} to test durability",
            DURABLE_OPTIONS,
            # A configuration file stands for a deployment, which holds data.
            for_new_servers=not self.options.config,
        )

    def remedies(self, faults: Collection[str]) -> list[str]:
        """Return advice on reducing data loss, including on power failure."""
        settings = self.own_settings()
        defers_fsync = settings.get("appendonly") == "yes" and settings["appendfsync"] != "always"
        if defers_fsync and {"power", "power-all"} & {*faults}:
            return [FSYNC_ALWAYS_ADVICE, *super().remedies(faults)]
        return super().remedies(faults)

    def _can_require_replicas(self) -> bool:
        return self.own_settings().get("min-replicas-to-write") == "0"

    def _all_save_on_sigterm(self) -> bool:
        nodes = [*self.found_settings.values()] or [self.own_settings()]
        return all(settings and saves_on_sigterm(settings) for settings in nodes)


def settings_from(origin: str, values: Mapping[str, str]) -> list[Setting]:
    """Return configured settings that have the same origin."""
    return [Setting(name.lower(), value, origin) for name, value in values.items()]


def _origin(observed: Setting, configured: Mapping[str, Setting]) -> str:
    """Return who set an observed value, or "" if the harness did not configure the server."""
    given = configured.get(observed.name)
    if given is None:
        return _SERVER_DEFAULT if configured else ""
    return given.origin


def _with_rewrite_warning(setting: Setting) -> Setting:
    if (setting.name, setting.value) != ("no-appendfsync-on-rewrite", "yes"):
        return setting
    warning = (
        "with no-appendfsync-on-rewrite yes, a server ignores appendfsync during a rewrite or a "
        "background save, so a power failure at that time can lose acknowledged writes"
    )
    return replace(setting, warning=warning)


def _with_lag_warning(setting: Setting) -> Setting:
    if (setting.name, setting.origin) != (MAX_LAG, SET_BY_HARNESS):
        return setting
    warning = (
        f"the harness set {MAX_LAG} to {setting.value}; with the server's default (--option "
        f"{MAX_LAG}={_ASSUMED_DEFAULTS[MAX_LAG]}), an isolated primary accepts writes for longer"
    )
    return replace(setting, warning=warning)
