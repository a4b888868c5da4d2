"""A fault's definition declares the facts that checks use, and a run stores them."""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import get_args

import pytest

from harness import registry
from harness.history.fault_table import BUILT_IN, facts_of
from harness.history.faults import FaultFacts, Tag
from harness.nemesis import catalogue
from harness.nemesis.definition import Definition, declared_facts
from harness.nemesis.process import Kill, Pause
from harness.wording.sentences import describe_fault_action

NAMES = registry.names(catalogue.GROUP)


def test_the_table_lists_exactly_the_built_in_faults() -> None:
    assert sorted(BUILT_IN) == NAMES


@pytest.mark.parametrize("name", NAMES)
def test_the_table_equals_the_definition(name: str) -> None:
    fault = catalogue.fault(name)
    assert facts_of(name) == declared_facts(fault)
    assert list(BUILT_IN[name].harms) == fault.traits.harms


@pytest.mark.parametrize("name", NAMES)
def test_tags_and_traits_agree(name: str) -> None:
    fault = catalogue.fault(name)
    facts, traits = declared_facts(fault), fault.traits
    assert set(facts.tags) <= set(get_args(Tag))
    assert traits.ends_processes or not facts.has("kills")
    assert facts.has("kills") or not facts.has("kills-when-injected", "kills-when-healed", "down")
    assert traits.partitions or not facts.has("network-partition")
    assert facts.has("reshards") or not traits.moves_slots
    assert facts.has("clock") == (not traits.disturbs.isdisjoint({"wall-clock", "clock-rate"}))


def test_the_manual_explains_every_tag() -> None:
    guide = Path(__file__).resolve().parents[2] / "docs/guides/extending.md"
    text = guide.read_text(encoding="utf-8")
    assert [tag for tag in get_args(Tag) if f"| `{tag}` |" not in text] == []


class Untagged(Definition):
    name = "untagged"
    traits = replace(Pause.traits, moves_primary=True)


def test_a_fault_without_tags_may_do_anything() -> None:
    facts = declared_facts(Untagged())
    assert facts == FaultFacts(moves_primary=True)
    assert facts.is_opaque


def test_the_tags_of_a_users_fault_count() -> None:
    class Freeze(Untagged):
        tags = frozenset({"paused", "lasting"})

    class Crash(Untagged):
        tags = frozenset({"kills"})

    facts = declared_facts(Freeze())
    assert (facts.tags, facts.keeps_memory, facts.is_opaque) == (("lasting", "paused"), True, False)
    assert not declared_facts(Crash()).keeps_memory


@pytest.mark.parametrize("base", [Untagged, Pause])
@pytest.mark.parametrize(
    ("tags", "advice"),
    [
        (frozenset({"kill"}), "'kill' is not a tag (did you mean 'kills'?)"),
        (["lasting", "kill"], "did you mean 'kills'?"),
        ("kills", 'frozenset({"kills"})'),
        (7, "not a set"),
        ({7, "down"}, "'7' is not a tag"),
    ],
)
def test_invalid_tags_keep_the_cautious_default(base: type, tags: object, advice: str) -> None:
    facts = declared_facts(type("Typo", (base,), {"tags": tags})())
    assert (facts.tags, facts.keeps_memory, facts.is_opaque) == ((), False, True)
    assert advice in facts.tag_error


def test_a_subclass_with_its_own_sentence_is_not_described_as_its_base() -> None:
    class Same(Kill):
        name = "same"

    class Reworded(Kill):
        sentence = "{node} was unplugged"

    def describe(fault: Definition) -> str:
        return describe_fault_action("mine", {"node": "n1"}, declared_facts(fault)).what

    assert (describe(Same()), describe(Reworded())) == ("n1 was killed", "the fault mine began")


@pytest.mark.slow
def test_querying_the_faults_of_a_history_loads_no_fault_class() -> None:
    program = """
import sys
from harness.account.faults import Faults
from harness.history import History, events
from harness.history.recorded import Recorded
began = events.FaultBegan(fault="kill", did={"node": "n1"})
assert Faults.of(Recorded(History(events.operations(began, None, 0, 0)))).tagged("kills")
print([name for name in sys.modules if name.startswith(("harness.nemesis", "harness.db"))])
"""
    assert subprocess.check_output([sys.executable, "-c", program], text=True).strip() == "[]"
