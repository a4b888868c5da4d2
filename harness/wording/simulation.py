"""The words with which every output says that real servers were simulated, and what is modelled."""

from collections.abc import Iterable, Sequence
from typing import Final

from harness.history.record import EnvironmentInfo, RunRecord
from harness.wording.sentences import join_with_and

MODELLED_MARK: Final = " (modelled)"
SYNC_TIME: Final = "0.1 to 2 ms"  # as harness/native/lockstep/files.c charges it
FORCED_SETTING: Final = "jemalloc-bg-thread no"


def simulated_versions(environment: EnvironmentInfo) -> list[str]:
    """Return the products and versions of the real servers that a run simulated, if any."""
    binaries = environment.binaries
    return [] if binaries is None else list(dict.fromkeys(binaries.versions_by_sha256.values()))


def name_simulation(versions: Iterable[str]) -> str:
    """Return a phrase such as `Redis 7.0.15 in the simulator`; empty without versions."""
    names = list(dict.fromkeys(versions))
    return f"{join_with_and(names)} in the simulator" if names else ""


def describe_servers(record: RunRecord) -> str:
    """Return the version of a run's servers, and whether they were simulated."""
    if record.environment.runs_models:
        return name_simulation([record.target.version or "Python models"])
    return name_simulation(simulated_versions(record.environment)) or record.target.version


def describe_model(environment: EnvironmentInfo) -> str | None:
    """Return what the simulator modelled for real servers or for zones; None for any other run."""
    zones = _describe_zones(environment)
    if (binaries := environment.binaries) is None:
        return f"times are modelled, not measured: {zones}" if zones else None
    latency = f"{binaries.latency_ns / 1e6:g}"
    if binaries.spread_ns:
        latency += f" to {(binaries.latency_ns + binaries.spread_ns) / 1e6:g}"
    replication = ""
    if delay_ns := binaries.timings.replication_delay_ns:
        replication = f"up to {delay_ns / 1e6:g} ms more between nodes, "
    return (
        f"{name_simulation(simulated_versions(environment))}, with {FORCED_SETTING}; times are "
        f"modelled, not measured: {latency} ms of network latency, usually up to "
        f"{binaries.jitter_ns / 1e6:g} ms of jitter, {replication}{SYNC_TIME} for each sync"
        f"{zones and f'; {zones}'}"
    )


def describe_simulation(environment: EnvironmentInfo) -> str | None:
    """Return `describe_model`, but for every simulated run, including one of Python models."""
    model = describe_model(environment)
    if not environment.runs_models:
        return model
    return f"Python models in the simulator; {model or 'times are modelled, not measured'}"


def _describe_zones(environment: EnvironmentInfo) -> str:
    if (zones := environment.zones) is None:
        return ""
    trip_ms = zones.round_trip_ns / 1e6
    return f"three availability zones, with {trip_ms:g} ms more for a round trip between two zones"


def describe_assumed_times(environments: Sequence[EnvironmentInfo]) -> list[str]:
    """Return the times behind the latencies of simulated runs, where their records have them."""
    sentences = []
    if networks := [each.binaries for each in environments if each.binaries is not None]:
        shortest_ns = min(each.latency_ns for each in networks)
        longest_ns = max(each.latency_ns + each.spread_ns + each.jitter_ns for each in networks)
        sentences.append(
            f"The simulator assumed a round trip of {2 * shortest_ns / 1e6:g} to "
            f"{2 * longest_ns / 1e6:g} ms, and {SYNC_TIME} for an fsync."
        )
    zones = [*dict.fromkeys(map(_describe_zones, environments))]
    scope = " in some runs" if zones[1:] else ""
    return sentences + [f"The simulator modelled {each}{scope}." for each in zones if each]


def describe_modelled_figures(versions: Iterable[str]) -> str:
    """Return the note under a table that has runs of these simulated servers; empty without any."""
    name = name_simulation(versions)
    return name and f"The latency and throughput of {name} are modelled, not measured."
