"""Redaction hides no output from the checks, and loses none."""

import asyncio
import os
import subprocess
import sys

import pytest

from harness.environments.processes import ProcessManager
from harness.environments.protocol import ProcessSpec
from harness.history.server_logs.crash_reports import find_crashes
from harness.inputs.known_secrets import learn, redact, redact_evidence, redactors, reveal
from harness.inputs.redacted_log import RedactedLog
from tests.support.exploration import amount, random_for

CRASH = "==> aof.c:1234 'cannot write to disk' is not true"
KEY = "-----BEGIN PRIVATE KEY-----\nZq7aB3dE5fG7hJ9kL1mN\n-----END PRIVATE KEY-----"


@pytest.mark.real
@pytest.mark.parametrize("seed", range(amount(6, nightly=100)))
def test_a_secret_that_overlaps_a_crash_message_hides_nothing_from_the_checks(tmp_path, seed):
    rng = random_for(seed)
    start = rng.randint(0, 25)
    secret = CRASH[start : start + rng.randint(10, 24)].strip()
    learn([secret, "=== ASSERTION FAILED"])
    output = f"{KEY}\n=== ASSERTION FAILED ===\n{CRASH}"

    async def read_log():
        manager = ProcessManager(tmp_path, [], lambda: 0)
        await manager.start(ProcessSpec(name="n1", node="n1", argv=["printf", "%s", output]))
        while manager.state("n1") != "dead":
            await asyncio.sleep(0.005)
        return (await manager.logs())["n1"]

    log = asyncio.run(read_log())
    assert log == output
    (crash,) = find_crashes("n1", log.split("\n"), code=1, exited=True)
    assert secret not in crash.quote + crash.cause
    assert reveal(crash.quote) == CRASH  # which decides whether a disk fault excuses the crash
    stored = (tmp_path / "logs/n1/n1.log").read_text()
    assert "Zq7" not in stored
    assert "ASSERTION FAILED" not in stored
    assert stored.count("\n") == redact_evidence(output).count("\n") == output.count("\n")


def test_an_unfinished_line_is_available_while_the_pipe_is_open(tmp_path):
    learn(["Zq7Secret"])
    log = RedactedLog(tmp_path / "log", lambda: redactors().live_logs)
    with log as output:
        os.write(output, b"a\nready: Zq7Secret")
        assert log.read() == "a\nready: Zq7Secret"
        log.finish()
        assert (tmp_path / "log").read_text().startswith("a\nready: (redacted ")
        assert log.read() == "a\nready: Zq7Secret"


@pytest.mark.parametrize(
    "text",
    [
        "hf_model...",
        "npm_install…",
        "pypi-mirror...",
        "ASIA_PACIFIC...",
        "sk-learn-model-of-the-week",
    ],
    ids=range(5),  # PYTEST_CURRENT_TEST would make the text a known secret
)
def test_a_name_that_begins_like_a_token_stays(text):
    assert redact(f"loading {text}") == f"loading {text}"


@pytest.mark.parametrize(("mode", "kept"), [("ab", "old\n"), ("wb", "")])
def test_an_output_to_stdout_keeps_the_other_text_of_its_file(tmp_path, mode, kept):
    path = tmp_path / "log"
    path.write_text("old\n")
    script = (
        "from pathlib import Path; from harness.results.runs import write_whole; print('a'); "
        "write_whole(Path('/dev/stdout'), 'b\\n'); print('c')"
    )
    with path.open(mode) as log:
        subprocess.run([sys.executable, "-uc", script], stdout=log, check=True)
    assert path.read_text() == f"{kept}a\nb\nc\n"
