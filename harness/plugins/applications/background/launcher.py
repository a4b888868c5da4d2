"""The client side of a `daemon`: start the process, send it requests, and wait for its exit."""

import contextlib
import http.client
import json
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import IO, Any
from urllib.parse import urlsplit

import msgspec

from harness import errors
from harness.errors import EnvironmentFailed, Unreachable, UsageError
from harness.inputs.search_path import python_command, with_users_path
from harness.lifeline import withhold_from_forks
from harness.plugins.applications.background.state_file import (
    DatabaseState,
    StateFile,
    clean_up_killed,
)
from harness.spec import Spec

REQUEST_TIMEOUT_S = 300.0
FAULT_REQUEST_TIMEOUT_S = 3900.0  # a provider's failover may take an hour
POLL_S = 0.05


class LaunchRequest(msgspec.Struct, kw_only=True):
    """The database that a daemon should start, sent as the first line of its standard input.

    Attributes:
        name: The name of a database of `harness up`. None for the pytest fixture, whose database
            records nothing and stops when the daemon's input ends.
        folder: The results folder of a background database, or the fixture's folder for logs and
            data.
    """

    name: str | None
    spec: Spec
    folder: str
    password: str | None = None


class Daemon:
    """Starts a daemon process and exchanges the startup messages with it.

    Args:
        log: The file that receives the daemon's standard error.
    """

    def __init__(self, launch: LaunchRequest, log: IO[bytes] | None = None) -> None:
        self._process = subprocess.Popen(
            python_command("harness.plugins.applications.background.daemon"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
            encoding="utf-8",
            start_new_session=True,
            env=with_users_path(),
        )
        assert self._process.stdin is not None
        withhold_from_forks(self._process.stdin)  # the daemon's lifeline
        self.send(msgspec.to_builtins(launch))

    def send(self, message: Any) -> None:
        assert self._process.stdin is not None
        with contextlib.suppress(OSError):  # `receive` then finds that the daemon has exited
            self._process.stdin.write(json.dumps(message) + "\n")
            self._process.stdin.flush()

    def receive(self, say: Callable[[str], None] = lambda text: None) -> Any:
        """Return the result of the next startup step, or None if the daemon has exited.

        Raises the `HarnessError` that the daemon reports.

        Args:
            say: Called with each progress message.
        """
        assert self._process.stdout is not None
        for line in self._process.stdout:
            message = json.loads(line)
            if "error" in message:
                self.close()
                raise _deserialize_error(*message["error"])
            if "ready" in message:
                return message["ready"]
            say(message["progress"])
        return None

    def close(self) -> int:
        """Close the daemon's input, and return its exit code once it has exited."""
        for pipe in (self._process.stdin, self._process.stdout):
            assert pipe is not None
            with contextlib.suppress(OSError):
                pipe.close()
        return self._process.wait()


def request(
    url: str, token: str, method: str, path: str, body: Mapping[str, Any] | None = None
) -> Any:
    """Send an HTTP request to a daemon and return the decoded response.

    Raises `HarnessError` for an error response, and `ConnectionError` if there is no response.
    """
    timeout_s = REQUEST_TIMEOUT_S if method == "GET" else FAULT_REQUEST_TIMEOUT_S
    connection = http.client.HTTPConnection(urlsplit(url).netloc, timeout=timeout_s)
    text = None if body is None else json.dumps(body)
    try:
        connection.request(method, path, text, {"Authorization": f"Bearer {token}"})
        response = connection.getresponse()
        document = json.loads(response.read())
    except (OSError, http.client.HTTPException, ValueError) as e:
        raise ConnectionError(str(e)) from e
    finally:
        connection.close()
    if response.status >= 400:
        kind = UsageError if response.status < 500 else EnvironmentFailed
        raise kind(document["error"])
    return document


def _deserialize_error(kind: str, message: str) -> Exception:
    error: Exception = getattr(errors, kind)(message)
    return error


# --- background databases


def start(
    file: StateFile, spec: Spec, results: Path, password: str | None, say: Callable[[str], None]
) -> None:
    """Start a background database, and return when it accepts writes. Raises `HarnessError`.

    Args:
        say: Called with each progress message.
    """
    launch = LaunchRequest(
        name=file.name, spec=spec, folder=str(results.absolute()), password=password
    )
    with file.log.open("ab") as log:
        daemon = Daemon(launch, log)
    if daemon.receive(say) is None:
        raise EnvironmentFailed(
            "the background process that manages the database exited during startup; see "
            f"{file.log}"
        )


def describe(file: StateFile) -> dict[str, Any]:
    """Return a database's status, with the variables that tests need to send it requests."""
    status: dict[str, Any] = send_control_request(file, "GET", "/")
    state = file.read()
    assert state is not None
    status["variables"] |= {"HARNESS_URL": state.url, "HARNESS_TOKEN": state.token}
    return status


def send_control_request(
    file: StateFile, method: str, path: str, body: Mapping[str, Any] | None = None
) -> Any:
    """Send a request to a background database and return the response. Raises `HarnessError`."""
    state = _require_serving(file)
    try:
        return request(state.url, state.token, method, path, body)
    except ConnectionError as e:
        _require_serving(file)  # the daemon may have begun to stop since the first check
        raise Unreachable(f"database {file.name!r} is not responding: {e}") from e


def _require_serving(file: StateFile) -> DatabaseState:
    """Return the state of a daemon that accepts requests, after waiting for its startup.

    Raises `HarnessError` if the daemon is stopping or has exited.
    """
    deadline = time.monotonic() + REQUEST_TIMEOUT_S
    while file.is_running:
        state = file.read()
        if state is not None and state.ending:
            raise Unreachable(f"database {file.name!r} is being stopped")
        if state is not None and state.url:
            return state
        if time.monotonic() > deadline:
            raise UsageError(f"database {file.name!r} has not started yet; see {file.log}")
        time.sleep(POLL_S)
    if not file.path.exists():
        raise Unreachable(f"database {file.name!r} failed to start, or `harness down` stopped it")
    raise Unreachable(f"database {file.name!r} has stopped; run `harness down` to see why")


def stop_background_database(file: StateFile) -> DatabaseState:
    """Stop a background database, wait for its daemon to exit, and return its final state.

    Raises `HarnessError` if the database did not shut down cleanly. If the cause is a bug in the
    harness, the error's note is the daemon's traceback.
    """
    state = file.stop_and_remove(stop=lambda: _request_stop(file))
    if state is None:
        raise Unreachable(f"database {file.name!r} is not running")
    if not state.ended:
        raise Unreachable(clean_up_killed(file, state))
    if state.error is not None:
        error = _deserialize_error(*state.error)
        if state.traceback:
            error.add_note(state.traceback)
        raise error
    return state


def _request_stop(file: StateFile) -> None:
    try:
        send_control_request(file, "DELETE", "/")
    except Unreachable:
        # A signal, a failure or another `harness down` can stop the daemon at any moment.
        state = file.read()
        if file.is_running and not (state is not None and state.ending):
            raise
