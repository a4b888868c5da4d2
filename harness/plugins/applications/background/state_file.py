"""The state files of background databases: one per name, readable only by its owner.

A daemon locks its state file for as long as it lives, so the lock shows whether it is running, even
after SIGKILL. A pid would not, because pids are reused. The files survive a reboot, so that
`harness down` can report what happened.
"""

import contextlib
import fcntl
import json
import os
import shutil
import socket
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from harness.errors import UsageError
from harness.printing import command_line

MAX_NAME_BYTES = 240  # limits the state file's name, without its suffix
# each state is padded to this size
STATE_FILE_BYTES = 1 << 15
# Locking a state file is retried, because `is_running` in another process briefly holds a shared
# lock.
LOCK_ATTEMPTS, RETRY_S = 10, 0.02
BOOT_ID_PATH = Path("/proc/sys/kernel/random/boot_id")


class DatabaseState(msgspec.Struct, frozen=True, kw_only=True):
    """The content of a state file.

    Attributes:
        run: The folder of the database's results.
        url: The address of the daemon's HTTP API; empty during startup.
        token: The bearer token for that API.
        boot: The machine's boot id when the database started.
        ending: Whether the daemon has stopped accepting requests.
        ended: Whether the daemon has stopped all processes.
        error: The class name and message of the error that stopped the database, if any.
        traceback: The traceback of a bug in the harness, if one occurred.
    """

    run: str
    url: str = ""
    token: str = ""
    boot: str = ""
    ending: bool = False
    ended: bool = False
    error: tuple[str, str] | None = None
    traceback: str = ""


def boot_id() -> str:
    """Return the id of the machine's current boot; empty if the system has none."""
    return BOOT_ID_PATH.read_text().strip() if BOOT_ID_PATH.exists() else ""


def folder() -> Path:
    """Return the folder of the state files, and create it if needed. Raises `UsageError`."""
    given = os.environ.get("XDG_STATE_HOME", "")
    try:
        base = Path(given) if given.startswith("/") else Path.home() / ".local" / "state"
        # Other machines that share the home folder have databases of their own.
        found = base / "harness" / "databases" / _escape_file_name(socket.gethostname())
        found.mkdir(mode=0o700, parents=True, exist_ok=True)
    except (OSError, RuntimeError) as e:
        why = e.strerror if isinstance(e, OSError) else e
        raise UsageError(
            f"cannot create the state folder for background databases ({why}); set XDG_STATE_HOME "
            "to a writable folder"
        ) from e
    return found


def _escape_file_name(name: str) -> str:
    return name.replace("%", "%25").replace("/", "%2F")


class StateFile:
    """The state file of one background database.

    Args:
        name: The database's name. Any text is allowed, since it defaults to a folder's name.
    """

    def __init__(self, name: str) -> None:
        if not 0 < len(os.fsencode(_escape_file_name(name))) <= MAX_NAME_BYTES:
            raise UsageError(f"--name must have 1 to {MAX_NAME_BYTES} characters, not {len(name)}")
        self.name = name
        self.path = folder() / f"{_escape_file_name(name)}.json"
        self.log = self.path.with_suffix(".log")
        self._locked_fd: int | None = None

    def claim(self, *, wait: bool = False) -> bool:
        """Create the file if needed and lock it; return whether that succeeded.

        Args:
            wait: Whether to block until the process that holds the lock has exited.
        """
        for _ in range(LOCK_ATTEMPTS):
            fd = os.open(self.path, os.O_RDWR | os.O_CREAT, 0o600)
            try:
                fcntl.flock(fd, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
                # The previous holder may have removed the file meanwhile. The lock counts only if
                # the path still names the locked file.
                if self._is_at_path(fd):
                    self._locked_fd = fd
                    return True
            except BlockingIOError:
                time.sleep(RETRY_S)
            finally:
                if self._locked_fd != fd:
                    os.close(fd)
        return False

    def _is_at_path(self, fd: int) -> bool:
        try:
            return os.path.samestat(os.fstat(fd), os.stat(self.path))
        except FileNotFoundError:
            return False

    def renew(self) -> bool:
        """Replace the locked file with an empty one; return whether that could be locked.

        A new daemon must not reuse a file, because `stop_and_remove` may be waiting for its lock.
        """
        assert self._locked_fd is not None
        self.path.unlink()
        os.close(self._locked_fd)
        self._locked_fd = None
        return self.claim()

    def stop_and_remove(self, stop: Callable[[], None]) -> DatabaseState | None:
        """Call `stop`, wait for the daemon to exit, remove the file, and return its final state.

        The file stays open meanwhile, so that concurrent callers all get the state, and none waits
        for a later daemon with the same name.
        """
        try:
            opened = self.path.open("rb")
        except FileNotFoundError:
            return None
        with opened:
            stop()
            fcntl.flock(opened, fcntl.LOCK_EX)
            if self._is_at_path(opened.fileno()):
                self._unlink()
            return _decode_state(opened.read())

    @property
    def is_running(self) -> bool:
        """Whether a daemon holds the lock."""
        try:
            fd = os.open(self.path, os.O_RDONLY)
        except FileNotFoundError:
            return False
        try:
            fcntl.flock(fd, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        finally:
            os.close(fd)
        return False

    def read(self) -> DatabaseState | None:
        """Return the state; None if the daemon has not written one."""
        with contextlib.suppress(FileNotFoundError):
            return _decode_state(self.path.read_bytes())
        return None

    def belongs_to_current_folder(self) -> bool:
        """Return whether the database was started in a folder above or below the current one.

        Other databases may belong to unrelated work, and are never chosen implicitly.
        """
        state = self.read()
        if state is None:
            return False
        # A run's path is FOLDER/results/TEST/RUN, where FOLDER is where the database was started.
        here, run = Path.cwd(), Path(state.run)
        return here in run.parents or run.parents[2] in (here, *here.parents)

    def write(self, state: DatabaseState) -> None:
        """Write the state to the locked file."""
        assert self._locked_fd is not None
        text = json.dumps(msgspec.to_builtins(state))  # msgspec rejects paths that are not UTF-8
        # Pad to a fixed size, so that the write overwrites all of the previous state.
        os.pwrite(self._locked_fd, text.encode().ljust(STATE_FILE_BYTES), 0)
        os.fsync(self._locked_fd)

    def remove(self) -> None:
        """Remove the locked file, which frees the name."""
        assert self._locked_fd is not None
        self._unlink()
        os.close(self._locked_fd)
        self._locked_fd = None

    def _unlink(self) -> None:
        self.log.unlink(missing_ok=True)
        self.path.unlink(missing_ok=True)


def _decode_state(content: bytes) -> DatabaseState | None:
    with contextlib.suppress(ValueError):
        return msgspec.convert(json.loads(content), DatabaseState)
    return None


def default_database_name() -> str:
    """Return the default name of a database: the name of the current folder."""
    return Path.cwd().name or "root"


def _all_files() -> list[StateFile]:
    """Return the databases that are running, or have stopped without `harness down`."""
    files = (path.stem for path in sorted(folder().glob("*.json")))
    return [StateFile(file.replace("%2F", "/").replace("%25", "%")) for file in files]


def _candidates_for_current_folder(known: list[StateFile]) -> list[StateFile]:
    """Return the databases that a command without --name may mean.

    Running databases are preferred. However, the folder's own database remains a candidate until
    `harness down` has collected its verdict. Otherwise, repeating an interrupted `harness down`
    would stop another database and report that one's verdict.
    """
    named = [file for file in known if file.name == default_database_name()]
    if named and named[0].is_running:
        return named
    nearby = [file for file in known if file.belongs_to_current_folder()]
    if running := [file for file in nearby if file.is_running]:
        return [*(file for file in named if file in nearby), *running]
    return named or nearby


def find_database(name: str | None) -> StateFile:
    """Return the state file of the database with this name. Raises `UsageError`.

    Without a name, choose the database that is named after the current folder, or else the only
    database that was started above or below it; see `_candidates_for_current_folder`.
    """
    known = _all_files()
    running = [file for file in known if file.is_running] or known
    if name is not None:
        chosen = [file for file in known if file.name == name]
    else:
        chosen = _candidates_for_current_folder(known)
    if len(chosen) == 1:
        return chosen[0]
    names = command_line(file.name for file in chosen or running)
    if chosen:
        raise UsageError(f"this folder has several databases; pass --name with one of: {names}")
    which = "no database is running" if name is None else f"no database named {name!r} is running"
    if not running:
        raise UsageError(f"{which}; start one with `harness up`")
    if name is None:
        raise UsageError(f"{which} in this folder; pass --name with one of: {names}")
    raise UsageError(f"{which}: {names}")


def clean_up_killed(file: StateFile, state: DatabaseState) -> str:
    """Remove the data of a database whose daemon was killed, and return a message about it.

    The operating system has already stopped the database's servers.
    """
    shutil.rmtree(Path(state.run) / "data", ignore_errors=True)
    how = "the machine was restarted" if state.boot != boot_id() else "its process was killed"
    return (
        f"database {file.name!r} has stopped because {how}; its logs and recorded data are in "
        f"{state.run}"
    )
