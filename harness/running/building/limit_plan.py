"""Plans the faults of a run so that it can exceed --max-loss and --max-unavailable.

The run opens with one long fault of each kind that the database should survive. Each acts alone
and on a healthy database, because only then does the topology say what should happen. The usual
cycles follow, with rests that outlast --max-loss. Holding every cycle instead was rejected: it
would keep a single server down, and leave time for few faults.

A check that the user named may need a failover or a restart of the primary. If the random victims
would cause neither, one fault is aimed at the primary.
"""

import contextlib
import math
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import asdict, replace

from harness.errors import UsageError
from harness.history.limit_durations import (
    LONGEST_JITTER,
    MARGIN,
    STEPS_S,
    LimitDurations,
    longest_cycle_s,
)
from harness.history.record import Plan, PlannedFault
from harness.inputs.fault_parameters import is_failover_request, parse_nemesis
from harness.nemesis.definition import declared_facts, variant_of
from harness.nemesis.protocol import Arguments, DrawContext, Fault
from harness.nemesis.selection import select_available_faults
from harness.nemesis.system import System
from harness.random_streams import stream
from harness.running.building.fault_arguments import plan_arguments
from harness.running.building.named_occasions import named_occasions
from harness.running.building.survivable_faults import Survival, only_disables
from harness.running.resolution.resolving import (
    Resolved,
    default_durations,
    follows_limits,
    named_faults,
)
from harness.spec import ALL, Spec

MAX_DEFAULT_TIME_LIMIT_S: Final = 300.0
RECOVERY_S: Final = 12.0  # between two long faults; Sentinels demote an old primary after 8 to 10 s
MIN_CYCLES_S: Final = 5.0  # less time after the long faults is left without faults
MAX_SAMPLES: Final = 50  # random arguments of one kind, among which a primary's are sought
WITHOUT_LIMITS: Final = {"max_loss_s": None, "max_unavailable_s": None}


def time_limit_for_limits(fields: Mapping[str, Any]) -> float:
    """Return the default time limit in which a run reaches its limits, given a spec's fields."""
    time_limit_s: float = fields["time_limit_s"]
    commands = fields["fault_commands"]
    if not follows_limits(fields) or any(map(is_failover_request, commands.values())):
        return time_limit_s
    needed = LimitDurations.of(fields["max_loss_s"], fields["max_unavailable_s"])
    length_s = time_limit_s
    if fields["rest_s"] is None:
        cycle_s = longest_cycle_s(rest_s=needed.rest_s, hold_s=fields["hold_s"] or 0)
        length_s = max(length_s, 2 * cycle_s if needed.rest_s else 0)
    if fields["hold_s"] is None and needed.hold_s >= STEPS_S and fields["nodes"] != 1:
        names = parse_nemesis(fields["nemesis"])[0]
        held = sum(map(only_disables, named_faults(Spec(nemesis=names, fault_commands=commands))))
        if held := min(held, 1) if names == ALL else held:
            lead_s = MARGIN * (fields["max_loss_s"] or 0)
            length_s += lead_s + held * needed.hold_s + (held - 1) * RECOVERY_S
    return max(time_limit_s, min(math.ceil(length_s), MAX_DEFAULT_TIME_LIMIT_S))


def plan_for_limits(
    resolved: Resolved, system: System[Any, Any], generate: Callable[[Spec], Plan]
) -> Plan:
    """Return a plan that reaches the spec's limits, as far as its options and length allow.

    Args:
        generate: Returns the usual plan for a spec. Raises `UsageError`.
    """
    survival = Survival(system, resolved.concern.replicas if resolved.concern else 0)
    plan = _with_durations(resolved, system, survival, generate)
    return _with_occasion(plan, resolved, system)


def _with_durations(
    resolved: Resolved,
    system: System[Any, Any],
    survival: Survival,
    generate: Callable[[Spec], Plan],
) -> Plan:
    spec, named = resolved.spec, list(resolved.faults.values())
    if not follows_limits(asdict(spec)) or spec.requested_failovers:
        return generate(spec)
    usual = generate(_with_configured_hold(spec))
    faults = select_available_faults(spec.nemesis, named, system.target, system.env)
    kinds = [variant_of(each, system.target) for each in faults if each.name in usual.kinds]
    long: list[PlannedFault] = []
    if spec.hold_s is None:
        long = _late_failover(spec, system, kinds) or [*_long_faults(spec, system, kinds, survival)]
    # A user's time limit may leave no room for all of this. Every requested fault comes first.
    for count in reversed(range(len(long) + 1)):
        with contextlib.suppress(UsageError):
            plan = _followed_by_cycles(long[:count], spec, generate)
            if plan.faults and _has_requested_faults(plan, usual, spec):
                no_room = (name for name in usual.no_room if name not in plan.kinds)
                return replace(plan, no_room=tuple(no_room))
    return usual


def _with_occasion(plan: Plan, resolved: Resolved, system: System[Any, Any]) -> Plan:
    """Aim one fault at a primary if an option needs a failover or restart that the plan lacks."""
    spec = resolved.spec
    occasions = [each for each in named_occasions(spec).values() if "failover" in each]
    # With --interval, as in a hunt, faults are too short for the durations of these options.
    if spec.interval_s is None and (spec.max_unavailable_s or spec.config or spec.sentinel_config):
        occasions.append("failover")
    if not occasions:
        return plan
    survival, allows_restart = Survival(system, 0), all("restart" in each for each in occasions)

    def has_occasion(fault: Fault, arguments: Arguments) -> bool:
        if fault.traits.moves_primary:
            return "automatic failover" not in occasions
        if only_disables(fault) and survival.failovers(fault, arguments):
            return True
        hits_primary = "victim" not in arguments or _names_primary(arguments, system)
        return allows_restart and hits_primary and not declared_facts(fault).keeps_memory

    kinds = {name: variant_of(resolved.faults[name], system.target) for name in plan.kinds}
    if any(has_occasion(kinds[each.fault], each.arguments) for each in plan.faults):
        return plan
    for index, planned in enumerate(plan.faults):
        fault = kinds[planned.fault]
        for arguments in _sampled_arguments(fault, spec, system):
            if has_occasion(fault, arguments):
                aimed = replace(planned, arguments=arguments)
                return replace(
                    plan, faults=(*plan.faults[:index], aimed, *plan.faults[index + 1 :])
                )
    return plan


def _names_primary(arguments: Arguments, system: System[Any, Any]) -> bool:
    victim = str(arguments.get("victim", arguments.get("kind")))
    is_named = system.target.topology().with_primary("").is_primary(victim)
    return is_named or victim.startswith(("primary", "all", "zone")) or len(system.env.nodes) == 1


def _sampled_arguments(fault: Fault, spec: Spec, system: System[Any, Any]) -> Iterator[Arguments]:
    context = DrawContext(rng=stream(spec.seed, f"faults/long/{fault.name}"), together=[fault])
    return (plan_arguments(fault, spec, context, system) for _ in range(MAX_SAMPLES))


def _late_failover(
    spec: Spec, system: System[Any, Any], kinds: Sequence[Fault]
) -> list[PlannedFault]:
    """Return a partition that outlasts --max-loss before a fault has to promote a replica."""
    cuts = [f for f in kinds if only_disables(f) and declared_facts(f).has("network-partition")]
    promotions = [each for each in kinds if each.traits.moves_primary]
    if not (spec.max_loss_s and cuts and promotions) or system.target.elects:
        return []
    at_s = spec.fault_interval_s if spec.rest_s is None else spec.rest_s
    promoted_s = round(at_s + max(MARGIN * spec.max_loss_s, spec.fault_interval_s), 3)
    until_s = round(promoted_s + spec.fault_interval_s, 3)
    if until_s > spec.time_limit_s:
        return []
    sampled = list(_sampled_arguments(cuts[0], spec, system))
    isolating = next((each for each in sampled if each.get("kind") == "primary"), sampled[0])
    successor = next(_sampled_arguments(promotions[0], spec, system))
    return [
        PlannedFault(at_s=at_s, fault=cuts[0].name, arguments=isolating, until_s=until_s),
        PlannedFault(
            at_s=promoted_s, fault=promotions[0].name, arguments=successor, until_s=until_s
        ),
    ]


def _with_configured_hold(spec: Spec) -> Spec:
    fields = asdict(spec) | WITHOUT_LIMITS
    return replace(spec, **default_durations(fields, may_lengthen=False))


def _long_faults(
    spec: Spec, system: System[Any, Any], kinds: Sequence[Fault], survival: Survival
) -> Iterator[PlannedFault]:
    """Yield one fault of each kind that the database should survive, while there is time."""
    hold_s = LimitDurations.of(spec.max_loss_s, spec.max_unavailable_s).hold_s
    if hold_s < spec.fault_interval_s / 2:  # every usual fault lasts longer
        return
    # A partition loses writes only through a failover.
    features = system.target.features
    failover_ms = max(features.failover_ms, MARGIN * features.takeover_ms)
    failover_s = _with_configured_hold(spec).hold_s or failover_ms / 1000
    hold_s = max(hold_s, failover_s)
    at_s = spec.rest_s
    if at_s is None:
        at_s = max(spec.fault_interval_s, MARGIN * (spec.max_loss_s or 0))
    for fault in filter(only_disables, kinds):
        if at_s + hold_s > spec.time_limit_s:
            return
        if (arguments := _survivable_arguments(fault, spec, system, survival)) is not None:
            yield PlannedFault(
                at_s=round(at_s, 3),
                fault=fault.name,
                arguments=arguments,
                until_s=round(at_s + hold_s, 3),
            )
            if spec.nemesis == ALL:
                return
            at_s += hold_s + RECOVERY_S


def _survivable_arguments(
    fault: Fault, spec: Spec, system: System[Any, Any], survival: Survival
) -> Arguments | None:
    """Choose arguments that the database should survive, if possible with a failover."""
    chosen = None
    for arguments in _sampled_arguments(fault, spec, system):
        failovers = survival.failovers(fault, arguments)
        if failovers:
            return arguments
        if failovers is not None and chosen is None:
            chosen = arguments
    return chosen


def _followed_by_cycles(
    long: Sequence[PlannedFault], spec: Spec, generate: Callable[[Spec], Plan]
) -> Plan:
    start_s = long[-1].until_s if long else 0
    left_s = round(spec.time_limit_s - start_s, 3)
    if long and left_s < MIN_CYCLES_S:
        return Plan(faults=tuple(long))
    remainder = replace(spec, **spec.lasting(left_s), rest_s=_rest_s(spec, left_s))
    shifted = (
        replace(each, at_s=round(each.at_s + start_s, 3), until_s=round(each.until_s + start_s, 3))
        for each in generate(_with_configured_hold(remainder)).faults
    )
    return Plan(faults=(*long, *shifted))


def _rest_s(spec: Spec, left_s: float) -> float | None:
    """Return the mean rest that outlasts --max-loss, unless no such rest fits into `left_s`."""
    if spec.rest_s is not None or spec.max_loss_s is None:
        return spec.rest_s
    longest_s = (left_s - longest_cycle_s(hold_s=spec.hold_s or 0)) / LONGEST_JITTER
    rest_s = min(LimitDurations.of(spec.max_loss_s, None).rest_s, longest_s)
    return rest_s if rest_s > max(spec.max_loss_s, spec.fault_interval_s) else None


def _has_requested_faults(plan: Plan, usual: Plan, spec: Spec) -> bool:
    """Return whether a plan meets the requests for faults that the usual plan meets."""
    counts, usual_counts = (Counter(each.fault for each in one.faults) for one in (plan, usual))
    named = {} if spec.nemesis == ALL else dict.fromkeys(usual.kinds, 1)
    required = named | spec.require_faults
    return all(counts[name] >= min(count, usual_counts[name]) for name, count in required.items())
