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


def table(head: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    cells = [list(head), *map(list, rows)]
    cells.insert(1, ["---"] * len(cells[0]))
    return "".join(f"| {' | '.join(_cell(each) for each in row)} |\n" for row in cells)


def _cell(text: str) -> str:
    return " ".join(text.split()).replace("|", "\\|")


def faults() -> str:
    rows = [
        [f"`{fault.name}`", (type(fault).__doc__ or "").split("\n\n")[0]]
        for fault in catalogue.all_faults()
    ]
    return table(("fault", "what it does"), rows)


def _fields(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _by_fault(head: Sequence[str], cells: Callable[[Definition], Sequence[str]]) -> str:
    """Return a table with a row for each fault. Faults with equal cells share a row."""
    rows: dict[tuple[str, ...], list[str]] = {}
    for fault in sorted(catalogue.all_faults(), key=lambda each: each.name):
        assert isinstance(fault, Definition)
        rows.setdefault(tuple(cells(fault)), []).append(fault.name)
    return table(("fault", *head), ([_fields(same), *row] for row, same in rows.items()))


def fault_requirements() -> str:
    return _by_fault(["needs"], lambda fault: ["; ".join(each.summary for each in fault.requires)])


def fault_arguments() -> str:
    def arguments(fault: Definition) -> str:
        return "<br>".join(
            f"`{name}`{' (optional)' if parameter.optional else ''}: {parameter.doc}"
            for name, parameter in fault.parameters.items()
        )

    return _by_fault(["arguments"], lambda fault: [arguments(fault) or "none"])


def fault_effects() -> str:
    return _by_fault(
        ["`did`", "`effect`", "it had an effect if"],
        lambda fault: [_fields(fault.records), _fields(fault.measures), fault.effective_if],
    )


def violations() -> str:
    def meaning(type: ViolationType) -> str:
        """Return the plural description of a violation type, or else its heading."""
        if type.many != type.id:
            return type.many
        heading = re.sub(r" (on|of) \{\{ on \}\}", "", type.heading) or "A guarantee is broken"
        return heading[0].lower() + heading[1:]

    rows = ([f"`{each.id}`", each.rank, meaning(each)] for each in TYPES.values())
    return table(("id", "rank", "meaning"), rows)


def faults_outside_all() -> str:
    outside = [f.name for f in catalogue.all_faults() if not f.traits.in_all]
    return ", ".join(f"`{name}`" for name in outside if not name.startswith("partition-")) + "\n"


def places_of_faults() -> str:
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
    columns = _grouped({head: [head in ticks for ticks in ticked.values()] for head in heads})
    rows = []
    for same in _grouped({fault: [c[0] in t for c in columns] for fault, t in ticked.items()}):
        ticks = ["✓" if column[0] in ticked[same[0]] else "" for column in columns]
        rows.append([", ".join(f"`{fault}`" for fault in same), *ticks])
    return table(("faults", *map(", ".join, columns)), rows)


def _grouped(values: Mapping[str, Sequence[bool]]) -> list[list[str]]:
    """Group the names that have equal values."""
    groups: dict[tuple[bool, ...], list[str]] = {}
    for name, value in values.items():
        groups.setdefault(tuple(value), []).append(name)
    return [*groups.values()]


def promises() -> str:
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
    return table(("target", "under", "it promises"), lines)


def workloads() -> str:
    rows = []
    for name in names("harness.workloads"):
        options = WorkloadOptions(nodes=("n1", "n2", "n3"), concurrency=10)
        claims = workload_class(name, "redis")(options).claims()
        rows.append([f"`{name}`", ", ".join(f"`{claim}`" for claim in claims)])
    return table(("workload", "claims"), rows)


def models() -> str:
    rows = [[f"`{n}`", load("harness.models", n).__doc__ or ""] for n in names("harness.models")]
    return table(("model", "operations"), rows)


def levels() -> str:
    heads = ("level", "promise", "has no cycle of", "implies", "source",
             "forbids, unlike those", "allows, unlike stronger ones")  # fmt: skip
    return table(heads, anomalies.levels())


def targets() -> str:
    found, _ = find_deployments()
    rows = [
        [f"`{n}`", (load("harness.targets", n).__doc__ or "").split("\n\n")[0],
         ", ".join(e.name for _, e in found[n])]
        for n in names("harness.targets")
    ]  # fmt: skip
    return table(("target", "what it is", "environments"), rows)


def target_options() -> str:
    settings = {name: load("harness.targets", name).settings for name in names("harness.targets")}
    return table(("target", "--option", "description"), _shared(settings))


def environment_options() -> str:
    found = {name: environment_option_help(name) for name in names("harness.environments")}
    return table(("environment", "option", "description"), _shared(found))


def _shared(options: Mapping[str, Mapping[str, str]]) -> list[list[str]]:
    """Return a table row per option. Targets or environments with an equal option share a row."""
    rows: dict[tuple[str, str], list[str]] = {}
    for name, its in options.items():
        for option in its.items():
            rows.setdefault(option, []).append(f"`{name}`")
    return [[", ".join(having), f"`{option}`", text] for (option, text), having in rows.items()]


def options() -> str:
    parent = click.Context(cli, info_name="harness", terminal_width=88)
    text = f"## harness\n\n```\n{click.unstyle(cli.get_help(parent))}\n```\n\n"
    for name in COMMANDS:
        command = cli.get_command(parent, name)
        assert command is not None
        context = click.Context(command, parent=parent, info_name=name)
        text += f"## harness {name}\n\n```\n{click.unstyle(command.get_help(context))}\n```\n\n"
    return text.rstrip() + "\n"


def code_of(name: str) -> Callable[[], str]:
    """Return a function that formats an example from tests/extensions as a code block.

    `tests/test_extensions.py` runs these examples.
    """
    file = ROOT / "tests" / "extensions" / name
    return lambda: f"```python\n{file.read_text()}```\n"


TABLES: Mapping[str, Callable[[], str]] = {
    "faults": faults,
    "requirements of faults": fault_requirements,
    "arguments of faults": fault_arguments,
    "effects of faults": fault_effects,
    "violations": violations,
    "faults outside all": faults_outside_all,
    "places of faults": places_of_faults,
    "promises": promises,
    "workloads": workloads,
    "models": models,
    "levels of isolation": levels,
    "targets": targets,
    "target options": target_options,
    "environment options": environment_options,
    "options": options,
    "anomalies of transactions": anomalies.section(anomalies.TRANSACTIONS),
    "anomalies of objects": anomalies.section(anomalies.OBJECTS),
    **{name: code_of(name) for name in EXAMPLES},
}


def generated(text: str) -> str:
    """Return a document's text with all its generated parts rewritten."""
    return MARK.sub(lambda m: f"{m[1]}{TABLES[m[2]]()}{m[3]}", text)


def main() -> None:
    for path in sorted(DOCS.glob("*.md")):
        text = path.read_text()
        made = generated(text)
        if made != text:
            path.write_text(made)
            print(f"wrote {path.name}")
    for name, text in anomalies.drawings().items():
        (DOCS / "anomalies" / name).write_text(text)


if __name__ == "__main__":
    main()
