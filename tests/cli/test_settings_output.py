"""The terminal and the report show the settings in force."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from harness.cli import run_command
from harness.cli.output.verdict import print_verdict
from harness.history.record import Replacement, Setting
from harness.results import Run
from tests.support.runs.samples import XSS_PAYLOAD


@pytest.mark.system
def test_settings_and_replacements_are_shown_with_their_origins(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    options = (
        "--target redis-model --env simulated --workload set --nemesis partition --time-limit 4 "
        "--rate 50 --seed 1 --option min-replicas-to-write=1"
    )
    run_command(["run", *options.split()])
    assert "warning   the harness set min-replicas-max-lag to 2;" in capsys.readouterr().out

    run = Run((tmp_path / "results" / "latest").resolve())
    record = run.read_record()
    assert Setting("min-replicas-to-write", "1", "--option") in record.target.settings
    replaced = [Replacement("replicaof", f"{XSS_PAYLOAD}:7", "the run has its own nodes")]
    run.write_record(replace(record, target=replace(record.target, replaced=replaced)))
    print_verdict(run.read_results(), run, run.read_record())
    assert "replaced  replicaof" in capsys.readouterr().out

    run_command(["report", str(run.path)])
    section = run.report.read_text().partition('<h2 id="settings">')[2].partition("</section>")[0]
    for text in "min-replicas-max-lag", ">harness<", "(not observed)", "&lt;/script&gt;:7":
        assert text in section
