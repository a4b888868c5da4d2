"""The table of violation types, and the server options that a report's advice suggests."""

import re
import tomllib
from pathlib import Path

import pytest
from msgspec.structs import replace

import harness
from harness.history.results import Results, Verdict
from harness.inputs.suggestions import Suggestion, options_of
from harness.report.advice import advice
from harness.violations import RANKS, TYPES, type_of
from harness.violations.wording import _compile_template
from tests.support.history_builders import make_run_record


@pytest.mark.parametrize("id", TYPES)
def test_an_entry_is_well_formed(id: str) -> None:
    type = TYPES[id]
    assert re.fullmatch(r"[A-Za-z0-9]+(-[a-z0-9]+)*", id)
    assert type.rank in RANKS
    assert type.heading or not type.summary
    for template in (type.sentence, type.heading, type.summary):
        _compile_template(template)


@pytest.mark.slow
def test_every_type_with_a_sentence_is_reported_by_some_checker() -> None:
    root = Path(harness.__file__).parent
    sources = "".join(p.read_text() for p in (*root.rglob("*.py"), *root.rglob("*.hpp")))
    assert [id for id, type in TYPES.items() if type.sentence and f'"{id}"' not in sources] == []


@pytest.mark.parametrize(
    ("kind", "id"),
    [
        ("acknowledged elements are lost", "element-lost"),
        ("sums are lower than the acknowledged increments before them", "increments-lost"),
        ("a new or restarted primary lacks what was there before", "lost-write"),
        ("no order of the operations explains the answers", "not-linearizable"),
        ("availability", "availability"),
        ("Orders were sold twice!", "orders-were-sold-twice"),
    ],
)
def test_violation_kind_stored_without_an_id_is_mapped_to_an_id(kind: str, id: str) -> None:
    assert type_of(kind).id == id


def test_advice_takes_its_options_from_the_record_and_not_from_its_text() -> None:
    sentence = Suggestion("Unlike --option a=1, {options} helps.", {"save": "60 1"})
    stored = replace(
        make_run_record(options={"save": "0"}),
        remedies=[str(sentence)],
        suggested_options={str(sentence): options_of(sentence)},
    )
    claims = {"set": Verdict(valid=False, why="")}
    first, *_ = advice(stored, Results(valid=False, why="", expect="valid", claims=claims))
    assert re.findall(r"--option ('.*?'|\S+)", first.command) == ["'save=60 1'"]


def test_advice_of_earlier_releases_has_its_options_in_the_text() -> None:
    assert options_of("Try --option lease-ms=5 --option b=1.5.") == {"lease-ms": "5", "b": "1.5"}


def test_parsing_each_type_alone_equals_parsing_the_table() -> None:
    paths = Path(harness.__file__).parent.rglob("table.toml")
    tables = [tomllib.loads(path.read_text())["types"] for path in paths]
    whole = {id: entry for table in tables for id, entry in table.items()}
    assert sorted(TYPES) == sorted(whole)
    for table in tables:
        assert [id for id in TYPES if id in table] == list(table)
    for id, entry in whole.items():
        assert {name: getattr(TYPES[id], name) for name in entry} == entry
