"""The guard process, which undoes faults when the harness is killed."""

import asyncio
import resource
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.environments import guard
from harness.environments.guard import Guard, clean_leftovers


@pytest.fixture(autouse=True)
def own_journals(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give the test its own directory for the guard process's journals of cleanup commands."""
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    return guard.journal_directory()


def touch(path: Path) -> list[str]:
    return ["touch", str(path)]


@pytest.fixture
def process(own_journals: Path) -> Iterator[subprocess.Popen[str]]:
    argv = [sys.executable, "-m", "harness.environments.guard", str(own_journals / "j.jsonl")]
    started = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    yield started
    started.kill()
    started.wait()
    for pipe in (started.stdin, started.stdout):
        pipe.close()


def send_to_guard(process: subprocess.Popen[str], line: str) -> None:
    process.stdin.write(line + "\n")
    process.stdin.flush()
    assert process.stdout.readline() == "ok\n"


@pytest.mark.real
def test_guard_runs_registered_cleanups_but_not_withdrawn_ones(
    tmp_path: Path, own_journals: Path
) -> None:
    async def main() -> None:
        one = Guard(tmp_path / "guard.log")
        await one.open()
        await one.register("a", touch(tmp_path / "a"))
        await one.register("b", touch(tmp_path / "b"))
        await one.register("b", touch(tmp_path / "b again"))
        await one.register("c", touch(tmp_path / "c"))
        await one.withdraw("c")
        assert not (tmp_path / "a").exists()
        await one.close()

    asyncio.run(main())
    created = {path.name for path in tmp_path.iterdir() if path.is_file()}
    assert created == {"guard.log", "a", "b again"}
    assert list(own_journals.iterdir()) == []


@pytest.mark.real
def test_guard_cleans_up_despite_a_full_disk(tmp_path: Path, own_journals: Path) -> None:
    """The guard process cannot write its cleanup commands to disk, but still has them in memory."""
    process = subprocess.Popen(
        [sys.executable, "-m", "harness.environments.guard", str(own_journals / "j.jsonl")],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0)),
    )
    send_to_guard(process, f'{{"key":"a","argv":["touch","{tmp_path}/a"]}}')
    process.communicate()
    assert process.returncode == 0
    assert (tmp_path / "a").exists()


@pytest.mark.real
def test_a_failed_cleanup_command_is_retried(
    tmp_path: Path, process: subprocess.Popen[str]
) -> None:
    script = f"[ -e {tmp_path}/first ] || {{ touch {tmp_path}/first; exit 1; }}; touch {tmp_path}/x"
    send_to_guard(process, f'{{"key":"a","argv":["sh","-c","{script}"]}}')
    process.stdin.close()
    assert process.wait(20) == 0
    assert (tmp_path / "x").exists()


@pytest.mark.real
def test_clean_leftovers_runs_the_journal_of_a_killed_guard(
    tmp_path: Path, own_journals: Path, process: subprocess.Popen[str]
) -> None:
    send_to_guard(process, f'{{"key":"a","argv":["touch","{tmp_path}/a"]}}')
    # A guard process that is still running keeps its cleanup commands to itself.
    assert clean_leftovers() == []
    assert not (tmp_path / "a").exists()
    assert '"touch"' in guard.live_journal_text()
    process.kill()
    process.wait()
    reported: list[str] = []
    assert clean_leftovers(on_cleaned=reported.append) == []
    assert reported == ["cleaned up after an earlier run: a"]
    assert (tmp_path / "a").exists()
    assert list(own_journals.iterdir()) == []


@pytest.mark.real
def test_failed_cleanup_is_reported_and_stays_in_the_journal(
    own_journals: Path, process: subprocess.Popen[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(guard, "RETRY_DELAY_S", 0.01)
    send_to_guard(process, '{"key":"a","argv":["false"]}')
    process.kill()
    process.wait()
    assert len(clean_leftovers()) == 1
    assert "false failed" in clean_leftovers()[0]
    assert (own_journals / "j.jsonl").exists()


@pytest.mark.real
def test_guard_survives_terminal_signals(tmp_path: Path, process: subprocess.Popen[str]) -> None:
    send_to_guard(process, f'{{"key":"a","argv":["touch","{tmp_path}/a"]}}')
    for number in (1, 2, 15):
        process.send_signal(number)
    time.sleep(0.1)
    assert process.poll() is None
    process.stdin.close()
    process.wait(10)
    assert (tmp_path / "a").exists()


def test_tests_do_not_see_the_journals_of_the_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()  # the fixture `own_journals`
    in_child = "from harness.environments.guard import journal_directory as d; print(d())"
    printed = subprocess.check_output([sys.executable, "-c", in_child], text=True)
    assert Path(printed.strip()) == guard.journal_directory()
    assert guard.journal_directory().parent.name.startswith("harness-tests-")
