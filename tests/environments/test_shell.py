"""How environments obtain root privileges for the commands that they run locally."""

from pathlib import Path

import pytest

from harness.environments import shell
from harness.errors import UsageError


def test_commands_that_need_root_get_sudo_only_for_other_users(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    uncached_as_root = shell.root_prefix.__wrapped__
    monkeypatch.setattr("os.geteuid", lambda: 0)
    assert uncached_as_root() == ()
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(UsageError, match="requires root"):
        uncached_as_root()
    for code, found in ((1, None), (0, ("sudo", "-n"))):
        (tmp_path / "sudo").write_text(f"#!/bin/sh\nexit {code}\n")
        (tmp_path / "sudo").chmod(0o700)
        if found is None:
            with pytest.raises(UsageError, match="without a password"):
                uncached_as_root()
        else:
            assert uncached_as_root() == found
