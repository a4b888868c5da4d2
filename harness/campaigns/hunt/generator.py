"""Generates the runs of a hunt: a workload, faults and a few unusual settings for each.

The generator does not know which combinations of the `SearchSpace` are possible: if the planner
rejects a spec, the generator tries another.

The opening runs pair every workload with the target's strongest scenarios (`HuntScenario`), and
each other scenario with the workloads that suit it. Random and guided runs are interleaved with
them, so that short hunts with different seeds try different things. Random runs prefer choices that
were rare so far, and most add a widening fault, which lengthens the windows in which other faults
do harm.

Short runs stay below the sizes and times at which a server takes another code path. So simulated
runs, from the first one, shrink a random subset of the target's `Hunting.thresholds`.

A guided run mutates a run from the corpus (see `guidance`). If the target has legal actions, it
takes them at the rarest marks of that run (`buggify`); some other runs take them at any mark. Only
Python models have marks, so the runs of real servers depend only on the seed.
"""

import json
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from itertools import zip_longest
from typing import Any

from msgspec.structs import replace

from harness.campaigns.hunt.guidance import Corpus
from harness.campaigns.hunt.parameters import vary_parameters
from harness.campaigns.hunt.space import (
    DRY_RUN_FOLDER,
    SIMULATED,
    Fields,
    SearchSpace,
    pins_thresholds,
    scenario_setup,
)
from harness.environments.protocol import runs_models
from harness.errors import UsageError
from harness.hunting import HuntScenario, Variant, interleaved
from harness.inputs.fault_parameters import parse_nemesis
from harness.inputs.unknown_names import UnknownName
from harness.nemesis.buggify import Buggify
from harness.nemesis.protocol import Fault
from harness.random_streams import stream
from harness.running.building.assembly import RunParts, assemble
from harness.running.building.named_checks import refuse_missing_faults, refuse_unchecked_model
from harness.running.building.plan import incompatible
from harness.running.resolution.rules import has_short_timeout
from harness.spec import ALL, NONE, Spec

# The possible numbers of fault cycles in a short run. Most bugs appear in the first suitable cycle;
# others need the state that earlier cycles leave.
CYCLE_COUNTS = (1.25, 1.25, 3.25)
OPENING_CYCLES = 2.1
RANDOM_RUN_PERIOD = 4  # while opening runs remain, one run in this many is random or guided
# If a kind of fault does not fit into a run, the run is lengthened by this factor, this many times.
LENGTHENING_FACTOR, MAX_LENGTHENINGS = 1.3, 5

# The chance that two operations hit a key within a few milliseconds grows with the square of the
# rate. Some runs therefore have a high rate, and a single cycle.
BUSY_RATE, BUSY_PERCENT = 1000.0, 15
# Per run. One more fault may be added to lengthen the windows in which the others do harm.
MAX_FAULTS, MAX_STORM_FAULTS = 2, 4

# The probabilities of the generator's choices for one run.
GUIDED_PERCENT = 67  # the run is based on an earlier run from the corpus
BUGGIFIED_PERCENT = 35  # a run that is not guided takes legal actions
MUTATED_PERCENT = 50  # a run from the corpus gets another setting or one more fault
SCENARIO_PERCENT = 60  # the run uses one of the target's scenarios
SUITED_PERCENT = 50  # a scenario is run with one of its preferred workloads
NEMESIS_ALL_PERCENT = 6  # the run uses `--nemesis all`
STORM_PERCENT = 40  # random faults are injected with --storm
WIDENED_PERCENT = 60  # the run gets a fault that lengthens the other faults' windows
SETTING_PERCENT = 7  # a setting gets an alternative value; decided per setting
# The share of the thresholds that are small differs from run to run (swarm testing), because one
# small threshold can hide the code behind another: tiny batches never fill a window.
SMALL_THRESHOLD_PERCENTS = (15, 50, 50, 85)

RAREST_MARKS = 3  # a guided run takes its legal actions at this many marks

MAX_ATTEMPTS = 300  # attempts to generate a spec that the planner accepts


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
        self._space = SearchSpace(target, fixed, unsupported)
        self._rng = stream(seed, "draws")
        self._thresholds_rng = stream(seed, "thresholds")
        self._actions_rng = stream(seed, "legal actions")
        self._seed = seed  # seed of the next spec
        self._opening = self._opening_runs()
        self._choice_counts: Counter[str] = Counter()  # how often each choice was made
        self._number = 0  # run number of the next spec
        is_guided = self._space.fixed["environment"] == SIMULATED and not self.simulates_binaries
        self._corpus = Corpus(self._space.workloads) if is_guided else None

    @property
    def simulates_binaries(self) -> bool:
        """Whether real servers run in the simulator."""
        return self._space.simulates_binaries

    @property
    def unsimulated(self) -> str:
        """The name of what the hunt cannot test because it is simulated, or an empty string."""
        code = self._space.hunting.unsimulated
        return code.name if code and self._space.fixed["environment"] == SIMULATED else ""

    def record(self, number: int, spec: Spec, reached: Sequence[str]) -> None:
        """Record the instrumented code paths that a run has reached. Runs are numbered from 0."""
        if self._corpus is not None:
            self._corpus.record(number, spec, reached)

    def choices(self) -> list[str]:
        """Return every workload, fault and alternative setting, as `name=value` strings."""
        return self._space.choices()

    def marks(self) -> frozenset[str]:
        """Return the target's coverage marks that the runs can report."""
        return self._space.marks()

    def choices_in(self, spec: Spec) -> list[str]:
        """Return the `choices` that a spec makes."""
        return self._space.choices_in(spec)

    def is_ready(self) -> bool:
        """Return whether all runs that the next spec depends on have finished."""
        return self._corpus is None or self._is_opening_turn or self._corpus.catch_up(self._number)

    @property
    def _is_opening_turn(self) -> bool:
        return bool(self._opening) and (self._number + 1) % RANDOM_RUN_PERIOD != 0

    def next(self) -> Spec:
        """Return the next spec. Raises `UsageError` if none fits the options that the user set."""
        error = UsageError("could not generate a valid test configuration from these options")
        rejections: Counter[str] = Counter()
        # An opening run does not wait for earlier runs, so its substitute cannot use them either.
        corpus = None if self._is_opening_turn else self._corpus
        for _ in range(MAX_ATTEMPTS):
            try:
                fields = self._next_fields(corpus)
                self._vary_options(fields)
                self._add_dimensions(fields)
                spec = self._space.build_spec(fields, self._seed)
                self._choice_counts.update(choices := self.choices_in(spec))
                if not self._space.unsupported.isdisjoint(choices):
                    continue
                spec, parts = self._with_time_for_all_faults(spec)
                if "workload" in self._space.fixed:
                    refuse_unchecked_model(parts)
                if self._space.fixed.keys() & {"nemesis", "plan"}:
                    refuse_missing_faults(parts)
                elif _has_futile_fault(parts):
                    continue
                if "timeout_s" not in self._space.fixed and has_short_timeout(spec, parts.concern):
                    continue
            except UnknownName:
                raise  # no other choice can correct a name
            except UsageError as e:
                # The most frequent error is due to the user's options, not to a random choice.
                rejections[str(e)] += 1
                error = e if rejections[str(e)] >= rejections[str(error)] else error
            else:
                # The time budgets of `harness selftest` rest on the default parameters.
                if not runs_models(parts.env):
                    rng = stream(spec.seed, "parameters")
                    spec = vary_parameters(spec, parts, self._space.hunting, rng)
                self._seed += 1
                self._number += 1
                return spec
        raise error

    def _with_time_for_all_faults(self, spec: Spec) -> tuple[Spec, RunParts]:
        """Lengthen a run whose plan lacks a requested fault, since it could not be conclusive.

        Raises `UsageError` if the spec is impossible.
        """
        may_lengthen = spec.nemesis != ALL and "time_limit_s" not in self._space.fixed
        for _ in range(MAX_LENGTHENINGS):
            parts = assemble(spec, DRY_RUN_FOLDER)
            if not (parts.plan.no_room and may_lengthen):
                break
            spec = replace(spec, time_limit_s=round(LENGTHENING_FACTOR * spec.time_limit_s, 1))
        return spec, parts

    def _opening_runs(self) -> list[Fields]:
        """Return the spec fields of a hunt's first runs, which are not random.

        They pair the target's predefined fault scenarios with workloads. Runs of one scenario are
        spread out, so that even a short hunt meets many kinds of fault.

        Scenarios with expected failures are left out.
        """
        scenarios = [scenario for scenario in self._space.scenarios if not scenario.broken]
        first = self._space.hunting.first
        strongest = [
            (scenario, workload)
            for scenario in scenarios[:first]
            for workload in self._space.workloads * scenario.repeats
            if workload in scenario.workloads or not scenario.exclusive
        ]
        rows = [[(s, w) for w in [*s.workloads] * s.repeats] for s in scenarios[first:]]
        others = [pair for turn in zip_longest(*rows) for pair in turn if pair]
        return [
            {"cycles": OPENING_CYCLES, **_scenario_fields(scenario), "workload": w}
            for scenario, w in interleaved(strongest, others)
            if w in self._space.workloads or "workload" in self._space.fixed
        ]

    # --- random specs

    def _next_fields(self, corpus: Corpus | None) -> Fields:
        if self._is_opening_turn:
            fields = self._with_small_thresholds(self._opening.pop(0))
        elif (
            corpus is not None
            and self._occurs_with_percent(GUIDED_PERCENT)
            and (earlier := corpus.suggest(self._number, self._rng))
        ):
            # The run keeps the thresholds that led to its marks.
            fields = self._mutate_fields(_without_legal_actions(earlier.fields))
            own_marks = [mark for mark in earlier.marks if mark in self.marks()]
            return self._with_legal_actions(fields, at=own_marks[:RAREST_MARKS])
        else:
            fields = self._with_small_thresholds(self._random_fields())
        if self._actions_rng.randrange(100) < BUGGIFIED_PERCENT:
            return self._with_legal_actions(fields)
        return fields

    def _with_legal_actions(self, fields: Fields, at: Sequence[str] = ()) -> Fields:
        """Return the fields with the fault `buggify`, which acts at the marks `at` or at any mark.

        The fault is omitted if the run states a bound, which an action's outage would exceed.
        """
        is_available = Buggify.name in self._space.available_faults
        has_bound = pins_thresholds(fields) or pins_thresholds(self._space.fixed)
        if not is_available or has_bound or fields["nemesis"] == ALL:
            return fields
        others = [] if fields["nemesis"] == NONE else [fields["nemesis"]]
        parameters = dict(fields.get("fault_parameters", {}))
        if at:
            parameters[Buggify.name] = {"at": json.dumps(at)}
        nemesis = ",".join([*others, Buggify.name])
        return fields | {"nemesis": nemesis, "fault_parameters": parameters}

    def _with_small_thresholds(self, fields: Fields) -> Fields:
        """Return the fields with small values for a random subset of the target's thresholds."""
        if pins_thresholds(fields):
            return fields
        rng = self._thresholds_rng
        percent = rng.choice(SMALL_THRESHOLD_PERCENTS)
        small = {
            name: rng.choice(values)
            for name, values in self._space.thresholds.items()
            if rng.randrange(100) < percent
        }
        return fields | {"options": small | fields.get("options", {})}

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
                fields, self._rng.choice([*self._space.settings, *self._space.hunting.domains])
            )
        else:
            fields["nemesis"] = ",".join(self._add_fault(fields["nemesis"].split(","), fields))
        return fields

    def _random_fields(self) -> Fields:
        fields: Fields = {
            "workload": self._choose_favouring_rare("workload", self._space.workloads)
        }
        if self._space.scenarios and self._occurs_with_percent(SCENARIO_PERCENT):
            scenario = self._choose_favouring_rare("trial", self._space.scenarios)
            self._choice_counts[f"trial={scenario}"] += 1
            fields |= _scenario_fields(scenario)
            if scenario.workloads and (
                scenario.bounds or scenario.exclusive or self._occurs_with_percent(SUITED_PERCENT)
            ):
                fields["workload"] = self._rng.choice(scenario.workloads)
            if scenario.bounds or scenario.repeats > 1:
                return fields
        elif self._occurs_with_percent(NEMESIS_ALL_PERCENT):
            fields["nemesis"] = ALL
        else:
            chosen: list[str] = []
            may_storm = self._space.time_scale is not None or self.simulates_binaries
            fields["storm"] = storm = may_storm and self._occurs_with_percent(STORM_PERCENT)
            more = MAX_STORM_FAULTS - MAX_FAULTS if storm else 0
            for _ in range(self._rng.randint(1, MAX_FAULTS) + more):
                chosen = self._add_fault(chosen, fields)
            fields["nemesis"] = ",".join(chosen)
        if fields["nemesis"] not in (ALL, NONE) and self._occurs_with_percent(WIDENED_PERCENT):
            named = fields["nemesis"].split(",")
            fields["nemesis"] = ",".join(self._add_fault(named, fields, widens=True))
        self._add_variants(fields)
        for name in (*self._space.settings, *self._space.hunting.domains):
            if self._occurs_with_percent(SETTING_PERCENT):
                self._change_setting(fields, name)
        fields["cycles"] = self._rng.choice(CYCLE_COUNTS)
        in_cycles = fields["nemesis"] != ALL and not fields.get("storm")
        if self._space.time_scale and in_cycles and self._occurs_with_percent(BUSY_PERCENT):
            fields |= {"rate": BUSY_RATE, "cycles": min(CYCLE_COUNTS)}
            fields.pop("time_limit_s", None)
        return fields

    def _add_fault(self, chosen: list[str], fields: Fields, *, widens: bool = False) -> list[str]:
        """Return `chosen` plus a compatible fault, if there is one.

        The settings that the new fault needs are added to `fields`. With `widens`, the new fault
        must be one that lengthens the windows in which other faults do harm.
        """
        others = [self._space.faults[name] for name in chosen if name in self._space.faults]
        fitting = [
            name
            for name in self._space.available_faults
            if name not in chosen
            and not self._space.faults[name].traits.in_background
            and all(self._are_partners(name, other) for other in chosen)
            and not any(_faults_conflict(self._space.faults[name], o) for o in others)
            if not widens or self._space.faults[name].traits.widens
        ]
        if not fitting:
            return chosen
        name = self._choose_favouring_rare("fault", fitting)
        if {} not in self._space.available_faults[name]:
            change = self._rng.choice(self._space.available_faults[name])
            options = {**fields.get("options", {}), **change.get("options", {})}
            fields |= {**change, "options": options}
        return [name, *chosen] if widens else [*chosen, name]

    def _are_partners(self, one: str, other: str) -> bool:
        """Return whether the target's `Hunting.partners` allow two faults in one run."""
        partners = self._space.hunting.partners
        return other in partners.get(one, [other]) and one in partners.get(other, [one])

    def _add_variants(self, fields: Fields) -> None:
        """Add random groups of options, except those that would override an earlier choice."""
        for variant in self._space.hunting.variants:
            if self._occurs_with_percent(variant.percent) and _is_free(variant, fields):
                _apply(variant, fields)

    def _add_dimensions(self, fields: Fields) -> None:
        """Add one variant of each of the target's `Hunting.dimensions`."""
        for variants in self._space.hunting.dimensions:
            (variant,) = self._rng.choices(variants, [each.percent for each in variants])
            if _is_free(variant, fields) and _is_free(variant, self._space.fixed):
                _apply(variant, fields)

    def _vary_options(self, fields: Fields) -> None:
        """Randomize the options of a target that asks for this in every run."""
        percent = self._space.hunting.option_percent
        for name in self._space.hunting.domains if percent else ():
            if name not in fields.get("options", {}) and self._occurs_with_percent(percent):
                self._change_setting(fields, name)

    def _change_setting(self, fields: Fields, name: str) -> None:
        """Give a spec field or a target option one of its alternative values."""
        if name in self._space.settings:
            fields[name] = self._choose_favouring_rare(name, self._space.settings[name])
        else:
            value = self._choose_favouring_rare(name, self._space.hunting.domains[name])
            fields["options"] = {**fields.get("options", {}), name: value}

    # --- weighted choices

    def _occurs_with_percent(self, percent: int) -> bool:
        return self._rng.randrange(100) < percent

    def _choose_favouring_rare(self, kind: str, values: Sequence[Any]) -> Any:
        """Choose a value at random, preferring those that were rarely chosen."""
        shares = [
            (self._space.weights.get(name, 1), name)
            for name in (f"{kind}={value}" for value in values)
        ]
        weights = [share / (1 + self._choice_counts[name] / share) for share, name in shares]
        return self._rng.choices(values, weights)[0]


def _without_legal_actions(fields: Fields) -> Fields:
    """Return the fields of an earlier run without the fault `buggify`."""
    others = [name for name in fields["nemesis"].split(",") if name != Buggify.name]
    parameters = {
        name: given for name, given in fields["fault_parameters"].items() if name in others
    }
    return fields | {"nemesis": ",".join(others) or NONE, "fault_parameters": parameters}


def _is_free(variant: Variant, fields: Fields) -> bool:
    """Return whether the fields set none of a variant's options and settings."""
    values = fields | fields.get("options", {})
    return all(values.get(name) is None for name in (*variant.options, *variant.settings))


def _apply(variant: Variant, fields: Fields) -> None:
    fields |= {**variant.settings, "options": {**fields.get("options", {}), **variant.options}}


def _has_futile_fault(parts: RunParts) -> bool:
    """Return whether a planned fault will have no effect, which would make the run unknown."""
    traits = [fault.traits for fault in parts.faults]
    if any(t.needs_trigger for t in traits) and not any(t.provokes_recovery for t in traits):
        return True
    shards = parts.target.topology().shards
    lacks_replicas = len(shards) > 1 and all(len(shard.nodes) == 1 for shard in shards)
    return lacks_replicas and any(t.needs_replica or t.moves_primary for t in traits)


def _faults_conflict(one: Fault, other: Fault) -> bool:
    """Return whether two faults must not be combined.

    Two partitions usually exceed what the target tolerates, so one would be skipped and the run
    would prove nothing.
    """
    return incompatible(one, other) or (one.traits.partitions and other.traits.partitions)


def _scenario_fields(scenario: HuntScenario) -> Fields:
    """Return all fields that a scenario sets."""
    nemesis, parameters = parse_nemesis(scenario.nemesis)
    faults = {"nemesis": nemesis, "fault_parameters": parameters, "storm": scenario.storm}
    return {
        **scenario_setup(scenario),
        **faults,
        **scenario.settings,
        **scenario.paced,
        **scenario.bounds,
    }
