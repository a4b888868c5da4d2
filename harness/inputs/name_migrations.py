"""Upgrades the names of built-in classes that stored data holds.

Runs, plans, hunts, matrices and regression tests store a target, workload, fault or environment as
the user spelled it. The same spelling also appears in histories, stored commands, folder names and
the patterns of baselines, which must keep matching each other. The name is therefore upgraded when
`harness.registry` fails to load it, and not in the data.
"""

from collections.abc import Mapping
from typing import Final

from harness.inputs.entry_points import EntryPoint

BUILT_IN_PACKAGES: Final = ("harness.", "targets.")
# The current names, by entry point group, where the name or the class itself was renamed.
RENAMED: Final[Mapping[str, Mapping[str, str]]] = {
    "harness.workloads": {
        "transactions": "rw-register",
        "harness.workloads.transactions:TransactionsWorkload": "rw-register",
    },
}


def current_name(group: str, name: str, registered: Mapping[str, EntryPoint]) -> str | None:
    """Return the registered name for a name that no longer loads; None if there is none.

    A built-in class that has moved to another module is recognized by its class name.
    """
    if renamed := RENAMED.get(group, {}).get(name):
        return renamed
    module, _, attribute = name.partition(":")
    if not module.startswith(BUILT_IN_PACKAGES):
        return None
    moved = (
        each.name
        for each in registered.values()
        if each.value.startswith(BUILT_IN_PACKAGES) and each.value.endswith(f":{attribute}")
    )
    return next(moved, None)
