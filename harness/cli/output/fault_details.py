"""Describes one fault for `harness list faults NAME`, from the fault's definition."""

import inspect
import json
import shlex
from typing import Any, get_type_hints

import msgspec.inspect as types

from harness.cli.help import Row, format_two_columns, section, wrap_help_text
from harness.inputs.fault_parameters import format_nemesis, parameter_text
from harness.nemesis import victims
from harness.nemesis.argument_errors import describe_type
from harness.nemesis.definition import Definition
from harness.nemesis.protocol import Fault

EXAMPLE_NUMBER = 50  # clamped to the parameter's range


def describe_fault(fault: Fault, supported: str, run_options: list[str], width: int) -> list[str]:
    """Return the lines that describe a fault.

    Args:
        supported: The targets and environments in which the fault is available.
        run_options: The options of `harness run` that select one of them, for the example.
    """
    summary = (inspect.getdoc(type(fault)) or "").split("\n\n")[0]
    lines = wrap_help_text(f"{fault.name}: {summary}", width)
    rows = format_two_columns(_parameter_rows(fault), width)
    lines += section(_parameters_heading(fault), rows or ["  none"])
    if isinstance(fault, Definition):
        needs = [each.summary for each in fault.requires]
        lines += section("Requires", _bullets(needs, width) or ["  nothing"])
    lines += section("Available on", wrap_help_text(supported, width, "  "))
    if isinstance(fault, Definition) and hasattr(fault, "effective_if"):
        facts = [
            f"An injection counts as effective if {fault.effective_if}.",
            f"The history records: {', '.join(fault.records) or 'nothing'}.",
            f"The measured effect has: {', '.join(fault.measures) or 'nothing'}.",
        ]
        lines += section("Effect", _bullets(facts, width))
    values = example_parameters(fault)
    texts = {name: parameter_text(value) for name, value in values.items()}
    nemesis = format_nemesis(fault.name, {fault.name: texts})
    lines += section(
        "Example", [f"  harness run {shlex.join([*run_options, '--nemesis', nemesis])}"]
    )
    table = f"[faults.{json.dumps(fault.name) if ':' in fault.name else fault.name}]"
    keys = [f"{name} = {json.dumps(value)}" for name, value in values.items()]
    toml = [f"nemesis = [{json.dumps(fault.name)}]", *([table, *keys] if keys else [])]
    return lines + section("In a test file", [f"  {line}" for line in toml])


def _bullets(texts: list[str], width: int) -> list[str]:
    return [line for text in texts for line in wrap_help_text(text, width, "  - ", "    ")]


def _parameter_types(fault: Fault) -> dict[str, types.Type]:
    info = types.type_info(fault.takes)
    fields = info.fields if isinstance(info, types.TypedDictType) else ()
    return {f.name: f.type.type if isinstance(f.type, types.Metadata) else f.type for f in fields}


def _parameter_rows(fault: Fault) -> list[Row]:
    hints = get_type_hints(fault.takes, include_extras=True)
    rows = []
    for name, kind in _parameter_types(fault).items():
        doc = fault.parameters[name].doc if isinstance(fault, Definition) else ""
        accepted = (
            "a name such as n2, or a role: primary, replica N or helper N (such as a Sentinel)"
            if hints[name] == victims.Name
            else describe_type(kind)
        )
        rows.append((name, f"{doc[:1].upper()}{doc[1:]}{doc and '. '}Takes {accepted}."))
    return rows


def _parameters_heading(fault: Fault) -> str:
    """Return a heading that names the parameters that are neither optional nor have a default."""
    names = list(_parameter_types(fault))
    fixed = set(getattr(fault.takes, "__optional_keys__", ()))
    if isinstance(fault, Definition):
        fixed |= {name for name, each in fault.parameters.items() if "(default" in each.doc}
    chosen = [name for name in names if name not in fixed]
    if not chosen:
        return "Parameters"
    subject = "" if chosen == names else f"{', '.join(chosen)}: "
    return f"Parameters ({subject}chosen at random if omitted)"


def example_parameters(fault: Fault) -> dict[str, Any]:
    """Return a valid value for the fault's first number or choice, if it has one."""
    if isinstance(fault, Definition) and fault.example is not None:
        return dict(fault.example)
    for name, kind in _parameter_types(fault).items():
        if isinstance(kind, types.IntType) and name.endswith(("ms", "percent", "ppm", "per_s")):
            return {name: max(kind.ge or 0, min(EXAMPLE_NUMBER, kind.le or EXAMPLE_NUMBER))}
    hints = get_type_hints(fault.takes, include_extras=True)
    return {"victim": "primary"} if hints.get("victim") == victims.Name else {}
