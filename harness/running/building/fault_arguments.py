"""Converts and validates the arguments that a user gives a fault, and fills in the others."""

import contextlib
import random
import re
from collections.abc import Mapping, Sequence
from typing import Any, NotRequired, Required, get_args, get_origin, get_type_hints

import msgspec

from harness.errors import UsageError
from harness.inputs.files import parse_nested
from harness.inputs.quantities import parse_duration_s
from harness.nemesis import victims
from harness.nemesis.argument_errors import check_argument
from harness.nemesis.definition import Definition, variant_of
from harness.nemesis.protocol import Arguments, DrawContext, Fault
from harness.nemesis.refusal import why_refused
from harness.nemesis.system import System
from harness.spec import Spec

# Matches `replica` or `helper` (an auxiliary process, such as a Sentinel) without a number, which
# means the first such process.
UNNUMBERED_VICTIM = re.compile(r"(replica|helper)(?=$| of )")


def plan_arguments(
    fault: Fault, spec: Spec, context: DrawContext, system: System[Any, Any]
) -> Arguments:
    """Return the arguments of one injection: those of --nemesis, and random values for the rest.

    Raises `UsageError` for an invalid parameter.
    """
    texts = spec.fault_parameters.get(fault.name)
    if not texts:
        return fault.draw(context, system)
    where = f"--nemesis {fault.name}"
    given = parse_arguments(where, fault, texts)
    return complete_arguments(where, fault, given, context.rng, system, context.together)


def parameter_types(fault: Fault) -> dict[str, Any]:
    """Return the annotated type of each parameter of a fault, whether it is optional or not."""
    hints = get_type_hints(fault.takes, include_extras=True)
    return {
        name: get_args(hint)[0] if get_origin(hint) in (Required, NotRequired) else hint
        for name, hint in hints.items()
    }


def parse_arguments(where: str, fault: Fault, given: Mapping[str, Any]) -> Arguments:
    """Convert arguments that were passed as text to the types of the fault's parameters.

    Text that cannot be converted is returned unchanged, for `complete_arguments` to reject. Raises
    `UsageError` for a malformed duration.
    """
    hints = get_type_hints(fault.takes)
    annotated = parameter_types(fault)
    parsed = dict(given)
    for name, text in given.items():
        if name not in hints or not isinstance(text, str):
            continue
        if annotated[name] == victims.Name:
            parsed[name] = UNNUMBERED_VICTIM.sub(r"\1 1", text.strip())
        elif hints[name] is int and (name == "ms" or name.endswith("_ms")) and text[-1:].isalpha():
            sign = -1 if text.startswith("-") else 1  # a clock can jump backwards
            seconds = parse_duration_s(text.removeprefix("-"), f"{where}: {name}")
            ms = round(sign * seconds * 1000, 6)
            parsed[name] = int(ms) if ms.is_integer() else ms
        elif hints[name] is not str:
            with contextlib.suppress(ValueError):
                parsed[name] = parse_nested(msgspec.json.decode, text)
    return parsed


def _require_group_support(fault: Fault, name: str, group: str) -> None:
    parameter = fault.parameters.get(name) if isinstance(fault, Definition) else None
    if parameter is None or not parameter.groups:
        raise UsageError(
            f"{name} must be one process; only kill, pause, restart, power and delete-pod accept "
            f"{group!r}"
        )


def complete_arguments(
    where: str,
    fault: Fault,
    given: Arguments,
    rng: random.Random,
    system: System[Any, Any],
    together: Sequence[Fault] = (),
) -> Arguments:
    """Validate a fault's arguments, and return them with random values for the omitted ones.

    Raises `UsageError`, whose message begins with `where`.

    Args:
        together: The faults that overlap with this one, which limit its random values.
    """
    fault = variant_of(fault, system.target)
    names = set(getattr(fault.takes, "__annotations__", ()))
    for name in given:
        if name not in names:
            takes = ", ".join(sorted(names)) or "no arguments"
            raise UsageError(f"{where}: unknown argument {name!r}; the fault takes {takes}")
    if isinstance(fault, Definition) and (narrowed := fault.narrowed(given)) is not fault:
        fault = narrowed
        if reason := why_refused(fault, system.target, system.env):
            raise UsageError(f"{where}: {fault.name} is not available: {reason}")
    arguments = given
    optional = set(getattr(fault.takes, "__optional_keys__", ()) if given else ())
    if names - optional - set(given):
        sampled = fault.draw(DrawContext(rng=rng, together=together or (fault,)), system)
        arguments = {name: value for name, value in sampled.items() if name not in optional} | given
    try:
        for name, hint in parameter_types(fault).items():
            if name in given:
                check_argument(name, given[name], hint)
                if hint == victims.Name and given[name] in victims.GROUPS:
                    _require_group_support(fault, name, given[name])
        if isinstance(fault, Definition):
            fault.validate_arguments(given)
        msgspec.convert(arguments, fault.takes)
        for name, hint in parameter_types(fault).items():
            for meta in getattr(hint, "__metadata__", ()):
                if isinstance(meta, msgspec.Meta) and meta.extra and name in arguments:
                    meta.extra["check"](arguments[name], system)
    except (msgspec.ValidationError, UsageError) as e:
        raise UsageError(f"{where}: {e}") from e
    if isinstance(fault, Definition):
        return fault.with_choices_made(arguments, rng, system)
    return arguments
