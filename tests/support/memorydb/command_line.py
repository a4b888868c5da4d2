"""Captures the usage errors of the reference's command line."""

import pytest

from targets.memorydb_py.arguments import parse_arguments


def usage_error_of(capsys: pytest.CaptureFixture[str], *argv: str) -> str:
    """Return the last line of the usage error that the arguments cause."""
    with pytest.raises(SystemExit) as exited:
        parse_arguments(argv)
    assert exited.value.code == 2
    return capsys.readouterr().err.splitlines()[-1]
