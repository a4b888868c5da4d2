"""Hooks through which `harness.registry` adapts classes written for an earlier release."""

from __future__ import annotations

import functools
from typing import Any

from harness.compat.old_names import ADAPTERS, ENTRY_POINTS, MODULES, NAMES
from harness.printing import echo


@functools.cache
def current_name(group: str, name: str) -> str:
    """Return the current name of an entry point or a `module:Class`.

    If the name has changed, a note is printed once.
    """
    module, _, attribute = name.partition(":")
    new = NAMES.get(name) if attribute else ENTRY_POINTS.get(f"{group}/{name}")
    if new is None and attribute and module in MODULES:
        new = f"{MODULES[module]}:{attribute}"
    if new is None or name in ADAPTERS:
        return name
    kind = group.rpartition(".")[2].removesuffix("s")
    echo(f"note: the {kind} {name} has been renamed to {new}", err=True)
    return new


def adapt(kind: str, plugin: type) -> type:
    """Return a user's class, extended with the members that its interface has gained since.

    Args:
        kind: "workload", "target", "fault", "environment" or "model".
    """
    if kind == "workload":
        from harness.compat.workloads import adapt_workload  # slow to import

        return adapt_workload(plugin)
    has_only_bus = hasattr(plugin, "bus_address") and not hasattr(plugin, "declare_ports")
    if kind == "environment" and has_only_bus:
        from harness.compat.environments import with_named_ports

        return with_named_ports(plugin)
    is_wrapper = hasattr(plugin, "__getattr__") and not hasattr(plugin, "features")
    connects = hasattr(plugin, "open_to") or is_wrapper
    if kind == "target" and connects and hasattr(plugin, "start"):
        from harness.compat.targets import adapted  # imports redis-py

        return adapted(plugin)
    return plugin


def adapt_base(base: type, binding: type) -> None:
    """Let a user's subclass of the built-in workload `base` call `base.method(self)`.

    Such calls are redirected to `binding`, the subclass of `base` that sends the database's
    commands.
    """
    from harness.compat.direct_calls import redirect_base_calls  # slow to import

    redirect_base_calls(base, binding)


def extend_document(shown: Any, results: Any, recorded: Any) -> Any:
    """Return a report's data, extended with the fields that earlier releases had."""
    from harness.compat.report import extended  # only reports need it

    return extended(shown, results, recorded)


async def redis_apply(workload: Any, connection: Any, op: Any) -> Any:
    """Perform an operation with a workload's Redis binding; None if the workload has none."""
    from harness.compat import direct_calls  # slow to import

    return await direct_calls.redis_apply(workload, connection, op)


def tls_arguments(credentials: Any) -> dict[str, Any]:
    """Implement `Credentials.of_redis_py`, because the core may not import the Redis plug-in."""
    from harness.redis.client import tls  # slow to import

    return tls.tls_arguments(credentials)
