"""Makes servers replace their data with their append-only files, and compares the two states.

A server exits if it cannot load its file, so no other observation of a run may follow this one.
"""

import asyncio
import contextlib
import os
import re
import shlex
from collections import Counter
from collections.abc import Sequence
from itertools import takewhile
from typing import Any, Final

from msgspec.structs import replace

from harness.environments.preload.disk_clock_faults import Preloading
from harness.environments.protocol import Environment
from harness.history.event_types.mismatches import Mismatch, MismatchFound
from harness.history.event_types.reloads import FileReloaded
from harness.history.server_logs.crash_reports import (
    failed_start_reason,
    find_crashes,
    normalize_log_line,
)
from harness.history.server_logs.logged_errors import logged_errors
from harness.inputs.known_secrets import conceal
from harness.redis.client.support import NotSent
from harness.redis.info import parse_info_fields
from harness.redis.known_bugs import KnownBug
from harness.redis.probes.known_differences import AOF_PATHS, excuse
from harness.redis.probes.replica_data import ConnectionFactory, NodeReader, Scope
from harness.redis.probes.state import ServerState, StateDifference, differences
from harness.redis.probes.state_reader import CannotCompare

FILE_WAIT_S: Final = 5.0
POLL_S: Final = 0.1  # a server notices the end of a rewrite at this interval
EXIT_WAIT_S: Final = 0.1
PAUSE_MS: Final = 60_000
MAX_TEXT_CHARS: Final = 300  # a line of the history has a size limit
LOG_MARK: Final = "the harness reloads the AOF"
_NEW_FILE: Final = "Creating AOF incr file "
_FIRST_REWRITE_SCHEDULED: Final = "AOF was enabled but there is already"
_ADVICE: Final = ": make a backup"  # the rest of a server's message does not describe the file
_REFUSED_FILE: Final = re.compile(r"Bad file format reading the append only file (\S+\.aof)")
_SHORT_READ: Final = re.compile(r"short read while loading the AOF file[^!]*")
# Newer servers survive a failed DEBUG LOADAOF and propagate it, which the pause forbids.
_PAUSE_ASSERTION: Final = "client_pause_in_transaction"
# Hunts slow down loading with these settings, which costs CPU time and could exceed the timeout.
_FAST_LOADING: Final = (
    ("CONFIG", "SET", "key-load-delay", 0),
    ("CONFIG", "SET", "loading-process-events-interval-bytes", "2mb"),
)
_INFO: Final = (("INFO", "persistence"), ("INFO", "replication"))


async def reload_files(
    nodes: Sequence[str], open_to: ConnectionFactory, env: Environment, scope: Scope, at: int
) -> list[FileReloaded]:
    """Reload the files of the nodes. `at` is the time that a mismatch gets in the history."""
    reloads = [_Reload(NodeReader(node, open_to), env, scope, at) for node in nodes]
    try:
        # No node is paused until all are ready, because a long pause would cause a failover.
        early = await asyncio.gather(*(each.await_file() for each in reloads))
        ready = [each for each, result in zip(reloads, early, strict=True) if result is None]
        compared = iter(await asyncio.gather(*(each.compare() for each in ready)))
        results = [result or next(compared) for result in early]
        return [replace(r, refused_zeros=await _refused_zeros(r.node, env)) for r in results]
    finally:
        for each in reloads:
            await each.reader.close()


async def _refused_zeros(node: str, env: Environment) -> bool | None:
    """Return `FileReloaded.refused_zeros`."""
    if not isinstance(env, Preloading):
        return None
    if not (names := _REFUSED_FILE.findall((await env.logs()).get(node) or "")):
        return None
    folder, name = map(shlex.quote, (env.data_dir_for_shell(node), os.path.basename(names[-1])))
    # A line of a value ends with CR, so the pattern matches only zeros between commands.
    count = r"""tr '\000' '\001' <"$f" | grep -acE "^$(printf '\001')+([*#]|\$)" """
    script = f'export LC_ALL=C; for f in {folder}/*/{name}; do [ -f "$f" ] && {count}; done; true'
    counts = (await env.shell_of(node).run(script)).split()
    return counts != ["0"] if counts else None


class _Reload:
    """The reload of one node."""

    def __init__(self, reader: NodeReader, env: Environment, scope: Scope, at: int) -> None:
        self.reader, self._node = reader, reader.name
        self._env, self._scope, self._at = env, scope, at

    async def await_file(self) -> FileReloaded | None:
        """Wait until the node has a complete file. Return the result if it gets none."""
        try:
            for _ in range(round(FILE_WAIT_S / POLL_S)):
                (reply,) = await self._require(("INFO", "persistence"))
                info = parse_info_fields(reply)
                if info.get("aof_enabled") != "1":
                    return FileReloaded(node=self._node, skipped="no-file")
                is_first = await self._is_in_first_rewrite(info)
                if is_first is False and info.get("aof_last_write_status") == "ok":
                    return None
                await asyncio.sleep(POLL_S)
        except CannotCompare as e:
            return self._inconclusive(e)
        if is_first is None:
            problem = f"the log of {self._node} does not show whether its AOF is complete yet"
            return FileReloaded(node=self._node, problem=problem)
        if is_first:
            return FileReloaded(node=self._node, skipped="first-rewrite")
        return FileReloaded(node=self._node, problem=f"{self._node} still cannot write to its AOF")

    async def _is_in_first_rewrite(self, info: dict[str, str]) -> bool | None:
        """INFO reports all rewrites alike, so the log decides. Return None if it does not."""
        is_running = info.get("aof_rewrite_in_progress") == "1"
        if not is_running and info.get("aof_rewrite_scheduled") != "1":
            return False
        _, logged, rest = (await self._log()).rpartition(_NEW_FILE)
        if not is_running:
            return _FIRST_REWRITE_SCHEDULED in rest or None
        return rest.startswith("temp-") if logged else None  # only the first has a temporary file

    async def compare(self) -> FileReloaded:
        try:
            # The pause suspends expiry, eviction and the commands from the node's primary.
            await self._require(("DEBUG", "LOG", LOG_MARK), ("CLIENT", "PAUSE", PAUSE_MS, "WRITE"))
            first, before = await self._status(), await self.reader.read_all()
            if failure := await self._load():
                return self._result(before, [failure])
            after = await self.reader.read_all()
            found = self._differences(before, after)
            if found:
                self._require_undisturbed(first, await self._status())
        except CannotCompare as e:
            return self._inconclusive(e)
        finally:
            with contextlib.suppress(CannotCompare):
                await self._require(("CLIENT", "UNPAUSE"))
        bugs = [(each, self._known_bug(each)) for each in found]
        tolerated = Counter(bug.label for _, bug in bugs if bug and self._scope.tolerates(bug))
        failed = [(each, bug) for each, bug in bugs if not self._scope.tolerates(bug)]
        failed.sort(key=lambda each: each[1] is not None)  # a known bug must not hide a new one
        errors = logged_errors("\n".join(await self._log_of_reload())) if failed else []
        mismatches = [_mismatch(each, errors[0] if errors else "") for each, _ in failed]
        first_bug = failed[0][1] if failed else None
        result = self._result(before, mismatches, tolerated)
        return replace(result, known_bug=first_bug.label if first_bug else "")

    async def _load(self) -> Mismatch | None:
        """Load the file, and return the failure if the server rejects it or exits."""
        with contextlib.suppress(CannotCompare):
            await self._require(*_FAST_LOADING)
        exits = len(self._env.exits)
        try:
            await self._require(("DEBUG", "LOADAOF"))
            return None
        except CannotCompare as e:
            await asyncio.sleep(EXIT_WAIT_S)
            log = await self._log_of_reload()
            code = next((x.code for x in self._env.exits[exits:] if x.process == self._node), None)
            is_reported = code is not None or " to load " in str(e)
            if not (failure := is_reported and _failure_in(log, self._node, code or 1)):
                raise
            cause, quote = failure
            reason = quote.partition(_ADVICE)[0]
            return Mismatch(comparison="aof", failure=True, aspect=cause, actual=reason)

    def _differences(self, before: ServerState, after: ServerState) -> list[StateDifference]:
        # A server caps delivery times at its clock, which a fault may have set back.
        return [each for each in differences(before, after) if each.aspect != "delivery-time"]

    def _known_bug(self, difference: StateDifference) -> KnownBug | None:
        known = (
            excuse(difference, version, path, self._scope.commands)
            for version in sorted(filter(None, self._scope.versions))
            for path in AOF_PATHS
        )
        return next(filter(None, known), None)

    def _require_undisturbed(self, first: dict[str, str], last: dict[str, str]) -> None:
        """Raise `CannotCompare` if something other than the file may have changed the data."""
        fields = ("role", "master_replid", "aof_enabled")
        links = first.get("master_link_status"), last.get("master_link_status")
        if links == ("down", "up") or any(first.get(each) != last.get(each) for each in fields):
            raise CannotCompare(f"{self._node} failed over or resynchronized during the reload")

    async def _status(self) -> dict[str, str]:
        return parse_info_fields("".join(await self._require(*_INFO)))

    async def _require(self, *commands: Sequence[Any]) -> list[Any]:
        try:
            replies = await self.reader.calls(*commands)
        except NotSent as e:
            raise CannotCompare(str(e)) from e
        for command, reply in zip(commands, replies, strict=True):
            if isinstance(reply, Exception):
                name = " ".join(command[:2])
                raise CannotCompare(f"{self._node} returned an error for {name}: {reply}")
        return replies

    async def _log(self) -> str:
        return (await self._env.logs()).get(self._node) or ""

    async def _log_of_reload(self) -> list[str]:
        _, marked, rest = (await self._log()).rpartition(LOG_MARK)
        return rest.splitlines()[1:] if marked else []

    def _inconclusive(self, error: CannotCompare) -> FileReloaded:
        return FileReloaded(node=self._node, problem=str(error)[:MAX_TEXT_CHARS])

    def _result(
        self, before: ServerState, mismatches: Sequence[Mismatch], known: Counter[str] | None = None
    ) -> FileReloaded:
        found = (MismatchFound(mismatch=m, at=self._at, nodes=[self._node]) for m in mismatches)
        return FileReloaded(
            node=self._node,
            keys=len(before.keys),
            found=next(found, None),
            differences=len(mismatches),
            known_bugs=dict(known or {}),
        )


def _failure_in(log: Sequence[str], node: str, code: int) -> tuple[str, str] | None:
    """Return the cause and the quote of a failed load; None if the file may be intact."""
    is_pause_assertion = any(_PAUSE_ASSERTION in line for line in log)
    if is_pause_assertion:
        log, code = list(takewhile(lambda line: "BUG REPORT START" not in line, log)), 1
    if crashes := find_crashes(node, log, code=code, exited=True, restarted=True):
        return crashes[-1].cause, crashes[-1].quote or crashes[-1].cause
    # A restart would drop an incomplete last command, but the next write would corrupt the file.
    reason = next((found[0] for found in map(_SHORT_READ.search, log) if found), None)
    if reason is None and not is_pause_assertion:
        reason = failed_start_reason(log, code)
    return None if reason is None else (normalize_log_line(reason), reason)


def _mismatch(difference: StateDifference, logged: str) -> Mismatch:
    return Mismatch(
        comparison="aof",
        db=difference.db,
        key=conceal(difference.key)[:MAX_TEXT_CHARS],
        type=difference.type,
        aspect=difference.aspect,
        expected=difference.expected,
        actual=difference.actual,
        logged=logged,
    )
