"""A gate that is applied to a finished run has the output of the same gate stored in the run."""

import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.cli import run_command
from harness.cli.output.results import Outputs
from harness.history.results import Results
from harness.results import Run
from tests.outputs.store import ARCHIVE as OUTPUTS
from tests.stored.make_pass_rules import SAMPLES_BY_RELEASE
from tests.support.exploration import soak_except
from tests.support.runs.archives import archived_run_names, unpack_archive

pytestmark = pytest.mark.slow

RELEASE = "4810e0437"
PASS_RULES = Path(__file__).with_name(f"pass-rules-{RELEASE}.tar.xz")
SAMPLES = [*archived_run_names(OUTPUTS), *SAMPLES_BY_RELEASE[RELEASE]]


@pytest.fixture(scope="module")
def samples(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("samples")
    unpack_archive(OUTPUTS, folder / "outputs")
    unpack_archive(PASS_RULES, folder / "rules")
    return folder


def gates_to_try(results: Results) -> list[str]:
    """Return the checks that fail only on request, and one that passes."""
    on_request = [
        name
        for name, check in results.claims.items()
        if check.as_required().valid is False and not (check.judged and check.valid is False)
    ]
    return [*on_request, "crashes"]


def store_gate(run: Run, gate: str) -> None:
    record = run.read_record()
    requirements = replace(record.requirements, gate=(gate,))
    spec = replace(record.spec, gate=(gate,))
    run.write_record(replace(record, spec=spec, requirements=requirements))


def printed_as_run(results: Results, run: Run, form: str, capsys) -> str:
    outputs = Outputs(form=form)
    outputs.add(outputs.announce_runs("run"), results, run)
    return capsys.readouterr().out


@pytest.mark.parametrize("name", soak_except(SAMPLES, "unconfirmed-write"))
def test_a_late_gate_prints_what_a_stored_gate_prints(name, samples, tmp_path, monkeypatch, capsys):
    original = next(samples.glob(f"rules/{name}/*/*Z"), samples / "outputs" / name)
    for copy in ("late", "stored"):
        shutil.copytree(original, tmp_path / copy / "run")
    run = Run(Path("run"))
    monkeypatch.chdir(tmp_path / "late")
    checked = pipeline.recheck_run(run)
    results_file = Path("run/results.json").read_bytes()
    for gate in gates_to_try(checked.results):
        monkeypatch.chdir(tmp_path / "late")
        late = run_command(["check", "run", "--gate", gate]), capsys.readouterr()
        run_command(["check", "run", "--gate", gate, "--json"])
        late_headline = json.loads(capsys.readouterr().out)["headline"]
        assert Path("run/results.json").read_bytes() == results_file

        monkeypatch.chdir(tmp_path / "stored")
        store_gate(run, gate)
        assert (run_command(["check", "run"]), capsys.readouterr()) == late, gate
        results = pipeline.recheck_run(run).results
        text = printed_as_run(results, run, "text", capsys)
        document = json.loads(printed_as_run(results, run, "json", capsys))
        assert printed_as_run(pipeline.explained_for(checked, [gate]), run, "text", capsys) == text

        # `harness check` has another layout than `harness run`, but the same headline and story.
        code, output = late[0], " ".join(late[1].out.split())
        assert (code, late_headline) == (document["exit_code"], document["headline"])
        for line in (document["headline"], *document["story"]):
            assert " ".join(line.split()) in output, gate
        assert " ".join(document["headline"].split()) in " ".join(text.split())
