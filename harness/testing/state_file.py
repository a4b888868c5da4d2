"""Databases that run in the background, by name: a file for each, which only its owner can read.

The process that keeps a database locks its file for as long as it lives, so the lock tells whether
it runs, however that process ended. Its number would not: after a while another process has it. The
files are where they survive a restart of the machine, so that somebody can say what happened.
"""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import shutil
import socket
import time
from pathlib import Path

import msgspec

from harness.errors import UsageError
from harness.printing import command_line

LONGEST = 240  # bytes of a file name, without what follows
SIZE = 1 << 15  # bytes of a file
TRIES, TRY_AGAIN_S = 10, 0.02  # who only looks holds the lock for a moment
BOOT = Path("/proc/sys/kernel/random/boot_id")


class Kept(msgspec.Struct, frozen=True, kw_only=True):
    """What is known of a database. `run`: the folder of its results. `url`, `token`: where its
    process takes requests, and by which token; empty while it starts. `boot`: which start of the
    machine it was. `ending`: its process takes no more requests; `ended`: it has stopped
    everything; `error`: the kind and the message of what made it do so, if nobody had asked for
    that."""

    run: str
    url: str = ""
    token: str = ""
    boot: str = ""
    ending: bool = False
    ended: bool = False
    error: tuple[str, str] | None = None


def boot() -> str:
    """Return what tells this start of the machine from others; nothing where that is unknown."""
    return BOOT.read_text().strip() if BOOT.exists() else ""


def folder() -> Path:
    """Return the folder of the files, made if it is missing. Raises `UsageError`."""
    given = os.environ.get("XDG_STATE_HOME", "")
    try:
        base = Path(given) if given.startswith("/") else Path.home() / ".local" / "state"
        # Other machines that share the home folder have databases of their own.
        found = base / "harness" / "databases" / _as_file(socket.gethostname())
        found.mkdir(mode=0o700, parents=True, exist_ok=True)
    except (OSError, RuntimeError) as e:
        why = e.strerror if isinstance(e, OSError) else e
        raise UsageError(
            f"cannot create the state folder for background databases ({why}); set XDG_STATE_HOME "
            "to a writable folder"
        ) from e
    return found


def _as_file(name: str) -> str:
    return name.replace("%", "%25").replace("/", "%2F")


class Entry:
    """The file of one database, and its lock. `name`: any text, as folders are called anything."""

    def __init__(self, name: str) -> None:
        if not 0 < len(os.fsencode(_as_file(name))) <= LONGEST:
            raise UsageError(f"--name must have 1 to {LONGEST} characters, not {len(name)}")
        self.name = name
        self.path = folder() / f"{_as_file(name)}.json"
        self.log = self.path.with_suffix(".log")
        self._held: int | None = None

    def claim(self, *, wait: bool = False) -> bool:
        """Lock the file, made if it is missing; return whether that was possible. `wait`: for the
        end of the process that has it."""
        for _ in range(TRIES):
            held = os.open(self.path, os.O_RDWR | os.O_CREAT, 0o600)
            try:
                fcntl.flock(held, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
                if os.path.exists(self.path) and os.path.samestat(
                    os.fstat(held), os.stat(self.path)
                ):
                    self._held = held
                    return True
            except BlockingIOError:
                time.sleep(TRY_AGAIN_S)
            finally:
                if self._held != held:
                    os.close(held)
        return False

    @property
    def runs(self) -> bool:
        """Whether a process keeps the database."""
        try:
            seen = os.open(self.path, os.O_RDONLY)
        except FileNotFoundError:
            return False
        try:
            fcntl.flock(seen, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        finally:
            os.close(seen)
        return False

    def read(self) -> Kept | None:
        """Return what is known; None while the database starts, or if it never has."""
        with contextlib.suppress(FileNotFoundError, ValueError):
            return msgspec.convert(json.loads(self.path.read_text()), Kept)
        return None

    def is_near(self) -> bool:
        """Whether its results are below the present folder, or beside one that this is in. Others
        are none of its business: somebody may be at work there."""
        kept = self.read()
        if kept is None:
            return False
        here, run = Path.cwd(), Path(kept.run)  # of a run in the folder of its test, in `results`
        return here in run.parents or run.parents[2] in (here, *here.parents)

    def write(self, kept: Kept) -> None:
        """Write what is known, to the file that is claimed."""
        assert self._held is not None
        text = json.dumps(msgspec.to_builtins(kept))  # which takes folders that are not in UTF-8
        # Always of one length, so that nobody reads the end of what was there before.
        os.pwrite(self._held, text.encode().ljust(SIZE), 0)
        os.fsync(self._held)

    def remove(self) -> None:
        """Remove the file that is claimed, and give the name back."""
        assert self._held is not None
        self.log.unlink(missing_ok=True)
        self.path.unlink(missing_ok=True)
        os.close(self._held)
        self._held = None


def usual_name() -> str:
    """Return the name of a database for which none is given: that of the present folder."""
    return Path.cwd().name or "root"


def every() -> list[Entry]:
    """Return the databases that run, or whose end nobody has asked about."""
    files = (path.stem for path in sorted(folder().glob("*.json")))
    return [Entry(file.replace("%2F", "/").replace("%25", "%")) for file in files]


def found(name: str | None) -> Entry:
    """Return a database: that of a name, or else that of the present folder, or the only one near
    it. Those that run come first. Raises `UsageError`."""
    known = every()
    running = [entry for entry in known if entry.runs] or known
    if name is not None:
        chosen = [entry for entry in known if entry.name == name]
    else:
        chosen = [entry for entry in running if entry.name == usual_name()]
        chosen = chosen or [entry for entry in running if entry.is_near()]
    if len(chosen) == 1:
        return chosen[0]
    names = command_line(entry.name for entry in running)
    if chosen:
        raise UsageError(f"several databases are running; pass --name with one of: {names}")
    which = "no database is running" if name is None else f"no database named {name!r} is running"
    if not running:
        raise UsageError(f"{which}; start one with `harness up`")
    if name is None:
        raise UsageError(f"{which} in this folder; pass --name with one of: {names}")
    raise UsageError(f"{which}: {names}")


def of_the_killed(entry: Entry, kept: Kept) -> str:
    """Return in words what happened to a database whose process could not stop it, and remove what
    it left. The system has ended its servers."""
    shutil.rmtree(Path(kept.run) / "data", ignore_errors=True)
    how = "the machine was restarted" if kept.boot != boot() else "its process was killed"
    return (
        f"database {entry.name!r} has stopped because {how}; its logs and recorded data are in "
        f"{kept.run}"
    )
