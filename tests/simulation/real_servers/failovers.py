"""Measures failovers in the same way in a simulation and in real time."""

from pathlib import Path

from harness.native._core import NANOS
from tests.simulation.real_servers.runs import fault, run_on

FAULT_AT_S, HEAL_AT_S = 2, 12


def failover_time_s(binary: Path, folder: Path, **fields) -> float | None:
    """Return the time from a primary's death to its replacement; None if it was not replaced."""
    kill = fault("kill", FAULT_AT_S, HEAL_AT_S, victim="primary")
    results = run_on(binary, folder, kill, time_limit_s=HEAL_AT_S + 1, rate=20, **fields).results
    outage = results.claims["fails-over"].evidence["outages"][0]
    return (outage["to"] - outage["from"]) / NANOS if outage["replaced_by"] else None


def lost_writes(binary: Path, folder: Path, **fields) -> int:
    """Return how many writes are lost after a primary was isolated from all but its clients."""
    results = run_on(
        binary,
        folder,
        nemesis="partition-primary",
        hold_s=5,
        time_limit_s=10,
        rate=100,
        **fields,
    ).results
    return results.claims["loss"].evidence["lost"]
