"""What a server that is killed has lost, by its settings."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Mapping

from harness.errors import EnvironmentFailed
from targets.control import ControlPath

DURABLE = {"appendonly": "yes", "appendfsync": "always"}
ASKED = ("appendonly", "appendfsync", "save")


def weakness(settings: Mapping[str, str]) -> str | None:
    """Return why a server may lack acknowledged writes after it was killed; None if it has them
    all. `settings`: those of `ASKED`, as CONFIG GET returns them."""
    if settings["appendonly"] != "yes":
        if settings["save"]:
            return (
                "with snapshots only (appendonly no), so a killed node loses all writes since "
                "its last snapshot"
            )
        return (
            'without persistence (save "", appendonly no): nothing is saved to disk, so a killed '
            "node restarts empty"
        )
    if settings["appendfsync"] == "everysec":
        return (
            "with appendfsync everysec, which acknowledges writes before saving them when the "
            "disk is busy, so a killed node can lose the last 2 s of writes"
        )
    return None


async def ask_settings(control: ControlPath, nodes: Iterable[str]) -> dict[str, dict[str, str]]:
    """Ask servers that others have set up what they keep. Those that do not tell are left out: some
    vendors' do not, and programs that only speak the protocol may answer anything."""
    found = {}
    for node in nodes:
        with contextlib.suppress(EnvironmentFailed, TypeError, ValueError):
            pairs = await control.ask_all(node, *(("CONFIG", "GET", name) for name in ASKED))
            settings = {str(name): str(value) for name, value in pairs}
            if settings.keys() >= set(ASKED):
                found[node] = settings
    return found


def weakness_of_nodes(found: Mapping[str, Mapping[str, str]]) -> str | None:
    """Return why servers may lack acknowledged writes after they were killed, and what to set;
    None if they have them all. `found`: what `ask_settings` returned."""
    weak = {node: why for node, its in found.items() if (why := weakness(its))}
    if not weak:
        return None
    why = next(iter(weak.values()))
    alike = [node for node, its in weak.items() if its == why]
    nodes, run = ", ".join(alike), "run" if alike[1:] else "runs"
    return (
        f"{nodes} {run} {why}; set appendonly yes and appendfsync always to prevent this data loss"
    )
