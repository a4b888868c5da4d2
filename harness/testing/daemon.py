"""The process that keeps a database running between `harness up` and `harness down`.

It is a run whose clients are programs of others: the same phases, save that the one in which
clients work lasts until somebody ends it. It gets a line of JSON from `harness up`, and tells it by
others how far it is, until the database takes writes or has failed:

    {"doing": "starting 3 nodes"}     {"error": ["UsageError", "…"]}     {"ready": true}

Whatever ends it, nothing it started goes on: the system and the fault proxy see to that.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import secrets
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import uvicorn

from harness import pipeline
from harness.environments.protocol import ServesApplications
from harness.errors import EnvironmentFailed, HarnessError, Unreachable, UsageError
from harness.history.record import Plan
from harness.results import plan_run
from harness.running.context import RunContext
from harness.running.healing import await_recovery
from harness.running.phases import RecordingWorkload, recording_phases
from harness.testing.controller import Attended
from harness.testing.http_api import application
from harness.testing.launcher import Asked
from harness.testing.server import in_words
from harness.testing.state_file import Entry, Kept, boot, of_the_killed

LOOPBACK = "127.0.0.1"
READY_S = 60.0
REQUEST_S = 10  # for requests that are under way at the end
LOOK_S = 0.25  # how often it is seen that a helper has ended


class Starter:
    """Who has called `harness up`, and waits until the database is ready or has failed."""

    def __init__(self) -> None:
        self._output = os.fdopen(os.dup(1), "w", encoding="utf-8")
        os.dup2(2, 1)  # what code of the user's prints is no answer
        self._waits = True
        threading.Thread(target=self._watch, daemon=True).start()

    def tell(self, **what: Any) -> None:
        if self._waits:
            with contextlib.suppress(OSError):
                self._output.write(json.dumps(what) + "\n")
                self._output.flush()

    def leave(self, **what: Any) -> None:
        """Tell the last word, after which nobody waits."""
        self.tell(**what)
        self._waits = False
        with contextlib.suppress(OSError):
            self._output.close()

    def _watch(self) -> None:
        """End this process if who waits for the database has ended."""
        sys.stdin.read()
        if self._waits:
            os.kill(os.getpid(), signal.SIGINT)


class Keeper:
    """Keeps one database. `entry`: its file, which is claimed."""

    def __init__(self, asked: Asked, entry: Entry, starter: Starter) -> None:
        self._asked, self._entry, self._starter = asked, entry, starter
        self._folder = plan_run(Path(asked.results), asked.spec.directory_name)
        self._kept = Kept(run=str(self._folder.path), boot=boot())

    def run(self) -> None:
        """Run the database until somebody ends it, and leave word of how that went."""
        self._entry.write(self._kept)
        try:
            pipeline.run(
                self._asked.spec, self._folder, plan=Plan(), password=self._asked.password,
                say=lambda text: self._starter.tell(doing=text),
                phases=recording_phases(self._attend),
            )  # fmt: skip
        except Exception as e:
            if not self._kept.url:
                raise
            if not isinstance(e, HarnessError):
                traceback.print_exc()
            self._leave(error=in_words(e))
        else:
            self._leave()

    def _leave(self, error: tuple[str, str] | None = None) -> None:
        self._entry.write(msgspec.structs.replace(self._kept, ended=True, error=error))

    async def _attend(self, run: RunContext) -> None:
        """Do what is asked for by requests, until that is the end."""
        run.begin("attend", "waiting for the database to accept writes")
        _, error = await await_recovery(run, run.env.now(), READY_S)
        if error is not None:
            raise Unreachable(error)
        with (run.folder.path / "logs" / "harness.log").open("ab") as log:
            os.dup2(log.fileno(), 2)
        for number in (signal.SIGINT, signal.SIGTERM):  # the server hears them, and ends
            signal.signal(number, signal.SIG_IGN)
        assert isinstance(run.workload, RecordingWorkload)
        assert isinstance(run.env, ServesApplications)
        async with run.workload.recording(run):
            await self._serve(run, Attended(run, run.env))

    async def _serve(self, run: RunContext, database: Attended) -> None:
        """Answer requests until one of them, or a signal, ends the database."""
        await database.described()  # what can't be told is an error of the start
        token = secrets.token_urlsafe()

        def end() -> None:
            server.should_exit = True

        config = uvicorn.Config(
            application(database, token, end), log_level="warning", lifespan="off",
            timeout_graceful_shutdown=REQUEST_S,
        )  # fmt: skip
        server = uvicorn.Server(config)
        with socket.create_server((LOOPBACK, 0)) as listener:
            url = f"http://{LOOPBACK}:{listener.getsockname()[1]}"
            self._kept = msgspec.structs.replace(self._kept, url=url, token=token)
            self._entry.write(self._kept)
            self._starter.leave(ready=True)
            watching = asyncio.create_task(_watch(run, end))
            await server.serve(sockets=[listener])
            self._kept = msgspec.structs.replace(self._kept, ending=True)
            self._entry.write(self._kept)
        await database.close()
        database.record()
        if watching.done():
            await watching
        watching.cancel()


async def _watch(run: RunContext, end: Callable[[], None]) -> None:
    """End the database when a process without which faults, or their ends, are not possible has
    ended. Raises `EnvironmentFailed` then."""
    lost: list[str] = []
    while not lost:
        await asyncio.sleep(LOOK_S)
        lost = await run.env.helpers_ended()
    end()
    raise EnvironmentFailed(
        f"{' and '.join(lost)} exited unexpectedly, so the database was stopped"
    )


def main() -> None:
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    asked = msgspec.convert(json.loads(sys.stdin.readline()), Asked)
    starter, entry = Starter(), Entry(asked.name)
    try:
        if not entry.claim():
            raise UsageError(
                f"database {asked.name!r} is already running; reuse it with `harness up --reuse`, "
                "or stop it with `harness down`"
            )
        before = entry.read()
        if before is not None and not before.ended:
            starter.tell(note=of_the_killed(entry, before))
        try:
            Keeper(asked, entry, starter).run()
        except BaseException:
            entry.remove()
            raise
    except Exception as e:
        if not isinstance(e, HarnessError):
            traceback.print_exc()
        starter.leave(error=in_words(e))
        sys.exit(1)


if __name__ == "__main__":
    main()
