"""Concludes from a table's rows when a configuration loses data, and which change prevents it.

Only lost writes, failed restarts and availability count. Latencies vary with the machine's load, or
are modelled.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from harness.history.record import SET_BY_HARNESS, SET_BY_OPTION, RunRecord
from harness.history.results import NOT_TESTED
from harness.history.schema.config_findings import EVICTIONS, Effect, Kind
from harness.inputs.safe_steps import safe_steps
from harness.report.pooled.table import Row, Scenario
from harness.wording.sentences import format_share, join_with_and

NOTABLE_AVAILABILITY: Final = 0.75  # a remedy's cost is stated below this share of the original's
Rows = Mapping[str, Sequence[Row]]  # by scenario; the first row has the original settings
# A single server must turn min-replicas-to-write off to accept any write, and has one shard.
_SINGLE_SERVER_OPTIONS: Final = {("min-replicas-to-write", "0"), ("shards", "1")}


def conclude_variants(compared: Sequence[Scenario]) -> list[str]:
    """Return a paragraph for each number of nodes; none unless the runs had one user's file."""
    by_nodes: dict[int, dict[str, list[Row]]] = {}
    all_rows = [each for table in compared for each in table.rows if has_config(each)]
    names = {each.name for each in all_rows}
    for table in compared:
        # A run that did not start has no record, but its variant must not count as safe.
        rows = [e for e in table.rows if has_config(e) or (not e.record and e.name in names)]
        if started := next(filter(has_config, rows), None):
            by_nodes.setdefault(_record(started).spec.node_count, {})[table.title] = rows
    if len({_record(each).spec.config for each in all_rows}) != 1:
        return []
    if not any("loss" in each.checks for row in all_rows for each in row.samples):
        return []
    return [" ".join(_sentences(nodes, rows)) for nodes, rows in by_nodes.items()] + [
        *_steps_to_apply(by_nodes.values(), all_rows),
        *_unobserved_eviction(all_rows),
        *_unexercised_risks(all_rows),
        *_known_bugs(all_rows),
    ]


def has_config(row: Row) -> bool:
    return bool(row.record and row.record.spec.config)


def _is_harmed(row: Row) -> bool:
    return bool(row.runs_with_loss or row.runs_needing_repair)


def _record(row: Row) -> RunRecord:
    assert row.record is not None
    return row.record


def _quoted(names: Sequence[str]) -> str:
    return join_with_and([f'"{name}"' for name in names])


def _sentences(nodes: int, scenarios: Rows) -> Iterator[str]:
    originals = {title: rows[0] for title, rows in scenarios.items()}
    losing = [title for title, each in originals.items() if each.runs_with_loss]
    safe = [title for title, each in originals.items() if each.kept_writes]
    where = name_nodes(nodes)
    started = next(filter(has_config, originals.values()), None)
    subject = name_original(started) if started else "the configuration"
    yield from _repairs(where, [*originals.values()])
    if any(each.is_repaired for each in originals.values()):
        where = "With the harness's repair"
    if losing:
        others = f", but none in {_quoted(safe)}" if safe else ""
        yield f"{where}, {subject} lost acknowledged writes in {_quoted(losing)}{others}."
    elif safe:
        yield f"{where}, {subject} lost no acknowledged write in {_quoted(safe)}."
    if broken := [title for title, each in originals.items() if each.runs_needing_repair]:
        start = "It" if losing or safe else f"{where}, {subject}"
        yield f"{start} left a node unable to start in {_quoted(broken)}."
    if possible := [title for title in safe if _record(originals[title]).volatile is not None]:
        yield f"Its settings still allow a loss in {_quoted(possible)} if a disk or a replica lags."
    untested = {
        title: each.missing_hazard for title, each in originals.items() if each.missing_hazard
    }
    for reason in dict.fromkeys(untested.values()):
        titles = _quoted([title for title, each in untested.items() if each == reason])
        start = "It" if losing or safe or broken else f"{where}, {subject}"
        yield f"{start} was {NOT_TESTED} in {titles}, because {reason}."
    harmed = [title for title, each in originals.items() if _is_harmed(each)]
    if undecided := [title for title in originals if title not in (*harmed, *safe, *untested)]:
        yield f"It is unknown whether {subject} loses writes in {_quoted(undecided)}."
    yield from _remedies(harmed, scenarios)


def name_nodes(nodes: int) -> str:
    return "On a single server" if nodes == 1 else f"On {nodes} nodes"


def name_original(row: Row) -> str:
    """Name the user's file, and the variant if that changes the file."""
    spec = _record(row).spec
    changes = spec.options.items() - _SINGLE_SERVER_OPTIONS
    is_unchanged = not changes and not row.has_write_concern
    return f"{spec.config}" if is_unchanged else f'{spec.config} with "{row.name}"'


def _repairs(where: str, originals: Sequence[Row]) -> Iterator[str]:
    findings = [finding for each in originals for finding in each.findings]
    for effect, problem in (
        (Effect.NO_FAILOVER, "no failover is possible with these files"),
        (Effect.UNDECIDED, "the results do not hold for your deployment"),
        (Effect.REPAIR, "your deployment may behave differently"),
    ):
        if origins := [*dict.fromkeys(each.origin for each in findings if each.effect == effect)]:
            yield f"{where}, {problem} because of {join_with_and(origins)}."
            return


def _smallest_changes(scenarios: Rows) -> Iterator[tuple[Mapping[str, Row], list[str]]]:
    """Yield the rows of each recommended variant, and the scenarios whose loss it prevents."""
    variants = [
        {title: each for title, each in rows.items() if not _is_unavoidable(each, scenarios[title])}
        for rows in _tested_variants(scenarios).values()
    ]
    lossless = [rows for rows in variants if all(each.kept_writes for each in rows.values())]
    remaining = [title for title, rows in scenarios.items() if _is_harmed(rows[0])]

    def covered(rows: Mapping[str, Row]) -> list[str]:
        return [title for title in remaining if title in rows]

    def cost(rows: Mapping[str, Row]) -> tuple[int, int]:
        title = covered(rows)[0]
        changes = _changes(_record(scenarios[title][0]), _record(rows[title]))
        return -len(covered(rows)), len(changes)

    while candidates := [rows for rows in lossless if covered(rows)]:
        best = min(candidates, key=cost)
        yield best, covered(best)
        remaining = [title for title in remaining if title not in best]


def _is_unavoidable(row: Row, scenario: Sequence[Row]) -> bool:
    """Return whether a variant only needs a repair, in a scenario that harms every variant.

    Such a row, as with a damaged nodes.conf, says nothing against its variant in other scenarios.
    """
    only_repair = row.runs_needing_repair > 0 and not row.runs_with_loss
    return only_repair and all(map(_is_harmed, scenario))


def _tested_variants(scenarios: Rows) -> dict[str, dict[str, Row]]:
    """Return the rows of each variant other than the original, by variant and scenario."""
    by_variant: dict[str, dict[str, Row]] = {}
    for title, (_original, *others) in scenarios.items():
        for each in (each for each in others if not each.missing_hazard):
            by_variant.setdefault(each.name, {})[title] = each
    return by_variant


def _remedies(losing: Sequence[str], scenarios: Rows) -> Iterator[str]:
    """Yield the smallest changes that together lost nothing in the `losing` scenarios, and let
    every node restart."""
    has_untested = any(each.missing_hazard for title in losing for each in scenarios[title])
    remaining = list(losing)
    for rows, titles in _smallest_changes(scenarios):
        row = rows[titles[0]]
        changes = _changes(_record(scenarios[titles[0]][0]), _record(row))
        scope = "" if titles == losing else f" in {_quoted(titles)}"
        details = "" if changes in ([], [row.name]) else f" ({'; '.join(changes)})"
        is_loss = any(scenarios[title][0].runs_with_loss for title in titles)
        benefit = "lost none" if is_loss else "let every node restart"
        yield f'The smallest change that {benefit}{scope} is "{row.name}"{details}.'
        yield from _availability_cost(rows, scenarios)
        remaining = [title for title in remaining if title not in titles]
    if remaining and (_tested_variants(scenarios) or has_untested):
        scope = "" if remaining == losing else f" in {_quoted(remaining)}"
        path = _record(scenarios[remaining[0]][0]).spec.config
        which = "tested variant" if has_untested else "variant"
        has_broken = any(
            each.runs_needing_repair for title in remaining for each in scenarios[title]
        )
        harm = "loss and failed restart" if has_broken else "loss"
        yield f"No other {which} of {path} avoided every {harm}{scope}."


def _steps_to_apply(tables: Iterable[Rows], all_rows: Sequence[Row]) -> Iterator[str]:
    """Yield how to apply each recommended variant to servers that hold data.

    A reader may prefer another row, so the steps for switching the AOF appear in any case.
    """
    settings = (each for row in all_rows for each in _record(row).target.settings)
    of_file = {(each.name, each.value) for each in settings if each.origin != SET_BY_OPTION}

    def changes(row: Row) -> dict[str, str]:
        options = ((name.lower(), value) for name, value in _record(row).spec.options.items())
        return dict(each for each in options if each not in of_file | _SINGLE_SERVER_OPTIONS)

    best = (rows[titles[0]] for each in tables for rows, titles in _smallest_changes(each))
    chosen = {each.name: changes(each) for each in best}
    for row in sorted(all_rows, key=lambda each: not each.kept_writes):
        switch = changes(row).get("appendonly")
        if switch and all(each.get("appendonly") != switch for each in chosen.values()):
            chosen[row.name] = changes(row)
    for name, options in chosen.items():
        if steps := safe_steps(options):
            yield f'To apply "{name}": {steps}.'


def _changes(original: RunRecord, changed: RunRecord) -> list[str]:
    """Return the settings that a variant changes. An option may repeat the value in force."""
    in_force = original.target.common_settings | original.spec.options
    options = changed.spec.options.items()
    changes = [f"{name} {value}" for name, value in options if in_force.get(name) != value]
    if (concern := changed.spec.write_concern) != original.spec.write_concern:
        command = concern.upper().replace("=", " ").replace(",", " ")
        changes.append(f'clients send "{command}" after each write')
    return changes


def _availability_cost(rows: Mapping[str, Row], scenarios: Rows) -> Iterator[str]:
    costs = []
    for title, row in rows.items():
        before, after = scenarios[title][0].writable_share, row.writable_share
        if before and after is not None and after < NOTABLE_AVAILABILITY * before:
            costs.append((before - after, title, before, after))
    if costs:
        _, title, before, after = max(costs)
        yield (
            f'In "{title}", that change lowers the share of writable time from '
            f"{format_share(before)} to {format_share(after)}."
        )


def _unobserved_eviction(all_rows: Sequence[Row]) -> Iterator[str]:
    """Yield the loss that the settings prove, if no row shows it."""
    findings = [each for row in all_rows for each in row.findings if each.kind in EVICTIONS]
    if findings and not any(row.was_evicted for row in all_rows):
        keys = "any key" if findings[0].kind == Kind.EVICTS_ANY_KEY else "keys with a TTL"
        yield (
            f"When memory is full, {findings[0].origin} also evicts {keys}, although no row shows "
            "it. maxmemory-policy noeviction prevents that."
        )


def _unexercised_risks(all_rows: Sequence[Row]) -> Iterable[str]:
    """Return the warnings about the user's settings, which the rows may not show."""
    settings = (each for row in all_rows for each in _record(row).target.settings)
    return dict.fromkeys(
        f"Also note {each.origin}: {each.warning}."
        for each in settings
        if each.warning and each.origin != SET_BY_HARNESS
    )


def _known_bugs(all_rows: Sequence[Row]) -> Iterable[str]:
    """Return the bugs that the version has with any variant's settings. A row may miss them."""
    findings = (each for row in all_rows for each in row.findings)
    texts = dict.fromkeys(each.text for each in findings if each.kind == Kind.KNOWN_BUG)
    return [f"Also note that {text}." for text in texts]
