"""Measures the AOF that each restarted node loads, before the node can append to it.

INFO cannot show that length: keys that expired during the restart are deleted at once, which
lengthens the file. So the files are measured just before each start. A server truncates a file that
ends in an incomplete command, so a length counts only if those bytes are unchanged after loading.
"""

import time
from shlex import quote
from typing import Final, NamedTuple

from harness.environments.data_files import OwnsDataFiles
from harness.environments.preload.disk_clock_faults import Preloading
from harness.errors import EnvironmentFailed
from harness.plugins.applications.recording.aof_lengths import AofLengths, NodeStart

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
    start: NodeStart
    content: _Content


class AofFiles:
    """Reports the length of a node's AOF at each of its starts to `lengths`."""

    def __init__(self, env: OwnsDataFiles, lengths: AofLengths) -> None:
        self._env, self._lengths = env, lengths
        self._unconfirmed: dict[str, _Measurement] = {}  # by node, for its latest start

    async def before_start(self, process: str) -> None:
        if not self._lengths.is_enabled or process not in self._env.nodes:
            return
        self._unconfirmed.pop(process, None)  # that process was never seen to finish loading
        content = await self._read(process)
        start = NodeStart(process, time.monotonic_ns(), loaded=None)
        self._lengths.starts.append(start)
        if content is not None:
            self._unconfirmed[process] = _Measurement(start, content)

    async def confirm(self, node: str, running_at: int) -> None:
        """Confirm the length for a node that had finished loading at a time.

        Call it early, because a rewrite replaces the files.
        """
        measured = self._unconfirmed.get(node)
        if measured is None or running_at < measured.start.time:
            return
        del self._unconfirmed[node]
        if await self._read(node, measured.content.length) == measured.content:
            measured.start.loaded = measured.content.length

    async def _read(self, node: str, limit: int | None = None) -> _Content | None:
        """Return the first `limit` bytes of a node's AOF, or all; None if they cannot be read."""
        env = self._env
        path = env.data_dir_for_shell(node) if isinstance(env, Preloading) else env.data_dir(node)
        head = "" if limit is None else f"| head -c {limit} "
        script = f'cd {quote(path)} || exit 1\n{_PRINT_AOF}print_aof "$1" {head}| cksum\n'
        try:
            checksum, length = (await env.shell_of(node).run(script)).split()
            return _Content(int(checksum), int(length))
        except EnvironmentFailed, ValueError:
            return None
