"""Reads the damaged files from a server's host, just before and after a power loss changes them."""

import base64
import binascii
import shlex
from collections.abc import Mapping, Sequence

from harness.environments.file_copies import Window, choose_windows, file_copies
from harness.environments.preload.control import DiskClockController
from harness.environments.preload.inspection import quote_path
from harness.environments.preload.power import DEFINE_HAS_NO_LINK
from harness.errors import EnvironmentFailed
from harness.history.file_damage import Damage
from harness.results.disk_evidence import FileCopies

_MARK = "@"  # not in the alphabet of Base64


async def run_with_copies(
    machine: DiskClockController, script: str, damage: Sequence[Damage]
) -> list[FileCopies]:
    """Run the script of a power loss, and return copies of the files that it damages."""
    windows = choose_windows(damage)
    before = await _read(machine, windows)
    await machine.shell.run(script)
    after = await _read(machine, windows)
    # An absent copy must mean that the file did not exist, not that it could not be read.
    return [
        file_copies(name, windows[name], before.get(name), after.get(name))
        for name, event, _ in damage
        if name in windows
        and (name in before) == (event.size_before is not None)
        and (name in after) == (event.size_after is not None)
    ]


async def _read(machine: DiskClockController, windows: Mapping[str, Window]) -> dict[str, bytes]:
    """Return the windows of those files that are regular, and have no link in their path."""
    if not windows:
        return {}
    lines = [f"cd {shlex.quote(machine.data)} || exit 1", DEFINE_HAS_NO_LINK]
    for index, (name, window) in enumerate(windows.items()):
        path, part = quote_path(name), window.with_margin
        lines.append(
            f"if has_no_link {path} && [ -f {path} ] && [ -r {path} ]; then echo {_MARK}{index}; "
            f"dd if={path} bs=65536 iflag=skip_bytes,count_bytes skip={part.start} "
            f"count={part.stop - part.start} 2>/dev/null | base64; fi"
        )
    try:
        output = await machine.shell.run("\n".join(lines) + "\n")
        parts = (each.partition("\n") for each in output.split(_MARK)[1:])
        return {list(windows)[int(index)]: base64.b64decode(text) for index, _, text in parts}
    except EnvironmentFailed, binascii.Error:  # the power loss matters more than its evidence
        return {}
