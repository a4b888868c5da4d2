"""How `harness doctor` reports the programs that it probes."""

from pathlib import Path

import pytest

from harness.cli import doctor


@pytest.mark.parametrize(
    ("script", "expected_result"),
    [
        ("echo one; echo two", (True, "one")),
        ("echo why >&2; exit 3", (False, "why")),
        ("exit 3", (False, "")),
    ],
)
def test_doctor_reports_first_output_line_of_a_program(
    script: str, expected_result: tuple[bool, str]
) -> None:
    assert doctor._run_probe_command(("sh", "-c", script)) == expected_result


def test_a_missing_program_is_reported() -> None:
    assert doctor._run_probe_command(("no-such-program",)) == (
        False,
        "no-such-program is not on PATH",
    )


@pytest.mark.parametrize(
    ("script", "count"),
    [
        ("echo The agent has no identities.; exit 1", 0),
        ("echo 256 a", 1),
        ("echo 256 a; echo 256 b; echo 3072 c", 3),
    ],
)
def test_doctor_counts_every_key_of_the_ssh_agent(
    script: str, count: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "ssh-add").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "ssh-add").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert doctor._check_ssh().startswith(f"keys in ssh-agent: {count};")
