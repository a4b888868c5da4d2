"""Databases in the background, as commands see them: start one, ask it, wait for its end."""

from __future__ import annotations

import http.client
import json
import subprocess
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import msgspec

from harness import errors
from harness.errors import EnvironmentFailed, Unreachable, UsageError
from harness.inputs.search_path import python_command, with_users_path
from harness.spec import Spec
from harness.testing.state_file import Entry, Kept, of_the_killed

ANSWER_S = 300.0  # the longest that a fault, or its end, may take


class Asked(msgspec.Struct, kw_only=True):
    """What the process of a database is asked for. `results`: the folder for the results of
    runs."""

    name: str
    spec: Spec
    results: str
    password: str | None = None


def start(
    entry: Entry, spec: Spec, results: Path, password: str | None, say: Callable[[str], None]
) -> None:
    """Start a database; return when it takes writes. `say`: is told what happens until then. Raises
    `HarnessError`."""
    with entry.log.open("ab") as log:
        process = subprocess.Popen(
            python_command("harness.testing.daemon"), stdin=subprocess.PIPE,
            stdout=subprocess.PIPE, stderr=log, text=True, encoding="utf-8",
            start_new_session=True, env=with_users_path(),
        )  # fmt: skip
    assert process.stdin is not None
    assert process.stdout is not None
    asked = Asked(name=entry.name, spec=spec, results=str(results.absolute()), password=password)
    process.stdin.write(json.dumps(msgspec.to_builtins(asked)) + "\n")
    process.stdin.flush()
    for line in process.stdout:  # if this process ends before the last one, so does the other
        told = json.loads(line)
        if "error" in told:
            process.wait()
            raise _error(*told["error"])
        if "ready" in told:
            return
        say(told.get("doing") or f"{told['note']}\n")
    raise EnvironmentFailed(
        f"the background process that manages the database exited during startup; see {entry.log}"
    )


def describe(entry: Entry) -> dict[str, Any]:
    """Return what a database says of itself, with the variables by which tests send requests."""
    told: dict[str, Any] = ask(entry, "GET", "/")
    kept = entry.read()
    assert kept is not None
    told["variables"] |= {"HARNESS_URL": kept.url, "HARNESS_TOKEN": kept.token}
    return told


def ask(entry: Entry, method: str, path: str, body: Mapping[str, Any] | None = None) -> Any:
    """Send a request to a database, and return the answer. Raises `HarnessError`."""
    kept = entry.read()
    if not entry.runs:
        raise Unreachable(f"database {entry.name!r} has stopped; run `harness down` to see why")
    if kept is None or not kept.url:
        raise UsageError(f"database {entry.name!r} has not started yet")
    if kept.ending:
        raise Unreachable(f"database {entry.name!r} is being stopped")
    connection = http.client.HTTPConnection(str(urlsplit(kept.url).netloc), timeout=ANSWER_S)
    try:
        connection.request(
            method, path, None if body is None else json.dumps(body),
            {"Authorization": f"Bearer {kept.token}"},
        )  # fmt: skip
        response = connection.getresponse()
        answer = json.loads(response.read())
    except (OSError, http.client.HTTPException, ValueError) as e:
        raise Unreachable(f"database {entry.name!r} is not responding: {e}") from e
    finally:
        connection.close()
    if response.status >= 400:
        kind = UsageError if response.status < 500 else EnvironmentFailed
        raise kind(answer["error"])
    return answer


def end(entry: Entry) -> Kept:
    """End a database, and wait until it has stopped; return what is known of it, for the last time.
    Raises `HarnessError` if it did not end in order."""
    kept = entry.read()
    if entry.runs and not (kept is not None and kept.ending):
        ask(entry, "DELETE", "/")
    entry.claim(wait=True)
    kept = entry.read()
    entry.remove()
    if kept is None:
        raise Unreachable(f"database {entry.name!r} is not running")
    if not kept.ended:
        raise Unreachable(of_the_killed(entry, kept))
    if kept.error is not None:
        raise _error(*kept.error)
    return kept


def _error(kind: str, message: str) -> Exception:
    error: Exception = getattr(errors, kind)(message)
    return error
