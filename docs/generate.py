"""Regenerates the documentation that is derived from code: tables, examples and anomalies.

    python docs/generate.py

Each generated part stands between `<!-- generated: NAME -->` and `<!-- end -->`. All targets must
be available on the machine (see `harness doctor`).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path

import anomalies
import click

from harness.cli.commands import COMMANDS, cli
from harness.cli.list_ import deployments_supporting, environment_option_help, find_deployments
from harness.nemesis import catalogue
from harness.nemesis.definition import Definition
from harness.registry import load, names
from harness.running.resolving import workload_class
from harness.violations import TYPES, ViolationType
from harness.workloads.base import WorkloadOptions

DOCS = Path(__file__).resolve().parent
ROOT = DOCS.parent
EXAMPLES = (
    "hello.py",
    "highest.py",
    "reset.py",
    "paxos.py",
    "my_server.py",
    "environment.py",
    "live_rate.py",
)
MARK = re.compile(r"(<!-- generated: ([a-z_. ]+) -->\n).*?(<!-- end -->)", re.DOTALL)


def markdown_table(head: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    cells = [list(head), *map(list, rows)]
    cells.insert(1, ["---"] * len(cells[0]))
    return "".join(f"| {' | '.join(_escape_cell(each) for each in row)} |\n" for row in cells)


def _escape_cell(text: str) -> str:
    return " ".join(text.split()).replace("|", "\\|")


def faults_table() -> str:
    rows = [
        [f"`{fault.name}`", (type(fault).__doc__ or "").split("\n\n")[0]]
        for fault in catalogue.all_faults()
    ]
    return markdown_table(("fault", "what it does"), rows)


def _format_as_code_list(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _table_by_fault(head: Sequence[str], cells: Callable[[Definition], Sequence[str]]) -> str:
    """Return a table with a row for each fault. Faults with equal cells share a row."""
    rows: dict[tuple[str, ...], list[str]] = {}
    for fault in sorted(catalogue.all_faults(), key=lambda each: each.name):
        assert isinstance(fault, Definition)
        rows.setdefault(tuple(cells(fault)), []).append(fault.name)
    return markdown_table(
        ("fault", *head), ([_format_as_code_list(same), *row] for row, same in rows.items())
    )


def fault_requirements_table() -> str:
    return _table_by_fault(
        ["needs"], lambda fault: ["; ".join(each.summary for each in fault.requires)]
    )


def fault_arguments_table() -> str:
    def describe_arguments(fault: Definition) -> str:
        return "<br>".join(
            f"`{name}`{' (optional)' if parameter.optional else ''}: {parameter.doc}"
            for name, parameter in fault.parameters.items()
        )

    return _table_by_fault(["arguments"], lambda fault: [describe_arguments(fault) or "none"])


def fault_effects_table() -> str:
    return _table_by_fault(
        ["`did`", "`effect`", "it had an effect if"],
        lambda fault: [
            _format_as_code_list(fault.records),
            _format_as_code_list(fault.measures),
            fault.effective_if,
        ],
    )


def violations_table() -> str:
    def describe_violation(type: ViolationType) -> str:
        """Return the plural description of a violation type, or else its heading."""
        if type.many != type.id:
            return type.many
        heading = re.sub(r" (on|of) \{\{ on \}\}", "", type.heading) or "A guarantee is broken"
        return heading[0].lower() + heading[1:]

    rows = ([f"`{each.id}`", each.rank, describe_violation(each)] for each in TYPES.values())
    return markdown_table(("id", "rank", "meaning"), rows)


def list_faults_excluded_from_all() -> str:
    outside = [f.name for f in catalogue.all_faults() if not f.traits.in_all]
    return ", ".join(f"`{name}`" for name in outside if not name.startswith("partition-")) + "\n"


def fault_support_table() -> str:
    """Return a table that ticks the targets and environments that support each fault.

    Equal rows and equal columns are merged. A fault is possible in each ticked environment in which
    a ticked target can run.
    """
    found, missing = find_deployments()
    if missing.keys() - found.keys():
        raise SystemExit(f"targets that are not available here: {', '.join(missing)}")
    pairs = [(target, env.name) for target, where in found.items() for _, env in where]
    ticked: dict[str, set[str]] = {}
    for fault in catalogue.all_faults():
        able = {
            (t, env.name)
            for t, where in deployments_supporting(fault, found).items()
            for _, env in where
        }
        ticked[fault.name] = {name for pair in able for name in pair}
        if able != {pair for pair in pairs if ticked[fault.name].issuperset(pair)}:
            raise SystemExit(f"ticks can't tell where {fault.name} is possible: give it a column")
    heads = [*found, *sorted({env for _, env in pairs})]
    columns = _group_names_by_value(
        {head: [head in ticks for ticks in ticked.values()] for head in heads}
    )
    rows = []
    for same in _group_names_by_value(
        {fault: [c[0] in t for c in columns] for fault, t in ticked.items()}
    ):
        ticks = ["✓" if column[0] in ticked[same[0]] else "" for column in columns]
        rows.append([", ".join(f"`{fault}`" for fault in same), *ticks])
    return markdown_table(("faults", *map(", ".join, columns)), rows)


def _group_names_by_value(values: Mapping[str, Sequence[bool]]) -> list[list[str]]:
    """Group the names that have equal values."""
    groups: dict[tuple[bool, ...], list[str]] = {}
    for name, value in values.items():
        groups.setdefault(tuple(value), []).append(name)
    return [*groups.values()]


def guarantees_table() -> str:
    """Return a table of each target's guarantees, with the supported faults that they cover."""
    found, _ = find_deployments()
    rows: dict[tuple[str, str], list[str]] = {}
    for name, shown in (("cluster", "Redis, Valkey"), ("memorydb", "`memorydb`")):
        under = load("harness.targets", name).promise_under
        for fault in catalogue.all_faults():
            if name in deployments_supporting(fault, found) and not fault.name.startswith(
                "partition-"
            ):
                promise = under(fault.name, fault.traits.disturbs)
                says = promise.says if promise.binds else f"**nothing**: {promise.says}"
                rows.setdefault((shown, says), []).append(f"`{fault.name}`")
    lines = [[shown, ", ".join(kinds), says] for (shown, says), kinds in rows.items()]
    return markdown_table(("target", "under", "it promises"), lines)


def workloads_table() -> str:
    rows = []
    for name in names("harness.workloads"):
        options = WorkloadOptions(nodes=("n1", "n2", "n3"), concurrency=10)
        claims = workload_class(name, "redis")(options).claims()
        rows.append([f"`{name}`", ", ".join(f"`{claim}`" for claim in claims)])
    return markdown_table(("workload", "claims"), rows)


def models_table() -> str:
    rows = [[f"`{n}`", load("harness.models", n).__doc__ or ""] for n in names("harness.models")]
    return markdown_table(("model", "operations"), rows)


def isolation_levels_table() -> str:
    heads = ("level", "promise", "has no cycle of", "implies", "source",
             "forbids, unlike those", "allows, unlike stronger ones")  # fmt: skip
    return markdown_table(heads, anomalies.levels())


def targets() -> str:
    found, _ = find_deployments()
    rows = [
        [f"`{n}`", (load("harness.targets", n).__doc__ or "").split("\n\n")[0],
         ", ".join(e.name for _, e in found[n])]
        for n in names("harness.targets")
    ]  # fmt: skip
    return markdown_table(("target", "what it is", "environments"), rows)


def target_options_table() -> str:
    settings = {name: load("harness.targets", name).settings for name in names("harness.targets")}
    return markdown_table(("target", "--option", "description"), _merged_option_rows(settings))


def environment_options_table() -> str:
    found = {name: environment_option_help(name) for name in names("harness.environments")}
    return markdown_table(("environment", "option", "description"), _merged_option_rows(found))


def _merged_option_rows(options: Mapping[str, Mapping[str, str]]) -> list[list[str]]:
    """Return a table row per option. Targets or environments with an equal option share a row."""
    rows: dict[tuple[str, str], list[str]] = {}
    for name, descriptions in options.items():
        for option in descriptions.items():
            rows.setdefault(option, []).append(f"`{name}`")
    return [[", ".join(owners), f"`{option}`", text] for (option, text), owners in rows.items()]


def options() -> str:
    parent = click.Context(cli, info_name="harness", terminal_width=88)
    text = f"## harness\n\n```\n{click.unstyle(cli.get_help(parent))}\n```\n\n"
    for name in COMMANDS:
        command = cli.get_command(parent, name)
        assert command is not None
        context = click.Context(command, parent=parent, info_name=name)
        text += f"## harness {name}\n\n```\n{click.unstyle(command.get_help(context))}\n```\n\n"
    return text.rstrip() + "\n"


def example_code_generator(name: str) -> Callable[[], str]:
    """Return a function that formats an example from tests/extensions as a code block.

    `tests/test_extensions.py` runs these examples.
    """
    file = ROOT / "tests" / "extensions" / name
    return lambda: f"```python\n{file.read_text()}```\n"


TABLES: Mapping[str, Callable[[], str]] = {
    "faults": faults_table,
    "requirements of faults": fault_requirements_table,
    "arguments of faults": fault_arguments_table,
    "effects of faults": fault_effects_table,
    "violations": violations_table,
    "faults outside all": list_faults_excluded_from_all,
    "places of faults": fault_support_table,
    "promises": guarantees_table,
    "workloads": workloads_table,
    "models": models_table,
    "levels of isolation": isolation_levels_table,
    "targets": targets,
    "target options": target_options_table,
    "environment options": environment_options_table,
    "options": options,
    "anomalies of transactions": anomalies.section(anomalies.TRANSACTIONS),
    "anomalies of objects": anomalies.section(anomalies.OBJECTS),
    **{name: example_code_generator(name) for name in EXAMPLES},
}


def generated(text: str) -> str:
    """Return a document's text with all its generated parts rewritten."""
    return MARK.sub(lambda m: f"{m[1]}{TABLES[m[2]]()}{m[3]}", text)


def main() -> None:
    for path in sorted(DOCS.glob("*.md")):
        text = path.read_text()
        updated = generated(text)
        if updated != text:
            path.write_text(updated)
            print(f"wrote {path.name}")
    for name, text in anomalies.drawings().items():
        (DOCS / "anomalies" / name).write_text(text)


if __name__ == "__main__":
    main()
