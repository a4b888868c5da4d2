"""Draws what a hunt runs next: a workload, faults, and some settings that are not the usual ones.

Nothing is left out by hand. The candidates are all registered workloads and faults, and all values
that the target declares (`Hunting`). What does not fit together is not known here: the planner of
runs refuses it, and something else is drawn.

First each workload meets the strongest faults that the target names, and then its other trials meet
the workloads that suit them. Later draws prefer what was drawn seldom, and mostly add a fault that
widens the windows in which others do harm.

In a simulation half of these vary an earlier run that has reached rare points, see
`guidance`. On real servers the seed alone decides: their code marks no points.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from harness.campaigns import lengths
from harness.campaigns.hunt.guidance import Guide
from harness.db import Trial, hunting_of
from harness.errors import UsageError
from harness.nemesis import catalogue
from harness.nemesis.partition import Partition
from harness.nemesis.protocol import Fault
from harness.nemesis.turn import PartitionTurn
from harness.nemesis.wipe_behind import WipeBehind
from harness.registry import names
from harness.running.assembly import assemble
from harness.running.plan import incompatible
from harness.spec import ALL, APPLICATION, NONE, Spec
from harness.streams import stream

# What counts is how many faults a hunt has, with how many workloads, and what clients do meanwhile.
# So runs have few operations, and few old keys, which each snapshot would copy. A client that waits
# for an answer of a primary that is cut off does nothing else, so there are many.
USUAL: Mapping[str, Any] = {"rate": 150.0, "concurrency": 30}
OLD_KEYS = 50  # of the workload `register`
# Cycles in a run of a target that has a pace. Most bugs show in the first one that suits them;
# others need what earlier ones have left.
CYCLES = (1.25, 1.25, 3.25)
STORM_CYCLES = 4.0  # a storm takes as long as so many cycles of one fault
FIRST_CYCLES = 2.1  # of the runs that a hunt begins with
# Two operations meet on a key within a window of milliseconds as often as the square of the
# rate. So some runs have that, and a single cycle.
BUSY_RATE, BUSY_PERCENT = 1000.0, 15
# How much oftener than others some workloads are drawn: one sees the shortest windows, and two have
# two hundred commands.
SHARES: Mapping[str, int] = {
    "workload=register": 3,
    "workload=commands": 2,
    "workload=dialogues": 5,
}
# Other values of the fields of a specification, for any target.
SETTINGS: Mapping[str, Sequence[Any]] = {
    "nodes": (2, 4, 5, 6),
    "concurrency": (5, 12, 60),
    "rate": (40.0, 400.0),
    "timeout_s": (0.3, 1.0, 3.0),
    "clients": ("stubborn", "following"),
    "value_size": (0, 300, 10_000),
    "keys": (0, 2000),
}
# Of the waits between faults: in a simulation, and where servers take seconds to start.
WAITS: Mapping[str, Sequence[Any]] = {"interval_s": (0.2, 1.2), "rest_s": (0.0, 0.1)}
REAL_WAITS: Mapping[str, Sequence[Any]] = {"interval_s": (0.4, 2.4)}
MOST_FAULTS = 2  # that are named together, and one that widens them
STORM_PERCENT, STORM_FAULTS = 40, 4  # how often those that are drawn have no cycles; how many
WIDENED_PERCENT = 60  # how often there is that one
ALL_PERCENT = 6  # how often the seed draws faults and world
TRIAL_PERCENT = 60  # how often the faults are those of one of the target's trials
SETTING_PERCENT = 7  # how often a setting is not the usual one
GUIDED_PERCENT = 50  # how often an earlier run is varied
DIFFERS_PERCENT = 50  # how often it then has another setting or one more fault
TRIES = 300  # to draw what the planner takes
SUITED_PERCENT = 50  # how often the workload of a trial is one that suits it
# Who gives other fields than these may change what a trial's bounds rest on.
HARMLESS = frozenset({"target", "environment", "bug"})
NOWHERE = Path("/nonexistent")  # the folder of runs that are only planned
_CUTS = (Partition, PartitionTurn, WipeBehind)

Fields = dict[str, Any]  # of a specification, and `cycles`


class Draws:
    """Draws specifications, each with a seed of its own. They depend on the seed of the draws, on
    what is given, and on what earlier runs have reached."""

    def __init__(self, target: str, seed: int, given: Mapping[str, Any] = {}) -> None:
        """`given`: fields that all specifications have; of `options`, those that it names. Raises
        `UsageError` if such a target can't be run there."""
        self._hunting = hunting_of(target, given.get("program"))
        self._given = {"target": target, "environment": "simulated", **given}
        self._rng = stream(seed, "draws")
        self._seed = seed  # of the next specification
        without = {APPLICATION, *self._hunting.lacks}
        known = [name for name in names("harness.workloads") if name not in without]
        every = list(dict.fromkeys([*self._hunting.workloads, *known]))
        self._workloads = [given["workload"]] if "workload" in given else every
        self._faults = {fault.name: fault for fault in catalogue.every()}
        self._pace = lengths.pace_for(self._hunting, self._given)
        waits = WAITS if self._given["environment"] == "simulated" else REAL_WAITS
        self._settings = {**SETTINGS, **waits, **self._hunting.settings}
        self._possible = self._places_with_accepted_options()
        self._trials = self._fitting_trials()
        self._strongest = self._greetings()
        self._drawn: Counter[str] = Counter()  # how often each choice was made
        self._number = 0  # of the next specification
        is_guided = self._given["environment"] == "simulated"
        self._guide = Guide(self._workloads) if is_guided else None

    def ended(self, number: int, spec: Spec, reached: Sequence[str]) -> None:
        """Note the points that a run has reached. `number`: of its draw, from 0."""
        if self._guide is not None:
            self._guide.ended(number, spec, reached)

    def is_ready(self) -> bool:
        """Return whether the runs have ended that the next one depends on."""
        return self._guide is None or bool(self._strongest) or self._guide.catch_up(self._number)

    def next(self) -> Spec:
        """Return what to run next. Raises `UsageError` if nothing fits what is given."""
        refused = UsageError("could not generate a valid test configuration from these options")
        guide = None if self._strongest else self._guide  # nobody has waited for it before
        for _ in range(TRIES):
            try:
                spec = self._spec(self._fields(guide))
                self._drawn.update(self._choices(spec))
                assemble(spec, NOWHERE)
            except UsageError as e:
                refused = e
            else:
                self._seed += 1
                self._number += 1
                return spec
        raise refused

    # --- what is possible

    def _places_with_accepted_options(self) -> Mapping[str, Sequence[Fields]]:
        """Return `_places`, after dropping the hunt's own options if the target refuses them."""
        with contextlib.suppress(UsageError):
            return self._places()
        self._pace = None  # its options may conflict with the user's
        with contextlib.suppress(UsageError):
            return self._places()
        self._hunting = replace(self._hunting, options={}, domains={})  # running servers take none
        return self._places()

    def _places(self) -> Mapping[str, Sequence[Fields]]:
        """Return the faults that are possible here, each with the changes of the usual settings
        that make it so. Raises `UsageError` if the target can't be run at all."""
        of_trials = [_setup(trial) for trial in self._hunting.trials]
        single = [{"nodes": nodes} for nodes in self._settings["nodes"]]
        single += [{"options": {name: value}} for name, value in _pairs(self._hunting.domains)]
        found: dict[str, list[Fields]] = {}
        for number, change in enumerate([{}, *of_trials, *single]):
            fields = {"workload": self._workloads[0], **change, "nemesis": NONE}
            try:
                parts = assemble(self._spec(fields, planned=False), NOWHERE)
            except UsageError:
                if number == 0:
                    raise
                continue
            for name, fault in self._faults.items():
                if fault.available(parts.target, parts.env) is None:
                    found.setdefault(name, []).append(change)
        return found

    def _fitting_trials(self) -> list[Trial]:
        """Return the trials as they go with what is given, and with the length of the runs."""
        may_bound = self._pace is not None and self._given.keys() <= HARMLESS
        trials = [trial for trial in self._hunting.trials if may_bound or not trial.bounds]
        return trials if self._pace else [replace(trial, paced={}) for trial in trials]

    def _greetings(self) -> list[Fields]:
        """Return each workload with the first of the target's trials that prove something, and
        then each other one with the workloads that suit it."""
        trials, first = [trial for trial in self._trials if not trial.broken], self._hunting.first
        pairs = [(trial, workload) for trial in trials[:first] for workload in self._workloads]
        for turn in range(max((len(trial.workloads) for trial in trials), default=0)):
            pairs += [(t, t.workloads[turn]) for t in trials[first:] if t.workloads[turn:]]
        return [{"cycles": FIRST_CYCLES, **_tried(trial), "workload": w} for trial, w in pairs]

    # --- what is drawn

    def _spec(self, fields: Fields, *, planned: bool = True) -> Spec:
        """Return the specification of some fields. Raises `UsageError`. `planned`: with the faults
        that are given, if any are."""
        given = self._given if planned else {**self._given, "nemesis": NONE}
        paced = self._pace.options if self._pace else {}
        options = [
            self._hunting.options,
            paced,
            fields.get("options", {}),
            given.get("options", {}),
        ]
        whole = {**USUAL, **fields, "seed": self._seed, **given}
        whole["options"] = {name: text for each in options for name, text in each.items()}
        cycles, nemesis = whole.pop("cycles", 1), whole["nemesis"]
        if given.keys() & {"nemesis", "plan"} and "beyond_tolerance" not in given:
            whole.pop("beyond_tolerance", None)  # a trial allows that only to its own faults
        if whole.get("storm") and "rest_s" not in given:
            whole.pop("rest_s", None)
        if self._pace is None:
            whole = lengths.usual(nemesis) | whole
        else:
            faults = [self._faults.get(name) for name in nemesis.split(",")]
            if whole.get("storm"):  # no fault waits for the others
                faults, cycles = faults[:1], STORM_CYCLES
            interval_s = whole.setdefault("interval_s", self._pace.interval_s)
            whole.setdefault("time_limit_s", lengths.short_s(nemesis, faults, interval_s, cycles))
        if whole["workload"] == "register":
            whole.setdefault("keys", OLD_KEYS)
        return Spec(**whole)

    def _fields(self, guide: Guide | None) -> Fields:
        if self._strongest:
            return self._strongest.pop(0)
        if guide is None or not self._happens(GUIDED_PERCENT):
            return self._fresh()
        earlier = guide.suggestion(self._number, self._rng)
        return self._fresh() if earlier is None else self._varied(earlier)

    def _varied(self, fields: Fields) -> Fields:
        """Return the fields of an earlier run, maybe with one change."""
        if not self._happens(DIFFERS_PERCENT):
            return fields
        if fields["nemesis"] in (ALL, NONE) or fields["beyond_tolerance"] or self._happens(50):
            self._set(fields, self._rng.choice([*self._settings, *self._hunting.domains]))
        else:
            fields["nemesis"] = ",".join(self._with_one_more(fields["nemesis"].split(","), fields))
        return fields

    def _fresh(self) -> Fields:
        fields: Fields = {"workload": self._pick("workload", self._workloads)}
        if self._trials and self._happens(TRIAL_PERCENT):
            trial = self._pick("trial", self._trials)
            self._drawn[f"trial={trial}"] += 1
            fields |= _tried(trial)
            if trial.workloads and (trial.bounds or self._happens(SUITED_PERCENT)):
                fields["workload"] = self._rng.choice(trial.workloads)
            if trial.bounds:
                return fields
        elif self._happens(ALL_PERCENT):
            fields["nemesis"] = ALL
        else:
            chosen: list[str] = []
            fields["storm"] = storm = self._pace is not None and self._happens(STORM_PERCENT)
            more = STORM_FAULTS - MOST_FAULTS if storm else 0
            for _ in range(self._rng.randint(1, MOST_FAULTS) + more):
                chosen = self._with_one_more(chosen, fields)
            fields["nemesis"] = ",".join(chosen)
        if fields["nemesis"] != ALL and self._happens(WIDENED_PERCENT):
            named = fields["nemesis"].split(",")
            fields["nemesis"] = ",".join(self._with_one_more(named, fields, widens=True))
        for name in (*self._settings, *self._hunting.domains):
            if self._happens(SETTING_PERCENT):
                self._set(fields, name)
        fields["cycles"] = self._rng.choice(CYCLES)
        in_cycles = fields["nemesis"] != ALL and not fields.get("storm")
        if self._pace and in_cycles and self._happens(BUSY_PERCENT):
            fields |= {"rate": BUSY_RATE, "cycles": min(CYCLES)}
            fields.pop("time_limit_s", None)
        return fields

    def _with_one_more(
        self, chosen: list[str], fields: Fields, *, widens: bool = False
    ) -> list[str]:
        """Return the faults with one that may share a cycle with them, if there is one, and set
        what it needs. `widens`: one that does."""
        others = [self._faults[name] for name in chosen if name in self._faults]
        fitting = [
            name
            for name in self._possible
            if name not in chosen and not any(_clash(self._faults[name], o) for o in others)
            if not widens or self._faults[name].traits.widens
        ]
        if not fitting:
            return chosen
        name = self._pick("fault", fitting)
        if {} not in self._possible[name]:
            change = self._rng.choice(self._possible[name])
            options = {**fields.get("options", {}), **change.get("options", {})}
            fields |= {**change, "options": options}
        return [name, *chosen] if widens else [*chosen, name]

    def _set(self, fields: Fields, name: str) -> None:
        """Give a setting another value."""
        if name in self._settings:
            fields[name] = self._pick(name, self._settings[name])
        else:
            value = self._pick(name, self._hunting.domains[name])
            fields["options"] = {**fields.get("options", {}), name: value}

    # --- what is preferred

    def _happens(self, percent: int) -> bool:
        return self._rng.randrange(100) < percent

    def _pick(self, kind: str, values: Sequence[Any]) -> Any:
        """Draw one of some values, rather one that was seldom drawn."""
        shares = [(SHARES.get(name, 1), name) for name in (f"{kind}={value}" for value in values)]
        weights = [share / (1 + self._drawn[name] / share) for share, name in shares]
        return self._rng.choices(values, weights)[0]

    def _choices(self, spec: Spec) -> list[str]:
        """Return the choices that a specification was made by, as `_pick` names them."""
        faults = [f"fault={name}" for name in spec.nemesis.split(",")]
        values = {name: getattr(spec, name) for name in self._settings} | spec.options
        domains = {**self._settings, **self._hunting.domains}
        unusual = [f"{name}={v}" for name, v in values.items() if v in domains.get(name, ())]
        return [f"workload={spec.workload}", *faults, *unusual]


def _clash(one: Fault, other: Fault) -> bool:
    """Return whether two faults are not to be named together. Two partitions mostly cut more than
    a target tolerates: one is skipped, and the run proves nothing."""
    return incompatible(one, other) or (isinstance(one, _CUTS) and isinstance(other, _CUTS))


def _setup(trial: Trial) -> Fields:
    """Return the settings of a trial."""
    return {"nodes": trial.nodes, "options": dict(trial.options)}


def _tried(trial: Trial) -> Fields:
    """Return all fields that a trial sets."""
    return {**_setup(trial), "nemesis": trial.nemesis, "storm": trial.storm,
            **trial.paced, **trial.bounds}  # fmt: skip


def _pairs(domains: Mapping[str, Iterable[str]]) -> list[tuple[str, str]]:
    return [(name, value) for name, values in domains.items() for value in values]
