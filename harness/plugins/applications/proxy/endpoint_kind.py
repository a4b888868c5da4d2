"""Determines whether applications have a single endpoint, and whether it can be a host name."""

from harness.db import Database, MovesSlots
from harness.environments.protocol import Environment
from harness.environments.real import RealTimeEnvironment
from harness.errors import UsageError
from harness.plugins.applications.proxy import private_hosts


def needs_fixed_address(target: Database) -> bool:
    """Return whether the endpoint follows every failover, because clients have no discovery."""
    return not target.features.sentinels and not isinstance(target, MovesSlots)


def has_endpoint(target: Database) -> bool:
    """Return whether one address can lead applications to all the data."""
    return not target.features.sentinels and len(target.topology().shards) == 1


def follows_without_reset(target: Database) -> bool:
    """Return whether the target is a one-shard cluster whose old primary stops serving itself."""
    is_fenced = "fenced" in target.features.promises
    return is_fenced and isinstance(target, MovesSlots) and has_endpoint(target)


def name_endpoint(env: Environment, target: Database) -> None:
    """Make the endpoint a host name that changes its address. Raises `UsageError`."""
    if not (needs_fixed_address(target) or follows_without_reset(target)):
        raise UsageError(
            f"--dns-ttl: the clients of target {target.name} discover the primaries, and follow no "
            "host name; use a target with a single endpoint, such as redis"
        )
    if not isinstance(env, RealTimeEnvironment):
        raise UsageError(f"--dns-ttl: --env {env.name} has no fault proxy; use --env local")
    if reason := private_hosts.why_unavailable():
        raise UsageError(f"--dns-ttl: {reason}")
    env.name_endpoint()
