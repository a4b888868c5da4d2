"""Measures when the snapshot that a restarted node loads was written."""

import time
from shlex import quote
from typing import Final

from harness.environments.data_files import OwnsDataFiles
from harness.environments.preload.disk_clock_faults import Preloading
from harness.errors import EnvironmentFailed
from harness.plugins.applications.recording.snapshots import Period, SnapshotFile, Snapshots

# Prints the modification time of the only snapshot and the present time, in ns. Their difference
# does not depend on the node's clock. A `date` without nanoseconds prints no fraction to match.
_PRINT_TIMES: Final = """snapshot=
for name in *.rdb; do
  case $name in temp-*) continue ;; esac
  [ -z "$snapshot" ] || exit 1
  snapshot=$name
done
[ -f "$snapshot" ] && date -r "./$snapshot" +%s.%N && date +%s.%N
"""


async def measure_snapshot(env: OwnsDataFiles, node: str, snapshots: Snapshots) -> None:
    """Report the snapshot of a node that is about to start to `snapshots`."""
    if not snapshots.is_enabled or node not in env.nodes:
        return
    path = env.data_dir_for_shell(node) if isinstance(env, Preloading) else env.data_dir(node)
    began, written = time.monotonic_ns(), None
    try:
        printed = await env.shell_of(node).run(f"cd {quote(path)} || exit 1\n{_PRINT_TIMES}")
        modified, now = map(_nanoseconds, printed.split())
        written = Period(began - (now - modified), time.monotonic_ns() - (now - modified))
    except EnvironmentFailed, ValueError:
        pass  # the replies must then show what the node loaded
    snapshots.files.append(SnapshotFile(node, time.monotonic_ns(), written))


def _nanoseconds(text: str) -> int:
    seconds, fraction = text.split(".")
    return int(seconds) * 10**9 + int(fraction)
