"""Regenerates the documentation that is derived from code: tables, examples and anomalies.

    python docs/scripts/generate.py

Each generated part stands between `<!-- generated: NAME -->` and `<!-- end -->`. All targets must
be available on the machine (see `harness doctor`).
"""

import inspect
import re
import tomllib
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path

import anomalies
import msgspec

from harness.cli.list_ import (
    deployments_supporting,
    environment_option_help,
    find_deployments,
    first_sentence,
)
from harness.history import Op, events
from harness.history.record import Setting
from harness.history.results import Results, Verdict, ViolationRecord
from harness.hunting import Precondition
from harness.inputs.safe_steps import as_sentence, safe_steps
from harness.nemesis import catalogue
from harness.redis.preconditions import PRECONDITIONS
from harness.redis.track_record import symptoms
from harness.registry import load, names
from harness.running.resolution.resolving import workload_class
from harness.violations import TYPES, ViolationType
from harness.violations.checks import CHECKS, ROLE_HEADINGS
from harness.workloads.base import WorkloadOptions
from targets.memorydb_py.thresholds import DEFINITIONS
from targets.replicated.failover_conditions import CONDITIONS

DOCS = Path(__file__).resolve().parents[1]
ROOT = DOCS.parent
MARK = re.compile(r"(<!-- generated: ([a-z_. ]+) -->\n).*?(<!-- end -->)", re.DOTALL)


def markdown_table(head: Iterable[str], rows: Iterable[Iterable[str]]) -> str:
    cells = [list(head), *map(list, rows)]
    cells.insert(1, ["---"] * len(cells[0]))
    return "".join(f"| {' | '.join(_escape_cell(each) for each in row)} |\n" for row in cells)


def _escape_cell(text: str) -> str:
    return " ".join(text.split()).replace("|", "\\|")


def faults_table() -> str:
    """Return a row for each fault. `harness list faults NAME` prints the details."""
    rows = []
    for fault in catalogue.all_faults():
        # The presets of `partition` take their only parameters from their names.
        parameters = () if fault.name.startswith("partition-") else fault.takes.__annotations__
        summary = f"{first_sentence(type(fault).__doc__)}."
        rows.append([f"`{fault.name}`", summary, ", ".join(f"`{each}`" for each in parameters)])
    return markdown_table(("fault", "what it does", "parameters"), rows)


def models_table() -> str:
    """Return a row for each model, without the paragraphs about its internal state."""
    rows: dict[str, list[str]] = {}
    for name in names("harness.models"):
        paragraphs = inspect.cleandoc(load("harness.models", name).__doc__ or "").split("\n\n")
        # Users do not write the histories of these two models, which only workloads record.
        shown = paragraphs[:1] if name in ("application", "redis") else paragraphs
        text = " ".join(each for each in shown if not each.startswith(("The state", "A state")))
        rows.setdefault(text, []).append(f"`{name}`")
    return markdown_table(("model", "operations"), ([", ".join(n), t] for t, n in rows.items()))


def violations_table() -> str:
    def describe_violation(type: ViolationType) -> str:
        """Return the plural description of a violation type, or else its heading."""
        if type.many != type.id:
            return type.many
        heading = re.sub(r" (on|of) \{\{ on \}\}", "", type.heading) or "A guarantee is broken"
        return heading[0].lower() + heading[1:]

    rows = ([f"`{each.id}`", each.rank, describe_violation(each)] for each in TYPES.values())
    return markdown_table(("id", "rank", "meaning"), rows)


def check_sections() -> str:
    """Return a section for each role, with an index and the definition of each check."""
    parts = []
    for role, heading in ROLE_HEADINGS.items():
        checks = [check for _, check in sorted(CHECKS.items()) if check.role == role]
        parts += [f"## {heading.capitalize()}", ", ".join(f"[`{c.id}`](#{c.id})" for c in checks)]
        for check in checks:
            facts = "\n".join(f"- {label}: {text}" for label, text in check.facts().items())
            parts += [f"### {check.id}", f"**{check.title}.** {check.question}", facts]
            parts.append(check.details)
    return "\n\n".join(filter(None, parts)) + "\n"


def list_faults_excluded_from_all() -> str:
    outside = [f.name for f in catalogue.all_faults() if not f.traits.in_all]
    return ", ".join(f"`{name}`" for name in outside if not name.startswith("partition-")) + "\n"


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
    return markdown_table(("target", "faults", "guarantee"), lines)


def workloads_table() -> str:
    rows = []
    for name in names("harness.workloads"):
        options = WorkloadOptions(nodes=("n1", "n2", "n3"), concurrency=10)
        claims = workload_class(name, "redis")(options).claims()
        rows.append([f"`{name}`", ", ".join(f"`{claim}`" for claim in claims)])
    return markdown_table(("workload", "checks"), rows)


def isolation_levels_table() -> str:
    heads = (
        "level",
        "guarantee",
        "forbids cycles of",
        "implies",
        "source",
        "weakest level to forbid",
        "strongest level to allow",
    )
    return markdown_table(heads, anomalies.levels())


def targets() -> str:
    found, _ = find_deployments()
    rows = [
        [
            f"`{n}`",
            (load("harness.targets", n).__doc__ or "").split("\n\n")[0],
            ", ".join(e.name for _, e in found.get(n, ())) or "all except simulated",
        ]
        for n in names("harness.targets")
    ]
    return markdown_table(("target", "what it is", "environments"), rows)


def target_options_table() -> str:
    settings = {name: load("harness.targets", name).settings for name in names("harness.targets")}
    return markdown_table(("target", "--option", "description"), _merged_option_rows(settings))


def thresholds_table() -> str:
    rows = [
        [f"`{name}`", each.description, str(each.default), ", ".join(map(str, each.small))]
        for name, each in DEFINITIONS.items()
    ]
    return markdown_table(("--option", "description", "default", "in hunts"), rows)


def failover_conditions_table() -> str:
    def shown(text: str) -> str:
        return re.sub(r"\{(\w+)\}", lambda match: match[1].upper(), text)

    rows = [
        [
            topology,
            f"`{each.id}`",
            shown(each.text),
            each.observed,
            each.remedy
            + (f" (`{each.option}={shown(each.value)}`)" if each.option else "")
            + (each.safe_steps and f"; {each.safe_steps}"),
        ]
        for topology, conditions in CONDITIONS.items()
        for each in conditions
    ]
    return markdown_table(("topology", "condition", "wording", "evidence", "remedy"), rows)


def safe_steps_table() -> str:
    changes = (
        "appendonly yes",
        "appendonly no",
        "appendfsync always",
        "save ''",
        "dbfilename NAME",
        "dir PATH",
        "maxmemory BYTES",
        "cluster-replica-validity-factor 0",
    )
    rows = [[f"`{each}`", as_sentence(safe_steps(dict([each.split()])))] for each in changes]
    return markdown_table(("Change", "Steps"), rows)


def recognized_bugs_table() -> str:
    rows = (
        [
            f"`{bug.id}`",
            f"{bug.summary[0].upper()}{bug.summary[1:]} ({_link_to_report(bug.reference)}).",
            "; ".join(
                f"{product.capitalize()} {_describe_range(each)}"
                for product, ranges in bug.versions.items()
                for each in ranges.split()
            ),
            inspect.cleandoc(has_symptoms.__doc__ or "").split("\n\n")[0],
            _describe_precondition(PRECONDITIONS[bug.id]),
        ]
        for bug, has_symptoms in symptoms().items()
    )
    return markdown_table(("name", "bug", "versions", "symptoms", "precondition"), rows)


def _describe_precondition(precondition: Precondition) -> str:
    parts = {"Needs": precondition.needs, "Workaround:": precondition.workaround}
    parts["Hunts repeat the run with"] = str(precondition.removal or "").replace("*", "\\*")
    return " ".join(f"{label} {text}." for label, text in parts.items() if text)


def _link_to_report(reference: str) -> str:
    if reference.startswith("docs/findings/"):
        return f"[details]({reference.removeprefix('docs/findings/')})"
    project, number = reference.split()
    repository = {"redis": "redis/redis", "valkey": "valkey-io/valkey"}[project]
    return f"[{reference}](https://github.com/{repository}/issues/{number})"


def _describe_range(versions: str) -> str:
    first, end = versions.split("..")
    return f"from {first}, before {end}" if first else f"before {end}"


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


def differences_from_linux_table() -> str:
    """Return a row for each socket scenario in which an imitation of TCP differs from Linux."""
    path = ROOT / "tests/environments/sockets/scenarios.toml"

    def describe(results: list[str]) -> str:
        return ", then ".join(results).replace("..", " to ").replace("|", " or ")

    rows = [
        [each["event"], describe(each["linux"]), name, describe(own["results"]), own["reason"]]
        for each in tomllib.loads(path.read_text()).values()
        for name in ("proxy", "simulator")
        if (own := each.get(name))
    ]
    return markdown_table(("event", "on Linux", "imitation", "its result", "reason"), rows)


def fields_table(struct: type[msgspec.Struct]) -> str:
    """Return a row for each JSON field of a struct, from the attributes in its docstring.

    Raises `ValueError` if the docstring omits a field.
    """
    attributes = inspect.cleandoc(struct.__doc__ or "").partition("\nAttributes:\n")[2]
    meanings = dict(re.findall(r"^ {4}(\w+): (.*(?:\n {8}.*)*)", attributes, re.MULTILINE))
    rows = []
    for field in msgspec.structs.fields(struct):
        if field.name not in meanings:
            raise ValueError(f"describe `{field.name}` in the docstring of {struct.__name__}")
        meaning = re.sub(r"\bNone\b", "`null`", meanings[field.name])
        rows.append([f"`{field.encode_name}`", re.sub(r"(?<= )--[a-z-]+", r"`\g<0>`", meaning)])
    return markdown_table(("field", "meaning"), rows)


def events_table() -> str:
    kinds = {f"{events.START}FAULT": events.FaultBegan, f"{events.STOP}FAULT": events.FaultEnded}
    kinds |= events.run_event_types()
    rows = (
        [f"`{name}`", f"`{kind.__name__}`", (kind.__doc__ or "").partition("Attributes:")[0]]
        for name, kind in kinds.items()
    )
    return markdown_table(("`f`", "class", "event"), rows)


def example_code(name: str) -> str:
    """Return a file of tests/extensions as a code block. `tests/test_extensions.py` runs it."""
    return f"```python\n{(ROOT / 'tests' / 'extensions' / name).read_text()}```\n"


TABLES: Mapping[str, Callable[[], str]] = {
    "faults": faults_table,
    "checks": check_sections,
    "violations": violations_table,
    "faults outside all": list_faults_excluded_from_all,
    "promises": guarantees_table,
    "workloads": workloads_table,
    "models": models_table,
    "levels of isolation": isolation_levels_table,
    "targets": targets,
    "target options": target_options_table,
    "thresholds": thresholds_table,
    "failover conditions": failover_conditions_table,
    "safe steps": safe_steps_table,
    "recognized bugs": recognized_bugs_table,
    "environment options": environment_options_table,
    "differences from linux": differences_from_linux_table,
    "history fields": partial(fields_table, Op),
    "result fields": partial(fields_table, Results),
    "check fields": partial(fields_table, Verdict),
    "violation fields": partial(fields_table, ViolationRecord),
    "setting fields": partial(fields_table, Setting),
    "events": events_table,
    "anomalies of transactions": anomalies.section(anomalies.TRANSACTIONS),
    "anomalies of objects": anomalies.section(anomalies.OBJECTS),
}


def generated(text: str) -> str:
    """Return a document's text with all its generated parts rewritten."""

    def content(name: str) -> str:
        return example_code(name) if name.endswith(".py") else TABLES[name]()

    return MARK.sub(lambda m: f"{m[1]}{content(m[2])}{m[3]}", text)


def main() -> None:
    for path in sorted(DOCS.rglob("*.md")):
        text = path.read_text()
        updated = generated(text)
        if updated != text:
            path.write_text(updated)
            print(f"wrote {path.name}")
    for name, text in anomalies.drawings().items():
        (DOCS / "images/anomalies" / name).write_text(text)


if __name__ == "__main__":
    main()
