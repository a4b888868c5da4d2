"""How `harness doctor` reports the programs that it probes."""

from __future__ import annotations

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
