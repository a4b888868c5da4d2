"""`full-disk` with other exhausted resources exposes real bugs, and no correct server fails."""

from itertools import chain
from pathlib import Path

import pytest

from harness.account.faults import Faults
from harness.history.events import Crashed
from harness.nemesis.disk import FullDisk
from tests.simulation.real_servers.binaries import REDIS_7, VALKEY, binary_named
from tests.simulation.real_servers.runs import effective_faults, failed_checks, fault, run_on
from tests.support.runs.real import DURABLE

pytestmark = pytest.mark.simulated_servers


@pytest.mark.parametrize(("server", "aborts"), [(VALKEY, True), (REDIS_7, False)])
def test_only_valkey_aborts_after_a_failed_fork(server: str, aborts: bool, tmp_path: Path) -> None:
    checked = run_on(
        binary_named(server),
        tmp_path,
        fault("full-disk", 0.2, 9, victim="n1", lacks="forks"),
        *(fault("resync", at_s, at_s + 0.5, victim="n1", ms=100) for at_s in (0.5, 2, 3.5, 5, 6.5)),
        nodes=2,
        time_limit_s=10,
        rate=10,
        options={**DURABLE, "repl-diskless-sync": "yes"},
    )
    assert "full-disk" in effective_faults(checked)
    assert failed_checks(checked) == ({"crashes"} if aborts else set())
    crashes = checked.recorded.events.of(Crashed)
    assert any("rdb_pipe_read" in each.what.cause for each in crashes) == aborts
    shortage = next(each for each in Faults.of(checked.recorded) if each.fault == "full-disk")
    assert FullDisk.describe(shortage.details)[0] == "n1 sometimes could not fork"


@pytest.mark.parametrize(("lacks", "loses_base"), [("directory-syncs", True), ("pipes", False)])
def test_a_failed_directory_sync_deletes_the_base_file(
    lacks: str, loses_base: bool, tmp_path: Path
) -> None:
    """A rewrite syncs the directory when it begins and when it ends, and only the second sync
    must fail. The next rewrite would repair the manifest, so a kill follows each one."""
    begins_s = 0.2 if loses_base else -0.1  # the pipe is created when the rewrite begins
    rounds = (
        (
            fault("rewrite", at_s, at_s + 0.1, victim="n1", ms=400),
            fault("full-disk", at_s + begins_s, at_s + 1, victim="n1", lacks=lacks),
            fault("kill", at_s + 1.4, at_s + 1.5, victim="n1"),
        )
        for at_s in range(1, 13, 2)
    )
    faults = sorted(chain.from_iterable(rounds), key=lambda each: each.at_s)
    checked = run_on(
        binary_named(REDIS_7), tmp_path, *faults, nodes=1, time_limit_s=13, rate=10, options=DURABLE
    )
    assert "full-disk" in effective_faults(checked)
    assert failed_checks(checked) == ({"crashes"} if loses_base else set())
    causes = [each.what.cause for each in checked.recorded.events.of(Crashed)]
    assert any("Unable to obtain the AOF file" in each for each in causes) == loses_base
