"""The HTML page of a hunt (a fuzzing campaign): its counts, its links and its commands."""

import re
import shlex
from pathlib import Path

import pytest

from harness.campaigns.hunt import page
from harness.campaigns.hunt.campaign import Hunt, HuntOptions, HuntState
from harness.cli import hunt, run_command
from harness.cli.output import screen
from harness.cli.output.hunts import print_hunt
from tests.support.runs.hunts import hunt_of, read_page_text, write_hunt


def test_the_page_counts_runs_and_describes_each_group(tmp_path: Path) -> None:
    path = write_hunt(tmp_path, headline="A lost write on key <b>")
    text = read_page_text(path)
    for part in (
        "1 new failure in 4 runs; 1 run with only losses or anomalies that the design allows",
        "4 runs in 4 s of CPU time: 1 valid, 3 invalid. In 1 invalid run, only checks failed",
        "harness hunt --target memorydb --seed 5 --runs 4",
        "copies: differ 2 runs wrong result A lost write on key <b>",
        "Failed check Replicas converge copies",
        "harness run --seed 7",
        f"pytest {tmp_path}/copies-differ/test_it.py",
        "def test_it():",
        "bank 2 0 2 0 set 2 1 1 0",
    ):
        assert part in text
    links = re.findall(r'<a href="([^"#][^"]*)"', path.read_text())
    assert len(links) == 6
    assert all((tmp_path / link).is_file() for link in links)


@pytest.mark.parametrize("terminal", [False, True])
@pytest.mark.parametrize("field", ["headline", "error"])
def test_each_reason_to_be_unknown_has_a_seed_and_a_command(
    tmp_path, capsys, monkeypatch, field: str, terminal: bool
) -> None:
    runs = [{"verdict": "unknown", field: f"reason {name}"} for name in "abb"]
    state = hunt_of(tmp_path, *runs, unsupported={"workload=set": "set needs SADD"})
    monkeypatch.setattr(screen, "is_terminal", lambda *_, **__: terminal)
    page.write_page(state, tmp_path)
    print_hunt(state, tmp_path)
    page_text = read_page_text(tmp_path / page.PAGE)
    assert "Not tested set needs SADD" in page_text
    for text in (page_text, capsys.readouterr().out):
        assert re.findall(r"(?<!-)seed (\d000)", text) == ["2000", "1000"]
        assert re.findall(r"harness run .*?--seed (\d+)", text) == ["2000", "1000"]


def test_commands_name_files_relative_to_the_stated_directory(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    text = read_page_text(write_hunt(tmp_path / "hunt"))
    assert text.count(str(tmp_path)) == 1
    assert f"work in {tmp_path}." in text
    assert "--resume hunt " in text
    assert "pytest hunt/copies-differ/test_it.py" in text


@pytest.mark.parametrize(
    "options",
    [
        "--target memorydb",
        "--target memorydb --workload register --nemesis none --time-limit 30 --runs 3",
        "--target redis-model --nodes 3 --concurrency 2n --storm --for 90s --until-invalid",
        "--target memorydb --option lease-ms=300 --bug short-backoff --rate 50 --no-shrink",
        "--target memorydb --application 'sleep 1'",
        "--target memorydb --baseline known.toml",
    ],
)
def test_the_command_on_the_page_repeats_the_hunt(
    options: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Options that were set to their defaults stay fixed, and omitted ones stay random."""
    parsed_options: list[HuntOptions] = []

    def plan_only(found: HuntState, *_: object) -> HuntState:
        parsed_options.append(found.asked)
        return found

    monkeypatch.chdir(tmp_path)
    Path("known.toml").write_text('[[known]]\nbug = "a-bug"')
    monkeypatch.setattr(hunt, "_hunt_with_workers", plan_only)
    run_command(["hunt", *shlex.split(options), "--at-once", "1"])
    run_command([*shlex.split(page.command(parsed_options[0]))[1:], "--at-once", "1"])
    assert parsed_options[1] == parsed_options[0]


@pytest.mark.slow
def test_an_interrupted_hunt_has_a_page(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def interrupt(*_: object) -> bool:
        raise KeyboardInterrupt

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(Hunt, "_jobs", interrupt)
    run_command(["hunt", "--target", "memorydb", "--at-once", "1"])
    (path,) = tmp_path.glob(f"results/hunt/2*/{page.PAGE}")
    assert "Interrupted. No run was conclusive" in read_page_text(path)
