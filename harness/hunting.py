"""The fuzzing configuration of a target, for `harness hunt` and `harness selftest`.

A target declares its configuration in the class attribute `hunting`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any

import msgspec

from harness.db import features_of
from harness.registry import load


class HuntScenario(msgspec.Struct, frozen=True, kw_only=True):
    """A combination of faults and settings that the fuzzer prefers to random ones.

    Attributes:
        nemesis: Faults to inject, in the syntax of --nemesis.
        nodes: The number of nodes, if the faults require a particular number.
        options: Target options, in addition to `Hunting.options`.
        broken: Checks that the target fails by design under these faults.
        workloads: The workloads that suit these faults best; `harness hunt` starts with each of
            them.
        paced: Values for `Spec` fields that apply only in short simulated runs; see `TimeScale`.
        bounds: Values for `Spec` fields, such as `max_unavailable_s`, that state a guarantee for
            exactly these faults and settings. Nothing else is randomized in such a scenario.
        storm: Whether faults start and heal independently instead of in cycles (--storm).
    """

    nemesis: str
    nodes: int | None = None
    options: Mapping[str, str] = {}
    broken: frozenset[str] = frozenset()
    workloads: Sequence[str] = ()
    paced: Mapping[str, Any] = {}
    bounds: Mapping[str, Any] = {}
    storm: bool = False


class TimeScale(msgspec.Struct, frozen=True, kw_only=True):
    """Settings with which a simulated target completes a fault cycle in about a second.

    A cycle is a fault-free period, then the start of one or more faults, then their healing.

    Attributes:
        interval_s: The time between these steps of a cycle; long enough for a failover.
        options: Target options with which it recovers that quickly.
    """

    interval_s: float
    options: Mapping[str, str] = {}


class Weakness(msgspec.Struct, frozen=True, kw_only=True):
    """Faults under which a target fails checks by design.

    Attributes:
        faults: The weakness applies under any of these faults.
        keeps: The checks that must pass despite the weakness.
        unless: Target options that remove the weakness if all of them are set.
    """

    faults: frozenset[str]
    keeps: frozenset[str]
    unless: Mapping[str, str] = {}


class Hunting(msgspec.Struct, frozen=True, kw_only=True):
    """The search space for fuzzing one target with `harness hunt`.

    Attributes:
        workloads: The workloads to run first.
        trials: The scenarios that are chosen most often.
        first: The number of scenarios that each workload runs at the start of a hunt.
        pace: The settings for short simulated runs; None if the target does not support them.
        options: Target options for all runs. Fast recovery leaves time for more faults.
        domains: Alternative values to try, by target option.
        settings: Values to try instead of the default candidates, by field of the `Spec`.
        lacks: The workloads whose commands the target does not support.
        weaknesses: The expected failures, by fault.
    """

    workloads: Sequence[str] = ()
    trials: Sequence[HuntScenario] = ()
    first: int = 1
    pace: TimeScale | None = None
    options: Mapping[str, str] = {}
    domains: Mapping[str, Sequence[str]] = {}
    settings: Mapping[str, Sequence[Any]] = {}
    lacks: frozenset[str] = frozenset()
    weaknesses: Sequence[Weakness] = ()

    def fails_by_design(
        self, claim: str, faults: Collection[str], options: Mapping[str, str]
    ) -> bool:
        """Return whether the target fails a check by design. A crash is never by design.

        Args:
            claim: The id of the checked property.
            faults: The fault kinds in the run's plan, plus `failover` if the servers replaced a
                primary automatically.
            options: The run's target options.
        """
        return claim != "crashes" and any(
            claim not in weak.keeps
            and not weak.faults.isdisjoint(faults)
            and not (weak.unless and weak.unless.items() <= options.items())
            for weak in self.weaknesses
        )


def bugs_of(target: str) -> Mapping[str, str]:
    """Return the descriptions of a target's deliberate bugs, by name. Raises `UsageError`."""
    return features_of(load("harness.targets", target)).bugs


def hunt_config_of(target: str, program: str | None = None) -> Hunting:
    """Return the `hunting` attribute of a target's class, or the default configuration.

    Args:
        target: The name of the target.
        program: The value of --command. A user's server has its own options and weaknesses.

    Raises:
        UsageError: The target cannot be loaded.
    """
    kind = load("harness.targets", target)
    if program is not None:
        kind = features_of(kind).by_command or kind
    found: Hunting = getattr(kind, "hunting", Hunting())
    return found
