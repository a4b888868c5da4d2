"""Generates the runs of a hunt: a workload, faults and a few unusual settings for each.

The candidates are all workloads that the target supports, all registered faults, and all values
that the target declares (`Hunting`). The generator does not know which combinations are possible:
if the planner rejects a spec, the generator tries another.

The opening runs pair every workload with the target's strongest scenarios (`HuntScenario`), and
each other scenario with the workloads that suit it. Later runs prefer choices that were rare so
far, and most add a widening fault, which lengthens the windows in which other faults do harm.

In a simulation, half of the later runs mutate a run from the corpus (see `guidance`). Runs
on real servers are not guided by coverage marks, so they depend only on the seed.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from harness.campaigns.hunt.guidance import Corpus
from harness.errors import UsageError
from harness.hunting import Hunting, HuntScenario, TimeScale, hunt_config_of
from harness.nemesis import catalogue
from harness.nemesis.protocol import Fault
from harness.random_streams import stream
from harness.registry import load, names
from harness.running.assembly import assemble
from harness.running.plan import WIDENING_DIVISOR, incompatible
from harness.running.resolving import protocols_of
from harness.spec import ALL, APPLICATION, DEFAULT_WORKLOAD, NONE, Spec
from harness.workloads.consistency import can_check

SIMULATED = "simulated"

# A hunt finds more by trying many faults and workloads, so each run is kept cheap: a low rate, and
# few preloaded keys, which every snapshot would copy. Concurrency is high because a client that
# waits for a partitioned primary sends nothing else.
DEFAULTS: Mapping[str, Any] = {"rate": 150.0, "concurrency": 30}
PRELOADED_KEY_COUNT = 50  # keys preloaded for the `register` workload

# Many short runs find more than a few long ones, but real servers take seconds to start and to
# elect a primary. So runs are short only in a simulation of a target that declares a `TimeScale`.
DEFAULT_TIME_LIMIT_S = 12.0
DEFAULT_CYCLE_S = 3.2  # a fault-free period, then one fault or several overlapping faults
FIELDS_REQUIRING_FULL_RUNS = ("plan", "application", "require_ok", "require_faults", "interval_s")
# The possible numbers of fault cycles in a short run. Most bugs appear in the first suitable cycle;
# others need the state that earlier cycles leave.
CYCLE_COUNTS = (1.25, 1.25, 3.25)
OPENING_CYCLES = 2.1
STORM_CYCLES = 4.0  # a run with --storm lasts as long as this many cycles of one fault
NEMESIS_ALL_INTERVALS = 10  # the length of a short run with `--nemesis all`, in fault intervals

# The chance that two operations hit a key within a few milliseconds grows with the square of the
# rate. Some runs therefore have a high rate, and a single cycle.
BUSY_RATE, BUSY_PERCENT = 1000.0, 15
# The relative frequency with which the fuzzer makes each choice; the default is 1. `register`
# detects the shortest windows of inconsistency, and the other two workloads cover two hundred
# commands.
CHOICE_WEIGHTS: Mapping[str, int] = {
    "workload=register": 3,
    "workload=commands": 2,
    "workload=dialogues": 5,
}
# Alternative values of spec fields, for any target.
ALTERNATIVE_SETTINGS: Mapping[str, Sequence[Any]] = {
    "nodes": (2, 4, 5, 6),
    "concurrency": (5, 12, 60),
    "rate": (40.0, 400.0),
    "timeout_s": (0.3, 1.0, 3.0),
    "clients": ("stubborn", "following"),
    "value_size": (0, 300, 10_000),
    "keys": (0, 2000),
}
# Alternative waits between faults, for a simulation and for real servers, which start slowly.
SIMULATED_FAULT_WAITS: Mapping[str, Sequence[Any]] = {
    "interval_s": (0.2, 1.2),
    "rest_s": (0.0, 0.1),
}
REAL_FAULT_WAITS: Mapping[str, Sequence[Any]] = {"interval_s": (0.4, 2.4)}
# Per run. One more fault may be added to lengthen the windows in which the others do harm.
MAX_FAULTS, MAX_STORM_FAULTS = 2, 4

# The probabilities of the generator's choices for one run.
GUIDED_PERCENT = 50  # the run is based on an earlier run from the corpus
MUTATED_PERCENT = 50  # a run from the corpus gets another setting or one more fault
SCENARIO_PERCENT = 60  # the run uses one of the target's scenarios
SUITED_PERCENT = 50  # a scenario is run with one of its preferred workloads
NEMESIS_ALL_PERCENT = 6  # the run uses `--nemesis all`
STORM_PERCENT = 40  # random faults are injected with --storm
WIDENED_PERCENT = 60  # the run gets a fault that lengthens the other faults' windows
SETTING_PERCENT = 7  # a setting gets an alternative value; decided per setting

MAX_ATTEMPTS = 300  # attempts to generate a spec that the planner accepts
# The user may fix these spec fields without affecting the guarantees in `HuntScenario.bounds`.
BOUND_PRESERVING_FIELDS = frozenset({"target", "environment", "bug"})
# The results folder for `assemble` calls that only validate a spec and write nothing.
DRY_RUN_FOLDER = Path("/nonexistent")
# values for the fields of a `Spec`, plus `cycles`, the number of fault cycles
Fields = dict[str, Any]


class SpecGenerator:
    """Generates the specs of a hunt, with consecutive seeds.

    The sequence depends only on the first seed, the fields that the user fixed, and the coverage of
    earlier runs.
    """

    def __init__(
        self,
        target: str,
        seed: int,
        fixed: Mapping[str, Any] = {},
        unsupported: Collection[str] = (),
    ) -> None:
        """Find the workloads, faults and scenarios that the target supports.

        Args:
            fixed: The spec fields that all runs share. Its `options` entry fixes only the target
                options that it names.
            unsupported: The choices to avoid, as `workload=NAME` or `fault=NAME`.

        Raises:
            UsageError: The target cannot run with the fixed fields.
        """
        self._hunting = hunt_config_of(target, fixed.get("program"))
        self._fixed = {"target": target, "environment": SIMULATED, **fixed}
        self._rng = stream(seed, "draws")
        self._seed = seed  # seed of the next spec
        self._unsupported = set(unsupported)
        found = self._find_workloads()
        self._workloads = [w for w in found if f"workload={w}" not in unsupported] or found
        # Preloading keys needs a plug-in that maps the workload to the database's commands; a plain
        # `Client` has only abstract operations.
        self._can_preload_keys = bool(protocols_of(target, ["register"]).get("register"))
        self._faults = {fault.name: fault for fault in catalogue.all_faults()}
        self._time_scale = _time_scale_for(self._hunting, self._fixed)
        waits = (
            SIMULATED_FAULT_WAITS if self._fixed["environment"] == SIMULATED else REAL_FAULT_WAITS
        )
        self._settings = {**ALTERNATIVE_SETTINGS, **waits, **self._hunting.settings}
        self._defaults = dict(DEFAULTS)
        if fixed.get("client_program"):  # each client is a process, so keep the usual number
            del self._defaults["concurrency"], self._settings["concurrency"]
        self._available_faults = self._find_faults_dropping_options()
        self._scenarios = self._usable_scenarios()
        self._opening = self._opening_runs()
        self._choice_counts: Counter[str] = Counter()  # how often each choice was made
        self._number = 0  # run number of the next spec
        is_guided = self._fixed["environment"] == SIMULATED
        self._corpus = Corpus(self._workloads) if is_guided else None

    def record(self, number: int, spec: Spec, reached: Sequence[str]) -> None:
        """Record the instrumented code paths that a run has reached. Runs are numbered from 0."""
        if self._corpus is not None:
            self._corpus.record(number, spec, reached)

    def is_ready(self) -> bool:
        """Return whether all runs that the next spec depends on have finished."""
        return self._corpus is None or bool(self._opening) or self._corpus.catch_up(self._number)

    def next(self) -> Spec:
        """Return the next spec. Raises `UsageError` if none fits the options that the user set."""
        error = UsageError("could not generate a valid test configuration from these options")
        # The predetermined first runs do not wait for the coverage of earlier runs.
        corpus = None if self._opening else self._corpus
        for _ in range(MAX_ATTEMPTS):
            try:
                spec = self._build_spec(self._next_fields(corpus))
                self._choice_counts.update(choices := self._choices_in_spec(spec))
                if not self._unsupported.isdisjoint(choices):
                    continue
                # Assembling the run raises UsageError if the spec is impossible.
                assemble(spec, DRY_RUN_FOLDER)
            except UsageError as e:
                error = e
            else:
                self._seed += 1
                self._number += 1
                return spec
        raise error

    # --- available workloads, faults and scenarios

    def _find_workloads(self) -> list[str]:
        """Return the workloads that the target has clients for, its preferred workloads first.

        Raises `UsageError` if there are none.
        """
        if "workload" in self._fixed:
            return [self._fixed["workload"]]
        target, excluded = self._fixed["target"], {APPLICATION, *self._hunting.lacks}
        registered = [name for name in names("harness.workloads") if name not in excluded]
        description, program = self._fixed.get("database"), self._fixed.get("client_program")
        if description is not None and description.workloads:
            return list(description.workloads)
        if program is not None:  # a program does not report which workloads it implements
            return [DEFAULT_WORKLOAD]
        supported = list(protocols_of(target, [*self._hunting.workloads, *registered]))
        if model := self._fixed.get("consistency") or (description and description.consistency):
            # The first workload serves to discover the faults, so it must accept the model.
            supported.sort(key=lambda name: not can_check(load("harness.workloads", name), model))
        if not supported:
            raise UsageError(
                f"target {target} has no client for any registered workload: pass --workload, or "
                "add one to the `clients` of the target's class"
            )
        return supported

    def _find_faults_dropping_options(self) -> Mapping[str, Sequence[Fields]]:
        """Call `_find_faults`, and drop the hunt's own options if the target rejects them."""
        with contextlib.suppress(UsageError):
            return self._find_faults()
        # Give up short runs: the target options that they need may conflict with the user's.
        self._time_scale = None
        with contextlib.suppress(UsageError):
            return self._find_faults()
        # Servers that are already running accept no options.
        self._hunting = replace(self._hunting, options={}, domains={})
        return self._find_faults()

    def _find_faults(self) -> Mapping[str, Sequence[Fields]]:
        """Return the available faults, each with the changes of settings that make it available.

        An empty change means that the default settings suffice. Raises `UsageError` if the target
        cannot run at all.
        """
        scenario_setups = [_scenario_setup(scenario) for scenario in self._hunting.trials]
        domains = self._hunting.domains.items()
        single_changes = [{"nodes": nodes} for nodes in self._settings["nodes"]]
        single_changes += [
            {"options": {name: value}} for name, values in domains for value in values
        ]
        found: dict[str, list[Fields]] = {}
        for number, change in enumerate([{}, *scenario_setups, *single_changes]):
            fields = {"workload": self._workloads[0], **change, "nemesis": NONE}
            try:
                parts = assemble(self._build_spec(fields, planned=False), DRY_RUN_FOLDER)
            except UsageError:
                if number == 0:
                    raise
                continue
            for name, fault in self._faults.items():
                if fault.available(parts.target, parts.env) is None:
                    found.setdefault(name, []).append(change)
        return found

    def _usable_scenarios(self) -> list[HuntScenario]:
        """Return the target's predefined fault scenarios that fit the options and run length."""
        may_bound = self._time_scale is not None and self._fixed.keys() <= BOUND_PRESERVING_FIELDS
        scenarios = [
            scenario for scenario in self._hunting.trials if may_bound or not scenario.bounds
        ]
        return (
            scenarios
            if self._time_scale
            else [replace(scenario, paced={}) for scenario in scenarios]
        )

    def _opening_runs(self) -> list[Fields]:
        """Return the spec fields of a hunt's first runs, which are not random.

        They pair the target's predefined fault scenarios with workloads.

        Scenarios with expected failures are left out.
        """
        scenarios, first = (
            [scenario for scenario in self._scenarios if not scenario.broken],
            self._hunting.first,
        )
        pairs = [
            (scenario, workload) for scenario in scenarios[:first] for workload in self._workloads
        ]
        for turn in range(max((len(scenario.workloads) for scenario in scenarios), default=0)):
            pairs += [(t, t.workloads[turn]) for t in scenarios[first:] if t.workloads[turn:]]
        return [
            {"cycles": OPENING_CYCLES, **_scenario_fields(scenario), "workload": w}
            for scenario, w in pairs
        ]

    # --- random specs

    def _build_spec(self, fields: Fields, *, planned: bool = True) -> Spec:
        """Build a spec from the defaults, the generated `fields` and the user's fixed fields.

        If `planned` is False, a fixed nemesis is ignored. Raises `UsageError`.
        """
        fixed = self._fixed if planned else {**self._fixed, "nemesis": NONE}
        paced = self._time_scale.options if self._time_scale else {}
        options = [
            self._hunting.options,
            paced,
            fields.get("options", {}),
            fixed.get("options", {}),
        ]
        merged = {**self._defaults, **fields, "seed": self._seed, **fixed}
        merged["options"] = {name: text for each in options for name, text in each.items()}
        cycles, nemesis = merged.pop("cycles", 1), merged["nemesis"]
        if fixed.keys() & {"nemesis", "plan"} and "beyond_tolerance" not in fixed:
            # Exceeding the fault tolerance is allowed only for a scenario's own faults, not for the
            # user's.
            merged.pop("beyond_tolerance", None)
        if merged.get("storm") and "rest_s" not in fixed:
            merged.pop("rest_s", None)
        if self._time_scale is None:
            merged = _default_timing(nemesis) | merged
        else:
            faults = [self._faults.get(name) for name in nemesis.split(",")]
            # With --storm the faults overlap, so their number does not affect the run's length.
            if merged.get("storm"):
                faults, cycles = faults[:1], STORM_CYCLES
            interval_s = merged.setdefault("interval_s", self._time_scale.interval_s)
            merged.setdefault(
                "time_limit_s", _time_limit_for_cycles(nemesis, faults, interval_s, cycles)
            )
        if merged["workload"] == "register" and self._can_preload_keys:
            merged.setdefault("keys", PRELOADED_KEY_COUNT)
        return Spec(**merged)

    def _next_fields(self, corpus: Corpus | None) -> Fields:
        if self._opening:
            return self._opening.pop(0)
        if corpus is None or not self._occurs_with_percent(GUIDED_PERCENT):
            return self._random_fields()
        earlier = corpus.suggest(self._number, self._rng)
        return self._random_fields() if earlier is None else self._mutate_fields(earlier)

    def _mutate_fields(self, fields: Fields) -> Fields:
        """Return the fields of an earlier run, with at most one change."""
        if not self._occurs_with_percent(MUTATED_PERCENT):
            return fields
        if (
            fields["nemesis"] in (ALL, NONE)
            or fields["beyond_tolerance"]
            or self._occurs_with_percent(50)
        ):
            self._change_setting(
                fields, self._rng.choice([*self._settings, *self._hunting.domains])
            )
        else:
            fields["nemesis"] = ",".join(self._add_fault(fields["nemesis"].split(","), fields))
        return fields

    def _random_fields(self) -> Fields:
        fields: Fields = {"workload": self._choose_favouring_rare("workload", self._workloads)}
        if self._scenarios and self._occurs_with_percent(SCENARIO_PERCENT):
            scenario = self._choose_favouring_rare("trial", self._scenarios)
            self._choice_counts[f"trial={scenario}"] += 1
            fields |= _scenario_fields(scenario)
            if scenario.workloads and (
                scenario.bounds or self._occurs_with_percent(SUITED_PERCENT)
            ):
                fields["workload"] = self._rng.choice(scenario.workloads)
            if scenario.bounds:
                return fields
        elif self._occurs_with_percent(NEMESIS_ALL_PERCENT):
            fields["nemesis"] = ALL
        else:
            chosen: list[str] = []
            fields["storm"] = storm = self._time_scale is not None and self._occurs_with_percent(
                STORM_PERCENT
            )
            more = MAX_STORM_FAULTS - MAX_FAULTS if storm else 0
            for _ in range(self._rng.randint(1, MAX_FAULTS) + more):
                chosen = self._add_fault(chosen, fields)
            fields["nemesis"] = ",".join(chosen)
        if fields["nemesis"] != ALL and self._occurs_with_percent(WIDENED_PERCENT):
            named = fields["nemesis"].split(",")
            fields["nemesis"] = ",".join(self._add_fault(named, fields, widens=True))
        for name in (*self._settings, *self._hunting.domains):
            if self._occurs_with_percent(SETTING_PERCENT):
                self._change_setting(fields, name)
        fields["cycles"] = self._rng.choice(CYCLE_COUNTS)
        in_cycles = fields["nemesis"] != ALL and not fields.get("storm")
        if self._time_scale and in_cycles and self._occurs_with_percent(BUSY_PERCENT):
            fields |= {"rate": BUSY_RATE, "cycles": min(CYCLE_COUNTS)}
            fields.pop("time_limit_s", None)
        return fields

    def _add_fault(self, chosen: list[str], fields: Fields, *, widens: bool = False) -> list[str]:
        """Return `chosen` plus a compatible fault, if there is one.

        The settings that the new fault needs are added to `fields`. With `widens`, the new fault
        must be one that lengthens the windows in which other faults do harm.
        """
        others = [self._faults[name] for name in chosen if name in self._faults]
        fitting = [
            name
            for name in self._available_faults
            if name not in chosen
            and not any(_faults_conflict(self._faults[name], o) for o in others)
            if not widens or self._faults[name].traits.widens
        ]
        if not fitting:
            return chosen
        name = self._choose_favouring_rare("fault", fitting)
        if {} not in self._available_faults[name]:
            change = self._rng.choice(self._available_faults[name])
            options = {**fields.get("options", {}), **change.get("options", {})}
            fields |= {**change, "options": options}
        return [name, *chosen] if widens else [*chosen, name]

    def _change_setting(self, fields: Fields, name: str) -> None:
        """Give a spec field or a target option one of its alternative values."""
        if name in self._settings:
            fields[name] = self._choose_favouring_rare(name, self._settings[name])
        else:
            value = self._choose_favouring_rare(name, self._hunting.domains[name])
            fields["options"] = {**fields.get("options", {}), name: value}

    # --- weighted choices

    def _occurs_with_percent(self, percent: int) -> bool:
        return self._rng.randrange(100) < percent

    def _choose_favouring_rare(self, kind: str, values: Sequence[Any]) -> Any:
        """Choose a value at random, preferring those that were rarely chosen."""
        shares = [
            (CHOICE_WEIGHTS.get(name, 1), name) for name in (f"{kind}={value}" for value in values)
        ]
        weights = [share / (1 + self._choice_counts[name] / share) for share, name in shares]
        return self._rng.choices(values, weights)[0]

    def _choices_in_spec(self, spec: Spec) -> list[str]:
        """Return the workload, faults and unusual settings of a spec, as `name=value` strings."""
        faults = [f"fault={name}" for name in spec.nemesis.split(",")]
        values = {name: getattr(spec, name) for name in self._settings} | spec.options
        domains = {**self._settings, **self._hunting.domains}
        unusual = [f"{name}={v}" for name, v in values.items() if v in domains.get(name, ())]
        return [f"workload={spec.workload}", *faults, *unusual]


def can_simulate(spec: Spec) -> bool:
    """Return whether a hunt can run in the simulator.

    Targets do not declare this, so the function tries it: a target that needs real processes
    rejects the simulated environment when it is constructed.
    """
    # The user's programs need real servers.
    if spec.is_recorded or spec.fault_commands or spec.client_program:
        return False
    if not hasattr(load("harness.targets", spec.target), "hunting"):
        return False
    probe = Spec(
        target=spec.target, environment=SIMULATED, nodes=spec.nodes, binary=spec.binary,
        program=spec.program, options=spec.options,
    )  # fmt: skip
    try:
        assemble(probe, DRY_RUN_FOLDER)
    except UsageError:
        return False
    return True


def _time_scale_for(hunting: Hunting, fixed: Mapping[str, Any]) -> TimeScale | None:
    """Return the target's settings for short simulated runs, or None if they do not apply.

    The user's options may rule them out.
    """
    pace = hunting.pace
    if (
        pace is None
        or fixed["environment"] != SIMULATED
        or any(map(fixed.get, FIELDS_REQUIRING_FULL_RUNS))
    ):
        return None
    return pace if pace.options.keys().isdisjoint(fixed.get("options", ())) else None


def _default_timing(nemesis: str) -> dict[str, float]:
    """Return the time limit and the fault interval of a run of normal length."""
    if nemesis in (ALL, NONE):
        return {"time_limit_s": DEFAULT_TIME_LIMIT_S}
    steps = nemesis.count(",") + 2  # each fault begins in its own step; a last step heals them all
    return {"time_limit_s": DEFAULT_TIME_LIMIT_S, "interval_s": round(DEFAULT_CYCLE_S / steps, 2)}


def _time_limit_for_cycles(
    nemesis: str, faults: Sequence[Fault | None], interval_s: float, cycles: float
) -> float:
    """Return the duration of `cycles` fault cycles, in seconds.

    In `faults`, None stands for a fault that is not registered.
    """
    between = sum(
        1 / WIDENING_DIVISOR if fault and fault.traits.widens else 1 for fault in faults[:-1]
    )
    return round(
        interval_s * (NEMESIS_ALL_INTERVALS if nemesis == ALL else cycles * (2 + between)), 1
    )


def _faults_conflict(one: Fault, other: Fault) -> bool:
    """Return whether two faults must not be combined.

    Two partitions usually exceed what the target tolerates, so one would be skipped and the run
    would prove nothing.
    """
    return incompatible(one, other) or (one.traits.partitions and other.traits.partitions)


def _scenario_setup(scenario: HuntScenario) -> Fields:
    """Return the nodes and options of a scenario."""
    return {"nodes": scenario.nodes, "options": dict(scenario.options)}


def _scenario_fields(scenario: HuntScenario) -> Fields:
    """Return all fields that a scenario sets."""
    return {**_scenario_setup(scenario), "nemesis": scenario.nemesis, "storm": scenario.storm,
            **scenario.paced, **scenario.bounds}  # fmt: skip
