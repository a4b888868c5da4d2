"""Finds PostgreSQL's programs, and runs them on this machine."""

import asyncio
import contextlib
import os
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from harness import CanExecute, EnvironmentFailed, ProcessSpec

DATA = "pg"  # relative to a node's directory
TIMEOUT_S = 25.0
# PostgreSQL refuses to run as root. It runs as `nobody` instead, but retains root's access to
# files, because the results may be below a directory that only root can enter.
AS_NOBODY = (
    "setpriv",
    "--reuid=65534",
    "--regid=65534",
    "--clear-groups",
    "--pdeathsig=keep",
    "--inh-caps=+dac_override",
    "--ambient-caps=+dac_override",
    "--securebits=+no_setuid_fixup",
)


def find_programs(given: str | None = None) -> Path | None:
    """Return the directory of `postgres`: from --binary, on PATH, or Debian's newest version."""
    debian = sorted(Path("/usr/lib/postgresql").glob("??/bin/postgres"), reverse=True)
    candidates = [given, f"{given}/postgres"] if given else ["postgres", *map(str, debian)]
    return next(
        (Path(path).resolve().parent for path in map(shutil.which, candidates) if path), None
    )


class Servers:
    """Runs the programs in `folder` for the nodes of an environment."""

    def __init__(self, env: CanExecute, folder: Path, password: str) -> None:
        self._env, self._folder = env, folder
        self._variables = {"PGPASSWORD": password, "PGSSLMODE": "disable", "PGCONNECT_TIMEOUT": "3"}

    def _spec(self, node: str, program: str, *arguments: str, **more: Any) -> ProcessSpec:
        Path(self._env.data_dir(node)).parent.chmod(0o700)  # excludes other processes of `nobody`
        argv = [*(() if os.geteuid() else AS_NOBODY), str(self._folder / program), *arguments]
        return ProcessSpec(
            name=node, node=node, argv=argv, env=self._variables, unset_prefixes=("PG",), **more
        )

    async def run(self, node: str, *argv: str, **more: Any) -> str:
        """Run a program to completion, and return its output. Raises `EnvironmentFailed`."""
        result = await self._env.execute(self._spec(node, *argv, **more), timeout_s=TIMEOUT_S)
        if result.code:
            raise EnvironmentFailed(f"{node}: {argv[0]} failed: {result.stderr.strip()[-300:]}")
        return result.stdout.strip()

    async def start(self, node: str, settings: Mapping[str, object]) -> None:
        """Start a server in such a way that SIGKILL leaks no shared memory."""
        home = Path(self._env.data_dir(node))
        if not (home / DATA / "postmaster.opts").exists():  # the first start
            (home / DATA / "pg_hba.conf").write_text("host all,replication all all scram-sha-256\n")
        flags = [f"--{name}={value}" for name, value in settings.items()]
        previous = _segment(home)
        await self._env.start(self._spec(node, "postgres", "-D", DATA, *flags))
        # Mark the System V segment for removal, which takes place when its last process exits.
        while await self._env.state(node) == "running":
            if (segment := _segment(home)) not in ("", previous):
                spec = ProcessSpec(name=node, node=node, argv=["ipcrm", "--shmem-id", segment])
                await self._env.execute(spec, timeout_s=TIMEOUT_S)
                return
            await asyncio.sleep(0.01)


def _segment(home: Path) -> str:
    """Return the id of the shared memory segment in a server's lock file; empty without one."""
    with contextlib.suppress(OSError, IndexError, ValueError):
        return (home / DATA / "postmaster.pid").read_text().splitlines()[6].split()[1]
    return ""
