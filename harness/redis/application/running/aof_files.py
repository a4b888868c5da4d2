"""Measures the AOF that each restarted node loads, before the node can append to it.

INFO cannot show that length: keys that expired during the restart are deleted at once, which
lengthens the file. So the files are measured just before each start. A server truncates a file that
ends in an incomplete command, so a length counts only if those bytes are later found unchanged.
"""

from __future__ import annotations

import asyncio
import time
from shlex import quote
from typing import Final, NamedTuple

from harness.environments.data_files import OwnsDataFiles
from harness.environments.preload.disk_clock_faults import Preloading
from harness.errors import EnvironmentFailed
from harness.redis.application.recording.aof_lengths import AofLengths, NodeStart

# Prints the files that the only manifest lists as base or increment, in the order of loading. It
# skips names that need quoting, and a length that is too short proves nothing.
_PRINT_AOF: Final = """print_aof() {
  while read -r _ name _ _ _ type _; do
    case $type in b | i) cat -- "${1%/*}/$name" ;; esac
  done < "$1"
}
set -- */*.manifest
[ $# = 1 ] && [ -f "$1" ] || exit 1
"""


class _Content(NamedTuple):
    checksum: int
    length: int


class _Measurement(NamedTuple):
    time: int
    content: _Content | None


class AofFiles:
    """Reports the length of a node's AOF at each of its starts to `lengths`."""

    def __init__(self, env: OwnsDataFiles, lengths: AofLengths) -> None:
        self._env, self._lengths = env, lengths
        self._unconfirmed: dict[str, _Measurement] = {}  # by node, for its latest start

    async def before_start(self, process: str) -> None:
        if self._lengths.is_enabled and process in self._env.nodes:
            await self._confirm(process)
            content = await self._read(process)
            self._unconfirmed[process] = _Measurement(time.monotonic_ns(), content)

    async def finish(self) -> None:
        await asyncio.gather(*map(self._confirm, list(self._unconfirmed)))

    async def _confirm(self, node: str) -> None:
        if (measured := self._unconfirmed.pop(node, None)) is None:
            return
        content, length = measured.content, None
        if content is not None and await self._read(node, content.length) == content:
            length = content.length
        self._lengths.starts.append(NodeStart(node, measured.time, length))

    async def _read(self, node: str, limit: int | None = None) -> _Content | None:
        """Return the first `limit` bytes of a node's AOF, or all; None if they cannot be read."""
        env = self._env
        path = env.data_dir_for_shell(node) if isinstance(env, Preloading) else env.data_dir(node)
        head = "" if limit is None else f"| head -c {limit} "
        script = f'cd {quote(path)} || exit 1\n{_PRINT_AOF}print_aof "$1" {head}| cksum\n'
        try:
            checksum, length = (await env.shell_of(node).run(script)).split()
            return _Content(int(checksum), int(length))
        except (EnvironmentFailed, ValueError):
            return None
