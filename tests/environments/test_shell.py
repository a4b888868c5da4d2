"""How environments obtain root privileges for the commands that they run locally."""

from __future__ import annotations

from pathlib import Path

import pytest

from harness.environments import shell
from harness.errors import UsageError


def test_commands_that_need_root_get_sudo_only_for_other_users(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    ask = shell.as_root.__wrapped__
    monkeypatch.setattr("os.geteuid", lambda: 0)
    assert ask() == ()
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(UsageError, match="requires root"):
        ask()
    for code, found in ((1, None), (0, ("sudo", "-n"))):
        (tmp_path / "sudo").write_text(f"#!/bin/sh\nexit {code}\n")
        (tmp_path / "sudo").chmod(0o700)
        if found is None:
            with pytest.raises(UsageError, match="without a password"):
                ask()
        else:
            assert ask() == found
