"""Warnings, advice and reports follow the settings that the servers report."""

import asyncio
from pathlib import Path
from typing import Any

import pytest

from harness.errors import EnvironmentFailed
from harness.history.record import Setting
from harness.hunting import RunFacts, hunt_config_of
from harness.running.building.assembly import assemble
from harness.spec import Spec
from targets.replicated.observed_settings import MAX_LAG, ObservedDatabase
from targets.replicated.operator import FSYNC_ALWAYS_ADVICE, MIN_REPLICAS_ADVICE

EVERYSEC = {"appendonly": "yes", "appendfsync": "everysec", "save": ""}
ALWAYS = EVERYSEC | {"appendfsync": "always"}


def observed(*replies: dict[str, Any], **fields: Any) -> ObservedDatabase:
    """Return a target with a node for each reply. A node rejects a name whose value is None."""

    async def ask_all(node: str, *commands: tuple[str, ...]) -> list[list[str]]:
        values, names = replies[int(node[1:]) - 1], [name for *_, name in commands]
        if any(values.get(name, "") is None for name in names):
            raise EnvironmentFailed("ERR unsupported")
        return [[name, values[name]] if name in values else [] for name in names]

    target = assemble(Spec(target="redis", nodes=len(replies), **fields), Path("run")).target
    target.control.ask_all = ask_all
    asyncio.run(target.observe_settings())
    return target


def rows(target: ObservedDatabase, name: str) -> list[Setting]:
    return [each for each in target.describe().settings if each.name == name]


@pytest.fixture(autouse=True)
def in_scratch_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def test_warnings_and_remedies_follow_replies_instead_of_options() -> None:
    strict = observed(ALWAYS | {"min-replicas-to-write": "1"})
    lax = observed(EVERYSEC | {"min-replicas-to-write": "0"}, options=ALWAYS)
    advice, faults = {FSYNC_ALWAYS_ADVICE, MIN_REPLICAS_ADVICE}, ["power", "failover"]
    assert strict.volatile is None
    assert advice.isdisjoint(strict.remedies(faults))
    assert "with appendfsync everysec" in str(lax.volatile)
    assert advice <= {*lax.remedies(faults)}


def test_each_setting_names_its_origin_and_no_password_is_stored() -> None:
    target = observed(EVERYSEC | {"masterauth": "secret"}, options={"appendonly": "YES"})
    assert [each for each in target.describe().settings if each.observed] == [
        Setting("appendonly", "yes", "--option", observed=True),
        Setting("appendfsync", "everysec", "server default", observed=True),
        Setting("save", "", "harness", observed=True),
    ]
    assert target.found_settings == {"n1": EVERYSEC}


def test_a_refused_query_leaves_the_configured_values() -> None:
    target = observed({"save": None}, options={"appendonly": "YES"})
    assert rows(target, "appendonly") == [Setting("appendonly", "yes", "--option")]
    assert "with appendfsync everysec" in str(target.volatile)


def test_one_rejected_name_does_not_hide_the_persistence_settings() -> None:
    assert observed(ALWAYS | {MAX_LAG: None}).found_settings == {"n1": ALWAYS}


def test_values_that_differ_name_their_nodes() -> None:
    target = observed(ALWAYS, EVERYSEC, ALWAYS)
    found = {each.value: each.nodes for each in rows(target, "appendfsync")}
    assert found == {"always": ["n1", "n3"], "everysec": ["n2"]}
    assert target.describe().common_settings.keys() & ALWAYS == {"appendonly", "save"}


@pytest.mark.parametrize(
    ("replicas", "options", "warns"),
    [("1", {}, True), ("0", {}, False), ("1", {MAX_LAG: "2"}, False)],
)
def test_the_shortened_lag_warns_only_where_it_limits_loss(
    replicas: str, options: dict[str, str], warns: bool
) -> None:
    target = observed(ALWAYS | {"min-replicas-to-write": replicas, MAX_LAG: "2"}, options=options)
    assert bool(rows(target, MAX_LAG)[0].warning) == warns


def test_a_hunt_excuses_loss_by_the_settings_in_force() -> None:
    for options, settings, excused in ({}, ALWAYS, False), (ALWAYS, EVERYSEC, True):
        run = RunFacts(spec=Spec(options=options), injections=[("kill", {})], settings=settings)
        assert hunt_config_of("redis").excuses("set", run, lost=True) == excused
