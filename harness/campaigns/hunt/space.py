"""The search space of a hunt: the workloads, faults, scenarios and settings that it may combine.

The candidates are all workloads that the target supports, all registered faults, and all values
that the target declares (`Hunting`), except for the fields that the user fixed.
"""

import contextlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import asdict, replace

from harness.campaigns.hunt.marks import marks_in
from harness.db import TARGETS, features_of
from harness.environments.protocol import CanStart
from harness.errors import UsageError
from harness.hunting import Hunting, HuntScenario, TimeScale, hunt_config_of
from harness.inputs.fault_parameters import parse_nemesis
from harness.nemesis import catalogue
from harness.nemesis.definition import variant_of
from harness.nemesis.protocol import Fault
from harness.registry import absent_names, load, names
from harness.running.building.assembly import RunParts, assemble
from harness.running.building.limit_plan import WITHOUT_LIMITS
from harness.running.building.plan import WIDENING_DIVISOR
from harness.running.resolution.resolving import WORKLOADS, default_durations, protocols_of
from harness.simulation.lockstep.process import library_path
from harness.spec import ALL, APPLICATION, DEFAULT_WORKLOAD, NONE, Spec
from harness.violations.checks import CHECKS
from harness.workloads.consistency import can_check

SIMULATED = "simulated"

# A hunt finds more by trying many faults and workloads, so each run is kept cheap: a low rate, and
# few preloaded keys, which every snapshot would copy. Concurrency is high because a client that
# waits for a partitioned primary sends nothing else. The rate is constant: sending a quarter of the
# operations between faults cost `selftest` 30% more CPU time on 15 bugs, one of which it missed.
DEFAULTS: Mapping[str, Any] = {"rate": 150.0, "concurrency": 30}
PRELOADED_KEY_COUNT = 50  # keys preloaded for the `register` workload

# Many short runs find more than a few long ones, but real servers take seconds to start and to
# elect a primary. So runs are short only in a simulation of a target that declares a `TimeScale`.
DEFAULT_TIME_LIMIT_S = 12.0
DEFAULT_CYCLE_S = 3.2  # a fault-free period, then one fault or several overlapping faults
FIELDS_REQUIRING_FULL_RUNS = ("plan", "application", "require_ok", "require_faults", "interval_s")
STORM_CYCLES = 4.0  # a run with --storm lasts as long as this many cycles of one fault
NEMESIS_ALL_INTERVALS = 10  # the length of a short run with `--nemesis all`, in fault intervals
# A run that has tested too little continues for at most this long (--overtime). Simulated time is
# cheap, and faults that need a particular state may take many attempts.
SIMULATED_OVERTIME_S, REAL_OVERTIME_S = 20.0, 12.0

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
# Alternative waits between faults, for Python models and for real servers, which start slowly.
SIMULATED_FAULT_WAITS: Mapping[str, Sequence[Any]] = {
    "interval_s": (0.2, 1.2),
    "rest_s": (0.0, 0.1),
}
REAL_FAULT_WAITS: Mapping[str, Sequence[Any]] = {"interval_s": (0.4, 2.4)}
# The user may fix these spec fields without affecting the guarantees in `HuntScenario.bounds`.
BOUND_PRESERVING_FIELDS = frozenset({"target", "environment", "bug"})
# These spec fields make a claim about the server as the user configured it. Small thresholds would
# break the claim, because they cause slow failovers and errors such as BUSY.
FIELDS_PINNING_THRESHOLDS = (
    *(limit.field for each in CHECKS.values() if each.basis == "deadline" for limit in each.limits),
    "application",
    "driver",
)
# The results folder for `assemble` calls that only validate a spec and write nothing.
DRY_RUN_FOLDER = Path("/nonexistent")
# values for the fields of a `Spec`, plus `cycles`, the number of fault cycles
Fields = dict[str, Any]


class SearchSpace:
    """The choices for a hunt of one target; builds a spec from a combination of them.

    Attributes:
        fixed: The spec fields that all runs share. Its `options` entry fixes only the target
            options that it names.
        unsupported: The choices to avoid, as `workload=NAME` or `fault=NAME`.
        faults: All registered faults, by name.
        settings: The alternative values of spec fields.
        weights: The relative frequency of each choice, where it is not 1.
        thresholds: The small values of target options. Real servers get none, because a short time
            limit would expire whenever the machine is busy.
        time_scale: The target's settings for short simulated runs, if they apply.
        simulates_binaries: Whether real servers run in the simulator.
    """

    def __init__(self, target: str, fixed: Mapping[str, Any], unsupported: Collection[str]) -> None:
        """Raises `UsageError` if the target cannot run with the fixed fields."""
        self.fixed = {"target": target, "environment": SIMULATED, **fixed}
        self.simulates_binaries = (
            self.fixed["environment"] == SIMULATED
            and features_of(load(TARGETS, target)).runs_binary
        )
        self.hunting = self._hunting_for("")
        # A hunt chooses among all faults anyway. Passing `all` to every run would replace the
        # scenarios, which find more bugs.
        if fixed.get("nemesis") == ALL and not fixed.get("plan"):
            del self.fixed["nemesis"]
        if (database := fixed.get("database")) and database.embedded_processes:
            self.fixed.setdefault("nodes", 1)  # further nodes would be unrelated databases
        self.unsupported = set(unsupported)
        if fixed.get("config") and "nemesis" not in fixed:
            self.unsupported.add("fault=config-set")  # it would override the user's file
        found = self._find_workloads()
        self.workloads = [w for w in found if f"workload={w}" not in unsupported] or found
        # Preloading keys needs a plug-in that maps the workload to the database's commands; a plain
        # `Client` has only abstract operations.
        self._can_preload_keys = bool(protocols_of(target, ["register"]).get("register"))
        self.faults = {fault.name: fault for fault in catalogue.all_faults()}
        self.time_scale = _time_scale_for(self.hunting, self.fixed)
        runs_models = self.fixed["environment"] == SIMULATED and not self.simulates_binaries
        waits = SIMULATED_FAULT_WAITS if runs_models else REAL_FAULT_WAITS
        settings = {**ALTERNATIVE_SETTINGS, **waits, **self.hunting.settings}
        self.settings = {name: values for name, values in settings.items() if values}
        self._defaults = dict(DEFAULTS)
        if fixed.get("client_program"):  # each client is a process, so keep the usual number
            del self._defaults["concurrency"], self.settings["concurrency"]
        self._adapt_to_servers()
        weights = self.hunting.weights.items()
        self.weights = {**CHOICE_WEIGHTS, **{f"workload={name}": n for name, n in weights}}
        self.thresholds = self._usable_thresholds()
        self.available_faults = self._find_faults()
        self.scenarios = self._usable_scenarios()

    def _hunting_for(self, server: str) -> Hunting:
        fixed = self.fixed
        found = hunt_config_of(fixed["target"], fixed.get("program"), server, fixed.get("database"))
        return _without_absent_workloads(
            (found.simulated or found) if self.simulates_binaries else found
        )

    def choices(self) -> list[str]:
        """Return every workload, fault and alternative setting, as `name=value` strings."""
        named = [f"workload={name}" for name in self.workloads]
        named += [f"fault={name}" for name in self.available_faults]
        varied = (f"{n}={v}" for n, v in self._alternatives() if n not in self._left_to_file())
        return [*named, *dict.fromkeys(varied)]

    def marks(self) -> frozenset[str]:
        """Return the target's coverage marks. Only a simulation of a Python model observes them."""
        kind = load(TARGETS, self.fixed["target"])
        if self.fixed["environment"] != SIMULATED or self.simulates_binaries:
            return frozenset()
        return frozenset().union(*map(marks_in, self.hunting.marked_code or [kind.__module__]))

    def choices_in(self, spec: Spec) -> list[str]:
        """Return the `choices` that a spec makes."""
        faults = [f"fault={name}" for name in spec.nemesis.split(",")]
        values = asdict(spec) | spec.options
        unusual = (f"{name}={v}" for name, v in self._alternatives() if values.get(name) == v)
        return [f"workload={spec.workload}", *faults, *dict.fromkeys(unusual)]

    def _alternatives(self) -> Iterator[tuple[str, Any]]:
        for name, values in {**self.settings, **self.hunting.domains, **self.thresholds}.items():
            yield from ((name, value) for value in values)
        for variant in self.hunting.variants:
            yield from {**variant.settings, **variant.options}.items()

    def build_spec(self, fields: Fields, seed: int = 0, *, planned: bool = True) -> Spec:
        """Build a spec from the defaults, the generated `fields` and the user's fixed fields.

        If `planned` is False, a fixed nemesis is ignored. Raises `UsageError`.
        """
        fixed = self.fixed if planned else {**self.fixed, "nemesis": NONE}
        fields = self._without_conflicts(fields, fields | fixed)
        if "nemesis" in fixed:
            fields.pop("fault_parameters", None)
        paced = self.time_scale.options if self.time_scale else {}
        options = [
            {n: text for n, text in self.hunting.options.items() if n not in self._left_to_file()},
            paced,
            fields.get("options", {}),
            fixed.get("options", {}),
        ]
        merged = {**self._defaults, **fields, "seed": seed, **fixed}
        merged["options"] = {name: text for each in options for name, text in each.items()}
        if "workload_options" in fields:
            merged["workload_options"] = fields["workload_options"] | merged["workload_options"]
        cycles, nemesis = merged.pop("cycles", 1), self._faults_in_cycles(merged["nemesis"])
        if fixed.keys() & {"nemesis", "plan"} and "beyond_tolerance" not in fixed:
            # Exceeding the fault tolerance is allowed only for a scenario's own faults, not for the
            # user's.
            merged.pop("beyond_tolerance", None)
        if merged.get("storm") and "rest_s" not in fixed:
            merged.pop("rest_s", None)
        if self.time_scale is None:
            merged = _default_timing(nemesis) | merged
            # Only the user's own --interval keeps faults from outlasting configured timeouts.
            asked = merged | {"interval_s": fixed.get("interval_s")} | WITHOUT_LIMITS
            merged |= default_durations(asked, may_lengthen="time_limit_s" not in fixed)
        else:
            faults = [self.faults.get(name) for name in nemesis.split(",")]
            # With --storm the faults overlap, so their number does not affect the run's length.
            if merged.get("storm"):
                faults, cycles = faults[:1], STORM_CYCLES
            interval_s = merged.setdefault("interval_s", self.time_scale.interval_s)
            merged.setdefault(
                "time_limit_s", _time_limit_for_cycles(nemesis, faults, interval_s, cycles)
            )
        if merged["workload"] == "register" and self._can_preload_keys:
            merged.setdefault("keys", PRELOADED_KEY_COUNT)
        # The default size of a fault, such as thousands of slots, may take long to simulate.
        if "plan" not in fixed and ("nemesis" not in fixed or self.simulates_binaries):
            usual = {name: dict(values) for name, values in self.hunting.fault_parameters.items()}
            merged["fault_parameters"] = usual | merged.get("fault_parameters", {})
        spec = Spec(**merged)
        if fixed.keys() & {"time_limit_s", "overtime_s", "plan"} or not spec.supports_overtime:
            return spec
        is_simulated = spec.environment == SIMULATED
        return replace(spec, overtime_s=SIMULATED_OVERTIME_S if is_simulated else REAL_OVERTIME_S)

    def _faults_in_cycles(self, nemesis: str) -> str:
        """Return the names of the faults that determine a run's length, as for --nemesis."""
        names = parse_nemesis(nemesis)[0].split(",")
        background = {name for name, fault in self.faults.items() if fault.traits.in_background}
        return ",".join([name for name in names if name not in background] or names)

    def _left_to_file(self) -> Collection[str]:
        """Return the target options that a hunt never sets, because --config decides them."""
        return self.hunting.pinned_by.get("config", ()) if self.fixed.get("config") else ()

    def _without_conflicts(self, fields: Fields, run: Fields) -> Fields:
        """Return generated fields, except those that conflict with the rest of the run."""
        workload, faults = run["workload"], set(run["nemesis"].split(","))
        barred = {name for name, some in self.hunting.only_with.items() if workload not in some}
        barred |= {name for name, some in self.hunting.never_with.items() if faults & {ALL, *some}}
        for field, pinned in self.hunting.pinned_by.items():
            if self.fixed.get(field) not in (None, NONE):
                barred.update(pinned)
        if pins_thresholds(self.fixed):
            barred.update(self.hunting.thresholds)
        options = {name: v for name, v in fields.get("options", {}).items() if name not in barred}
        return {name: v for name, v in fields.items() if name not in barred} | {"options": options}

    def _find_workloads(self) -> list[str]:
        """Return the workloads that the target has clients for, its preferred workloads first.

        Raises `UsageError` if there are none.
        """
        if "workload" in self.fixed:
            return [self.fixed["workload"]]
        target = self.fixed["target"]
        registered = [name for name in choosable_workloads() if name not in self.hunting.lacks]
        description, program = self.fixed.get("database"), self.fixed.get("client_program")
        if description is not None and description.workloads:
            return list(description.workloads)
        if program is not None:  # a program does not report which workloads it implements
            return [DEFAULT_WORKLOAD]
        supported = list(protocols_of(target, [*self.hunting.workloads, *registered]))
        if model := self.fixed.get("consistency") or (description and description.consistency):
            # The first workload serves to discover the faults, so it must accept the model.
            supported.sort(key=lambda name: not can_check(load(WORKLOADS, name), model))
        if not supported:
            raise UsageError(
                f"target {target} has no client for any registered workload: pass --workload, or "
                "add one to the `clients` of the target's class"
            )
        return supported

    def _adapt_to_servers(self) -> None:
        """Fit the options and faults to the servers' version, and to who starts the servers."""
        parts = self._assemble_dropping_options()
        if not isinstance(parts.env, CanStart):
            # The servers may have other users, so only the user may choose such a fault.
            faults = self.faults.values() if "nemesis" not in self.fixed else ()
            self.unsupported |= {
                f"fault={f.name}"
                for f in faults
                if f.traits.administrative or f.traits.moves_primary
            }
        elif "=" not in (parts.spec.binary or ""):  # otherwise the nodes' versions differ
            self.hunting = self._hunting_for(parts.target.describe().version)
            self._assemble_dropping_options()
        if parts.spec.is_recorded:  # a variant may require the user's program to log in
            self.hunting = replace(self.hunting, variants=())

    def _assemble_dropping_options(self) -> RunParts:
        """Assemble a plain run, and drop the hunt's own options if the target rejects them."""
        with contextlib.suppress(UsageError):
            return self._assemble_without_faults({})
        # Give up short runs: the target options that they need may conflict with the user's.
        self.time_scale = None
        with contextlib.suppress(UsageError):
            return self._assemble_without_faults({})
        # Servers that are already running accept no options.
        self.hunting = replace(self.hunting, options={}, domains={}, variants=())
        return self._assemble_without_faults({})

    def _assemble_without_faults(self, change: Fields) -> RunParts:
        """Assemble a run of the first workload that the target accepts. Raises `UsageError`."""
        errors = []
        for workload in self.workloads:
            fields = {"workload": workload, **change, "nemesis": NONE}
            try:
                return assemble(self.build_spec(fields, planned=False), DRY_RUN_FOLDER)
            except UsageError as e:
                errors.append(e)
        raise errors[0]

    def _accepts(self, change: Fields) -> bool:
        with contextlib.suppress(UsageError):
            self._assemble_without_faults(change)
            return True
        return False

    def _usable_thresholds(self) -> Mapping[str, Sequence[str]]:
        """Return the thresholds that the target accepts together with the user's options.

        Any other threshold would make the planner reject a random share of the opening runs.
        """
        if self.fixed["environment"] != SIMULATED or pins_thresholds(self.fixed):
            return {}
        given, declared = self.fixed.get("options", {}), self.hunting.thresholds
        sample = {name: values[0] for name, values in declared.items() if name not in given}
        accepts_all = self._accepts({"options": sample})
        return {
            name: declared[name]
            for name, value in sample.items()
            if accepts_all or self._accepts({"options": {name: value}})
        }

    def _find_faults(self) -> Mapping[str, Sequence[Fields]]:
        """Return the available faults, each with the changes of settings that make it available.

        An empty change means that the default settings suffice.
        """
        scenario_setups = [scenario_setup(scenario) for scenario in self.hunting.trials]
        domains = self.hunting.domains.items()
        single_changes = [{"nodes": nodes} for nodes in self.settings.get("nodes", ())]
        single_changes += [
            {"options": {name: value}} for name, values in domains for value in values
        ]
        found: dict[str, list[Fields]] = {}
        # Many scenarios have the same setup, and testing one setup takes about 15 ms.
        available: dict[str, list[str]] = {}
        for change in [{}, *scenario_setups, *single_changes]:
            if (key := repr(change)) not in available:
                available[key] = self._faults_available_with(change)
            for name in available[key]:
                found.setdefault(name, []).append(change)
        return found

    def _faults_available_with(self, change: Fields) -> list[str]:
        try:
            parts = self._assemble_without_faults(change)
        except UsageError:
            return []
        return [
            name
            for name, fault in self.faults.items()
            if f"fault={name}" not in self.unsupported
            and not variant_of(fault, parts.target).traits.destroys_files
            and fault.available(parts.target, parts.env) is None
        ]

    def _usable_scenarios(self) -> list[HuntScenario]:
        """Return the target's predefined fault scenarios that fit the options and run length."""
        may_bound = self.time_scale is not None and self.fixed.keys() <= BOUND_PRESERVING_FIELDS
        scenarios = [
            self._without_conflicting_timeouts(scenario)
            for scenario in self.hunting.trials
            if may_bound or not scenario.bounds
            if not scenario.exclusive or set(scenario.workloads) & set(self.workloads)
            if not self._overrides_write_concern_options(scenario)
        ]
        if self.simulates_binaries and "nemesis" in self.fixed:
            # The nodes and waits that other faults need would only cost CPU time.
            named = _fault_names(self.fixed["nemesis"])
            scenarios = [s for s in scenarios if _fault_names(s.nemesis) <= named]
        if self.fixed.get("application") or self.fixed.get("driver"):
            # A user's program may not be able to log in, and is hunted for its handling of faults.
            scenarios = [s for s in scenarios if "acl" not in s.options and s.nemesis != NONE]
        return (
            scenarios
            if self.time_scale
            else [replace(scenario, paced={}) for scenario in scenarios]
        )

    def _without_conflicting_timeouts(self, scenario: HuntScenario) -> HuntScenario:
        """Drop a scenario's timeouts, such as a short backoff, that the user's options forbid."""
        timeouts = self.hunting.pace.options if self.hunting.pace else {}
        others = {name: text for name, text in scenario.options.items() if name not in timeouts}
        may_conflict = self.fixed.get("options") and others != scenario.options
        if may_conflict and not self._accepts(scenario_setup(scenario)):
            return replace(scenario, options=others)
        return scenario

    def _overrides_write_concern_options(self, scenario: HuntScenario) -> bool:
        """Return whether the user's options may make a scenario's write concern unattainable."""
        given = self.fixed.get("options", {})
        return "write_concern" in scenario.settings and any(
            given.get(name, value) != value or name in self._left_to_file()
            for name, value in scenario.options.items()
        )


def can_simulate(spec: Spec) -> bool:
    """Return whether a hunt without --env runs in the simulator.

    Targets do not declare this, so the function tries it: a target that needs real processes
    rejects the simulated environment when it is constructed.
    """
    # The user's programs need real servers.
    if spec.is_recorded or spec.fault_commands or spec.client_program:
        return False
    target = load(TARGETS, spec.target)
    # Hunts of real servers find the most with `differential`, which needs real time.
    if target.hunting is None or features_of(target).runs_binary:
        return False
    probe = Spec(
        target=spec.target,
        environment=SIMULATED,
        nodes=spec.nodes,
        binary=spec.binary,
        program=spec.program,
        options=spec.options,
    )
    try:
        assemble(probe, DRY_RUN_FOLDER)
    except UsageError:
        return False
    return True


def could_simulate_binaries(spec: Spec) -> bool:
    """Return whether a hunt in real time could also run its servers in the simulator."""
    if spec.environment != "local" or spec.is_recorded or spec.client_program or spec.tls:
        return False
    try:
        library_path()
        simulated = hunt_config_of(spec.target, spec.program).simulated
    except UsageError:
        return False
    return simulated is not None and spec.workload not in simulated.lacks


def choosable_workloads() -> list[str]:
    """Return the registered workloads that need no program of the user."""
    return [name for name in names(WORKLOADS) if name != APPLICATION]


def _without_absent_workloads(hunting: Hunting) -> Hunting:
    """Remove the workloads of absent plug-ins from a target's scenarios."""
    absent = absent_names(WORKLOADS)
    trials = [
        replace(each, workloads=tuple(name for name in each.workloads if name not in absent))
        for each in hunting.trials
    ]
    return replace(hunting, trials=trials) if absent else hunting


def pins_thresholds(fields: Fields) -> bool:
    """Return whether a run with these spec fields needs the target's default thresholds."""
    return any(fields.get(name) is not None for name in FIELDS_PINNING_THRESHOLDS)


def _fault_names(nemesis: str) -> set[str]:
    return set(parse_nemesis(nemesis)[0].split(","))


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


def scenario_setup(scenario: HuntScenario) -> Fields:
    """Return the nodes and options of a scenario."""
    return {"nodes": scenario.nodes, "options": dict(scenario.options)}
