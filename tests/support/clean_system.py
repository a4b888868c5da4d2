"""A fresh Debian system without a compiler, for testing the installation as a new user.

It needs root and mmdebstrap.
"""

import os
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

# Debian 12 has an older Python, so the system gets a copy of this one, and the libraries for it.
PYTHON_LIBRARIES = ("libssl3", "libsqlite3-0", "libffi8", "libreadline8", "libexpat1")


def unavailable_reason() -> str | None:
    """Return why this machine cannot create a fresh Debian system, or None if it can."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "a fresh system needs root on Linux"
    if sys.base_prefix == "/usr":
        return "the system's own Python cannot be copied into a fresh system"
    for tool in ("mmdebstrap", "unshare"):
        if shutil.which(tool) is None:
            return f"{tool} is missing"
    return None


class CleanSystem:
    """A fresh Debian system. Python packages come from `/wheels`, which `provide` fills.

    Attributes:
        home: The host path of the system's `/root`.
    """

    def __init__(self, root: Path, packages: Sequence[str] = ()) -> None:
        self._root = root
        self.home = root / "root"
        package_list = ",".join((*PYTHON_LIBRARIES, "ca-certificates", *packages))
        subprocess.run(
            [
                "mmdebstrap",
                "--quiet",
                "--variant=apt",
                f"--include={package_list}",
                "bookworm",
                str(root),
            ],
            check=True,
        )
        shutil.copytree(
            sys.base_prefix, f"{root}{sys.base_prefix}", symlinks=True, dirs_exist_ok=True
        )
        (root / "wheels").mkdir()
        for name in ("resolv.conf", "hosts"):  # for apt
            shutil.copy(f"/etc/{name}", root / "etc" / name)

    def provide(self, wheel: Path) -> None:
        """Download a wheel and its dependencies to `/wheels`, where `pip install` finds them."""
        command = [sys.executable, "-m", "pip", "download", "--quiet", "--only-binary", ":all:"]
        subprocess.run([*command, "--dest", str(self._root / "wheels"), str(wheel)], check=True)

    def run(
        self, script: str, *, env: Mapping[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Run a script with `bash -e`, as GitHub Actions does, with a virtual environment on PATH.

        All processes that the script starts are killed when it exits.
        """
        environment = {
            "HOME": "/root",
            "LANG": "C.UTF-8",
            "PATH": f"/root/.venv/bin:{sys.base_prefix}/bin:/usr/bin:/bin:/usr/sbin",
            "PIP_NO_INDEX": "1",
            "PIP_FIND_LINKS": "/wheels",
            **(env or {}),
        }
        command = [
            "unshare",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            f"--root={self._root}",
            "--wd=/root",
            "--mount-proc",
            "/bin/bash",
            "-e",
            "-c",
            script,
        ]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
