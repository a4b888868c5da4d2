"""The conclusion under a configuration's table follows from its rows."""

import pytest

from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from harness.inputs.safe_steps import safe_steps
from harness.report.pooled.table import Row, Scenario
from harness.report.variant_conclusion import conclude_variants
from tests.support.variant_tables import EVICTED, NO_FAILOVER, row, with_verdict


def conclude(nodes=1, findings=(), **scenarios) -> str:
    tables = [
        Scenario(title, [row(name, lost, nodes, findings) for name, lost in rows.items()])
        for title, rows in scenarios.items()
    ]
    return "\n".join(conclude_variants(tables))


def test_the_smallest_change_is_chosen_whatever_its_position() -> None:
    text = conclude(crash={"as it is": 5, "always": 0, "appendonly yes": 0}, stop={"as it is": 0})
    assert text == (
        'On a single server, r.conf lost acknowledged writes in "crash", but none in "stop". '
        'The smallest change that lost none is "appendonly yes".\n'
        f'To apply "appendonly yes": {safe_steps({"appendonly": "yes"})}.'
    )


def test_a_change_must_lose_nothing_in_any_of_its_scenarios() -> None:
    text = conclude(
        crash={"as it is": 5, "appendonly yes": 0, "always": 0},
        power={"as it is": 0, "appendonly yes": 1, "always": 0},
    )
    assert 'lost none is "always" (appendonly yes; appendfsync always).\nTo apply "always"' in text


def test_a_variant_that_needs_repair_is_no_remedy_but_gets_one() -> None:
    rows = [row(name, 0, 1, crash="data-refused") for name in ("as it is", "appendonly yes")]
    assert conclude_variants([Scenario("power", [*rows, row("always", 0, 1)])])[0] == (
        'On a single server, r.conf left a node unable to start in "power". The smallest change '
        'that let every node restart is "always" (appendonly yes; appendfsync always).'
    )
    text = conclude_variants([Scenario("power", rows)])[0]
    assert text.endswith("No other variant of r.conf avoided every loss and failed restart.")


def test_a_repair_that_no_variant_avoids_does_not_hide_the_remedy_for_a_loss() -> None:
    crash = Scenario("crash", [row("as it is", 5, 1), row("always", 0, 1)])
    rows = [row("as it is", 5, 1), row("always", None, 1, crash="data-refused")]
    text = conclude_variants([crash, Scenario("power", rows)])[0]
    assert 'The smallest change that lost none in "crash" is "always"' in text
    assert text.endswith('avoided every loss and failed restart in "power".')


def test_an_unknown_row_is_neither_safe_nor_a_remedy() -> None:
    text = conclude(crash={"as it is": 5, "always": None}, power={"as it is": None})
    assert 'It is unknown whether r.conf loses writes in "power".' in text
    assert "smallest" not in text


def test_another_database_is_no_change_of_the_file() -> None:
    text = conclude(nodes=3, split={"as it is": 5, "always": 5, "MemoryDB": 0})
    assert text.splitlines()[0].endswith("No other variant of r.conf avoided every loss.")


def test_eviction_has_its_own_remedy() -> None:
    text = conclude(
        crash={"as it is": 5, "always": 0}, memory={"as it is": EVICTED, "noeviction": 0}
    )
    assert 'lost none in "crash" is "always"' in text
    assert 'lost none in "memory" is "noeviction" (maxmemory-policy noeviction).' in text


def test_an_eviction_that_no_row_shows_is_stated() -> None:
    finding = ConfigFinding(kind=Kind.EVICTS_EXPIRING_KEYS, origin="r.conf:2", text="")
    assert "evicts keys with a TTL" in conclude(findings=[finding], memory={"as it is": 0})


def test_a_repaired_deployment_is_not_reassured() -> None:
    finding = ConfigFinding(
        kind=Kind.RENAMED_COMMAND, origin="r.conf:3", text="", effect=Effect.NO_FAILOVER
    )
    assert conclude(nodes=3, findings=[finding], crash={"as it is": 0}) == (
        "On 3 nodes, no failover is possible with these files because of r.conf:3. "
        'With the harness\'s repair, r.conf lost no acknowledged write in "crash".'
    )


def test_a_selected_variant_is_not_taken_for_the_file() -> None:
    assert 'r.conf with "always" lost no acknowledged write' in conclude(crash={"always": 0})


def test_the_cost_in_availability_is_stated() -> None:
    rows = [row("as it is", 5, 3), row("WAIT 2", 0, 3, available=0.1)]
    (text,) = conclude_variants([Scenario("split", rows)])
    assert '(clients send "WAIT 2" after each write)' in text
    assert text.endswith("from 90% to 10%.")


def test_a_loss_that_the_settings_allow_is_stated() -> None:
    original = row("as it is", 0, 1)
    original.record.volatile = "the servers run with appendfsync everysec"
    (text,) = conclude_variants([Scenario("crash", [original])])
    assert 'still allow a loss in "crash"' in text


def test_a_row_without_its_failover_supports_no_conclusion() -> None:
    text = conclude(3, isolation={"as it is": NO_FAILOVER})
    assert text == 'On 3 nodes, r.conf was not tested in "isolation", because no failover occurred.'
    text = conclude(3, isolation={"as it is": 5, "WAIT 2": NO_FAILOVER})
    assert "No other tested variant of r.conf avoided every loss." in text


def test_a_single_server_needs_no_failover() -> None:
    assert "lost no acknowledged write" in conclude(1, crash={"as it is": NO_FAILOVER})


@pytest.mark.parametrize("verdict", ["error", "unknown"])
def test_a_run_without_evidence_supports_no_conclusion(verdict) -> None:
    def without_evidence(name: str) -> Row:
        return with_verdict(row(name, 0, 3), verdict)

    def conclusion(*restart: Row) -> str:
        split = [row("as it is", 5, 3), row("WAIT 2", 0, 3)]
        tables = [Scenario("restart", restart), Scenario("split", split)]
        return " ".join(conclude_variants(tables))

    assert "smallest change" in conclusion(row("as it is", 0, 3), row("WAIT 2", 0, 3))
    assert "smallest change" not in conclusion(row("as it is", 0, 3), without_evidence("WAIT 2"))
    text = conclusion(without_evidence("as it is"), row("WAIT 2", 0, 3))
    assert 'unknown whether r.conf loses writes in "restart"' in text
