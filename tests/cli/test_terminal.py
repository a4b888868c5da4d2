"""Output on a terminal is wrapped, and ends with the outcome."""

import contextlib
import io
import os
import pty
import re
import select
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import msgspec
import pytest

from harness import pipeline
from harness.campaigns.hunt import campaign
from harness.campaigns.hunt.campaign import HuntOptions, HuntState
from harness.campaigns.hunt.groups import PROGRESS, Group
from harness.campaigns.matrix import run_matrix
from harness.campaigns.selftest import SearchResult
from harness.campaigns.workers import pack
from harness.cli import interrupts, matrix, run_command
from harness.cli.output import matrix as matrix_output
from harness.cli.output import screen, text
from harness.cli.output.hunts import HuntProgress, print_bug, print_hunt, print_selftest
from harness.cli.output.verdict import print_verdict
from harness.errors import UsageError
from harness.history.results import Verdict
from harness.judging.checked_run import CheckedRun
from harness.results import Run, find_run
from harness.results.listing import entries
from harness.running.events import PhaseBegan
from harness.violations.titles import title

RUN = "run --target redis-model --env simulated --workload set --rate 100 --seed 1"
VALID = f"{RUN} --time-limit 1"
INVALID = f"{RUN} --nemesis partition,failover --time-limit 4"
RULE = "=" * 80
COLOURS = re.compile(r"\x1b\[[\d;]*m")


class FakeTerminal(io.StringIO):
    """A stream that claims to be a terminal. One test below uses a real pseudo-terminal."""

    def isatty(self) -> bool:
        return True


@contextlib.contextmanager
def fake_terminal() -> Iterator[FakeTerminal]:
    """Send standard output and standard error to a terminal of 80 by 24."""
    with pytest.MonkeyPatch.context() as patched:
        stream = FakeTerminal()
        for name, value in {"TERM": "xterm", "COLUMNS": "80", "LINES": "24"}.items():
            patched.setenv(name, value)
        patched.setattr(sys, "stdout", stream)
        patched.setattr(sys, "stderr", stream)
        yield stream


def screen_lines(written: str) -> list[str]:
    """Return the lines that stay on the screen, without colours and erased progress."""
    lines = COLOURS.sub("", written).replace("\r\n", "\n").split("\n")
    *shown, prompt = (line.rpartition(text.ERASE)[2] for line in lines)
    assert prompt == ""
    return shown


def run_on_terminal(command: str) -> tuple[int, list[str]]:
    with fake_terminal() as stream:
        code = run_command(shlex.split(command))
    return code, screen_lines(stream.getvalue())


def lines_printed_by(print_it: Callable[[], None]) -> list[str]:
    with fake_terminal() as stream:
        print_it()
    return screen_lines(stream.getvalue())


def closing_block(lines: list[str]) -> str:
    """Return the text below the last horizontal rule, and assert that it fits on the screen."""
    block = lines[len(lines) - lines[::-1].index(RULE) :]
    assert 0 < len(block) < 20
    assert all(line.startswith(" " * screen.INDENT) for line in block[1:])
    return join_lines(block)


def join_lines(lines: list[str]) -> str:
    """Join lines with single spaces, so that assertions do not depend on line wrapping."""
    return " ".join(" ".join(lines).split())


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("NO_COLOR", raising=False)
    return tmp_path


@pytest.fixture(scope="module")
def invalid(tmp_path_factory: pytest.TempPathFactory) -> Run:
    """A finished run whose verdict is invalid."""
    results = tmp_path_factory.mktemp("results")
    assert run_command([*INVALID.split(), "--quiet", "--results", str(results)]) == 1
    return find_run(results / "latest")


@pytest.mark.system
def test_failures_are_shown_in_full_and_passed_checks_are_counted(invalid: Run) -> None:
    results, record = invalid.read_results(), invalid.read_record()
    lines = lines_printed_by(lambda: print_verdict(results, invalid, record))
    assert lines[0].startswith("invalid  redis-model set, faults partition,failover, seed 1")
    shown = join_lines(lines)
    assert shown.count(results.headline) == 1
    assert join_lines(list(results.claims["set"].transcript)) in shown
    for name in ("set", "linearizable"):  # both have found the same lost write
        assert f"invalid {name}: shown above (basis: proof)" in shown
    assert re.search(r"tested \d+ checks passed \(-v shows all\)", shown)
    assert "copies" not in shown
    assert lines[-2:] == [f"report  {invalid.report}", f"again   {record.command}"]
    copyable = ("again", "rep", "harness shrink")
    assert all(len(line) <= 80 for line in lines if not line.lstrip().startswith(copyable))


@pytest.mark.system
def test_a_valid_run_fits_on_the_screen_and_shows_its_scope() -> None:
    code, lines = run_on_terminal(VALID)
    assert (code, lines[0].split()[0]) == (0, "valid")
    assert lines[-1].startswith("passed (exit code 0): valid")
    assert re.search(r"tested \d+ checks passed .*; successful operations: ", join_lines(lines))
    assert sum(len(line) // 80 + 1 for line in lines) < 24


@pytest.mark.system
def test_long_failures_are_wrapped_whole_and_text_is_not_markup(invalid: Run) -> None:
    why = "[red]key[/red] :smile: \x1b[8m 漢字 " + "word " * 900 + "end"
    claims = {"my-check": Verdict(valid=False, why=why)}
    results = msgspec.structs.replace(invalid.read_results(), claims=claims, why=why, headline=None)
    lines = lines_printed_by(lambda: print_verdict(results, invalid, invalid.read_record()))
    assert "invalid my-check: " + why.replace("\x1b", r"\x1b") in join_lines(lines)
    assert r"[red]key[/red] :smile: \x1b[8m" in next(line for line in lines if "key" in line)
    assert all(len(line) + 2 * ("漢" in line) <= 80 for line in lines if "word" in line)


def test_long_words_and_quoted_commands_are_not_broken() -> None:
    path, command = "/a" * 60, "`harness run --target redis --nemesis kill`"
    lines = lines_printed_by(lambda: screen.echo_prose(f"see {path} {'and ' * 15}{command} now"))
    assert lines == ["see", path, ("and " * 15).strip(), f"{command} now"]


@pytest.mark.system
def test_verbose_shows_every_check_and_no_color_removes_colours(
    invalid: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    for no_color in ("", "1"):
        monkeypatch.setenv("NO_COLOR", no_color)
        with fake_terminal() as stream:
            assert run_command(["check", str(invalid.path), "-v"]) == 1
        assert bool(COLOURS.search(stream.getvalue())) == (not no_color)
    assert f"{text.ERASE}checking 1 of " in stream.getvalue()
    lines = screen_lines(stream.getvalue())
    assert closing_block(lines).startswith("invalid ")
    for name, check in invalid.read_results().claims.items():
        decided = check.judged and check.valid != "unknown"
        assert f"{title(name, decided)} [{name}]" in join_lines(lines)
    assert "measured Data corruption [damage]" in join_lines(lines)


@pytest.mark.system
def test_piped_output_begins_with_the_verdict(capsys: pytest.CaptureFixture[str]) -> None:
    assert run_command([*VALID.split(), "-v"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].startswith("valid  redis-model set, faults none, seed 1")
    assert [line[:8] for line in lines[-3:]] == ["report  ", "again   ", "replay  "]
    assert lines[-2] == f"again   {find_run(Path('results/latest')).read_record().command}"
    assert any(re.fullmatch(r"  valid     copies: .* \[Replicas converge\]", x) for x in lines)


@pytest.mark.system
def test_quiet_is_one_line_on_a_terminal_too() -> None:
    code, (line,) = run_on_terminal(f"{VALID} --quiet")
    assert (code, line[:22]) == (0, "valid  redis-model set")


@pytest.mark.system
def test_several_runs_end_with_the_first_failure() -> None:
    Path("known.toml").write_text('[[known]]\nclaim = "*"')
    code, lines = run_on_terminal(f"{INVALID} --test-count 2 --baseline known.toml")
    assert code == 0
    assert closing_block(lines).startswith("passed 2 runs: 2 invalid Worst run (")
    assert "The run passes because the baseline accepts" in closing_block(lines)
    assert "Invalid seeds: 1 and 2." in closing_block(lines)
    assert [line for line in lines if line.startswith("again")][-1].endswith("--seed 1")


@pytest.mark.system
def test_other_commands_end_with_their_verdict(invalid: Run) -> None:
    for command, code, verdict in (
        (f"replay {invalid.path}", 0, "identical "),
        (f"compare {invalid.path} {invalid.path}", 0, "not worse 1 test"),
        (f"check {invalid.path} missing", 254, "error 2 histories: 1 error, 1 invalid"),
        ("matrix --target redis-model -- --env simulated --time-limit 1", 0, "valid 1 run: 1 val"),
    ):
        found, lines = run_on_terminal(command)
        assert (found, closing_block(lines)[: len(verdict)]) == (code, verdict), command


@pytest.mark.system
def test_a_hunt_and_a_selftest_end_with_their_verdict(invalid: Run, folder: Path) -> None:
    command = invalid.read_record().command
    group = Group(
        claim="set",
        kind="set",
        folder="set",
        headline="A lost write",
        command=command,
        number=0,
        spent_s=1.0,
        times=2,
    )
    options = HuntOptions(spec=invalid.read_record().spec, fixed=[], simulated=True)
    found = HuntState(
        asked=options, verdicts={"valid": 1, "invalid": 2, "unknown": 0}, groups=[group]
    )
    lines = lines_printed_by(lambda: print_hunt(found, folder))
    assert closing_block(lines).startswith("invalid redis-model, 3 runs in 0 s: 1 valid, 2 invalid")
    assert lines[0] == "invalid   1 new failure"
    assert "The worst new failure: set" in closing_block(lines)
    assert f"again     {command}" in lines

    searches = [
        SearchResult(bug="a", found=True, claims=["set"]),
        SearchResult(bug="b", found=False),
    ]
    assert lines_printed_by(lambda: print_bug(searches[1]))[0].startswith(
        "missed    b: triggered 0 times"
    )
    lines = lines_printed_by(lambda: print_selftest("memorydb", searches))
    assert closing_block(lines) == "failed memorydb: found 1 of 2 deliberate bugs Not found: b."


@pytest.mark.parametrize("verdict", ["unknown", "invalid"])
def test_an_interrupted_hunt_is_never_valid(
    folder: Path, monkeypatch: pytest.MonkeyPatch, verdict: str
) -> None:
    def interrupted(hunt: campaign.Hunt, workers: object) -> None:
        hunt._state.verdicts["valid"] = 3
        if verdict == "invalid":
            hunt._state.groups = [
                Group(
                    claim="set",
                    kind="set",
                    folder="set",
                    headline="Lost",
                    command="harness run",
                    number=0,
                    spent_s=1.0,
                )
            ]
        campaign.STATE.write(hunt._folder, hunt._state)
        raise KeyboardInterrupt

    monkeypatch.setattr(campaign.Hunt, "run", interrupted)
    code, lines = run_on_terminal("hunt --target redis-model --at-once 1")
    assert code == 130
    assert re.search(f"{RULE} {verdict} redis-model, 3 runs .* Interrupted. ", join_lines(lines))
    (page,) = folder.glob("results/hunt/2*/index.html")
    assert f'<p class="head-run"><span class="tag {verdict}">' in page.read_text()
    assert "<h1>Interrupted. " in page.read_text()


@pytest.mark.system
def test_a_matrix_quotes_control_characters_in_its_commands(
    invalid: Run, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    root = invalid.path.parent
    found = entries(root)
    record = msgspec.structs.replace(invalid.read_record(), command="harness run --plan 'a\tb'")
    monkeypatch.setattr(Run, "read_record", lambda run: record)
    matrix_output._print_plain(found, root)
    lines = lines_printed_by(lambda: matrix_output._print_for_terminal(found, root))
    for output in (capsys.readouterr().out.splitlines(), lines):
        assert r"again harness run --plan $'a\tb'" in join_lines(output)


@pytest.mark.system
def test_an_interrupted_matrix_is_never_valid(monkeypatch: pytest.MonkeyPatch) -> None:
    def first_only(*arguments: object) -> Iterator[object]:
        yield next(run_matrix(*arguments))
        raise KeyboardInterrupt

    monkeypatch.setattr(matrix, "run_matrix", first_only)
    options = "--target redis-model --seeds 2 --jobs 1 -- --env simulated --time-limit 1"
    code, lines = run_on_terminal(f"matrix {options}")
    assert code == 130
    assert f"{RULE} unknown 1 of 2 runs finished: 1 valid Interrupted." in join_lines(lines)


@pytest.mark.system
def test_a_hunt_shows_the_progress_of_minimizing(
    invalid: Run, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    progress = folder / "set" / PROGRESS
    progress.parent.mkdir()
    found = HuntState(asked=HuntOptions(spec=invalid.read_record().spec, fixed=[], simulated=True))

    def shrink(run: Run, into: Run, say: Callable[[str], None], **_: object) -> None:
        say("attempt 7: 2 faults")
        deadline = time.monotonic() + 60
        while "minimizing 1 failure (attempt 7)  " not in stream.getvalue():
            assert time.monotonic() < deadline
            time.sleep(0.01)
        raise UsageError("the run does not fail again")

    monkeypatch.setattr(campaign, "shrink", shrink)
    monkeypatch.setattr(text, "SHOW_ELAPSED_AFTER_S", 0)
    monkeypatch.setattr(text, "REFRESH_INTERVAL_S", 0.01)
    with fake_terminal() as stream, text.LiveLine() as line:
        HuntProgress(line, folder).on_progress(found, 1)
        assert campaign.shrink_job(pack(progress.parent), None, progress).files is None
    assert not progress.exists()


@pytest.fixture
def ctrl_c(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[], None]]:
    """Return a function that presses Ctrl-C. Presses in quick succession all count."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    monkeypatch.setattr(interrupts, "DUPLICATE_SIGINT_WINDOW_S", -1)
    yield lambda: signal.raise_signal(signal.SIGINT)
    assert signal.signal(signal.SIGINT, before) is signal.default_int_handler


@pytest.fixture
def while_checking(
    ctrl_c: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> Callable[[int], None]:
    """Return a function that schedules a number of Ctrl-C presses for the start of the checks."""
    judge = pipeline.judge

    def schedule(presses: int) -> None:
        def interrupted(*args: object, **options) -> CheckedRun:
            for _ in range(presses):
                ctrl_c()
            return judge(*args, **options)

        monkeypatch.setattr(pipeline, "judge", interrupted)

    return schedule


@pytest.mark.system
@pytest.mark.parametrize("phase", ["cleanup", "checks"])
def test_a_complete_run_is_reported_as_usual_despite_ctrl_c(
    while_checking: Callable[[int], None],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    phase: str,
) -> None:
    execute = pipeline.execute

    def interrupted(*args: object, **named: object) -> None:
        execute(*args, **named)
        raise KeyboardInterrupt

    if phase == "cleanup":
        monkeypatch.setattr(pipeline, "execute", interrupted)
    else:
        while_checking(1)
    assert run_command([*VALID.split(), "--junit", "j.xml"]) == 0
    out, err = capsys.readouterr()
    assert out.startswith("valid ")
    assert "interrupted" not in err + Path("j.xml").read_text()


@pytest.mark.system
def test_ctrl_c_during_the_checks_skips_the_remaining_runs(
    while_checking: Callable[[int], None],
) -> None:
    while_checking(1)
    code, lines = run_on_terminal(f"{VALID} --test-count 3 --junit j.xml")
    assert (code, closing_block(lines)) == (130, "unknown 1 run finished: 1 valid Interrupted.")
    assert "interrupted after 1 run; the remaining runs" in Path("j.xml").read_text()


@pytest.mark.system
def test_a_second_ctrl_c_aborts_the_checks(while_checking: Callable[[int], None]) -> None:
    while_checking(2)
    code, lines = run_on_terminal(f"{VALID} --junit j.xml")
    assert code == 130
    assert "interrupted" in Path("j.xml").read_text()
    assert lines[-1].startswith("harness: interrupted before a verdict; check the history")


def test_a_second_ctrl_c_during_cleanup_skips_the_checks(ctrl_c: Callable[[], None]) -> None:
    cancelled = []
    with interrupts.Interrupts(lambda: None) as counter:
        signal.signal(signal.SIGINT, lambda *_: cancelled.append(True))  # as asyncio does
        counter.listen(None)
        ctrl_c()
        assert cancelled == [True]
        for stop in (ctrl_c, counter.before_checking):
            with pytest.raises(KeyboardInterrupt):
                stop()


@pytest.mark.parametrize(
    ("before", "after", "aborts"),
    [
        (["read-traffic"], ["parse-traffic"], True),
        (["read-traffic", "check"], [], True),
        (["read-traffic", "stop"], ["check"], True),
        (["read-traffic", "parse-traffic"], ["write-traffic"], False),
        (["apply"], ["read-traffic", "check"], False),
        (["drive", "check"], [], False),
    ],
)
def test_the_first_ctrl_c_aborts_only_the_check_of_a_recording(
    ctrl_c: Callable[[], None],
    monkeypatch: pytest.MonkeyPatch,
    before: list[str],
    after: list[str],
    aborts: bool,
) -> None:
    monkeypatch.setattr(interrupts, "CHECK_GRACE_S", 600)
    with interrupts.Interrupts(lambda: None) as counter:
        signal.signal(signal.SIGINT, lambda *_: None)  # as asyncio does
        actions = {"ctrl-c": ctrl_c, "check": counter.before_checking}
        for step in *before, "ctrl-c", *after:
            actions.get(step, partial(counter.listen, PhaseBegan(step)))()
        timer = counter._abort_timer
        assert (timer is not None and not timer.finished.is_set()) == aborts
        if aborts:
            with pytest.raises(KeyboardInterrupt):
                timer.function(*timer.args)


def test_one_interruption_that_arrives_twice_counts_once(
    ctrl_c: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(interrupts, "DUPLICATE_SIGINT_WINDOW_S", 60)
    with interrupts.Interrupts(lambda: None) as counter:
        counter.before_checking()
        ctrl_c()
        ctrl_c()
    assert counter.count == 1


@pytest.mark.system
def test_ctrl_c_on_a_real_terminal_prints_a_verdict() -> None:
    controller, device = pty.openpty()
    process = subprocess.Popen(
        [sys.executable, "-m", "harness", *RUN.split(), "--time-limit", "3600"],
        stdin=device,
        stdout=device,
        stderr=device,
        env={**os.environ, "TERM": "xterm", "COLUMNS": "80", "LINES": "24"},
    )
    os.close(device)
    written, sent = b"", False
    try:
        with contextlib.suppress(OSError):  # Linux reports the end of the output as an error
            while select.select([controller], [], [], 60)[0] and (new := os.read(controller, 4096)):
                written += new
                if not sent and b"ops/s" in written:
                    sent = True
                    process.send_signal(signal.SIGINT)
        assert process.wait(60) == 130, written
    finally:
        process.kill()
        process.wait()
        os.close(controller)
    lines = screen_lines(written.decode())
    assert re.search(r"unknown redis-model .* Interrupted\. No check failed", join_lines(lines))
    assert "harness: interrupted; the report of the partial run" in join_lines(lines[-3:])
