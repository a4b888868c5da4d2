"""Reads the journal and the state of files from a server's host, with standard shell tools."""

import os
import re
import shlex
from collections.abc import Iterable, Sequence
from typing import Final

from harness.environments.preload import journal
from harness.environments.preload.audit import FileStat
from harness.environments.preload.control import STATE_DIR
from harness.environments.preload.journal import PageCache

# An awk program that keeps only the latest of consecutive syncs of a file; there may be millions.
_COMPACT_JOURNAL: Final = (
    '$1 == "S" && NF < 6 && $3 "" == inode'
    " { if ($2 + 0 > number) { held = $0; number = $2 + 0 }; next }"
    ' { if (held != "") print held; held = inode = "" }'
    ' $1 == "S" && NF < 6 { held = $0; inode = $3 ""; number = $2 + 0; next }'
    ' { print } END { if (held != "") print held }'
)
_STAT_FILES_SCRIPT: Final = (
    r'stat -c %d,%i,%s,%Y,%y "$@" | tr " \n" "_ "; '
    r'printf "%s\0" "$@" | od -An -v -tx1 | tr -d " \n"; echo'
)


def quote_path(name: str) -> str:
    """Quote a file name for sh, whatever bytes it contains."""
    name = os.path.join(".", name)
    if name.isascii() and name.isprintable():
        return shlex.quote(name)
    return "\"$(printf '" + "".join(f"\\{byte:03o}" for byte in os.fsencode(name)) + "')\""


def listing_command(paths: Iterable[str]) -> str:
    """Return a command that prints the regular files at or below `paths`, for `parse_listing`."""
    starts = " ".join(map(quote_path, paths))
    return f"find {starts} -type f -exec sh -c {shlex.quote(_STAT_FILES_SCRIPT)} sh {{}} +"


def parse_listing(listing: str) -> dict[str, FileStat]:
    files = {}
    for *numbers, names in map(str.split, listing.splitlines()):
        for state, name in zip(numbers, bytes.fromhex(names).split(b"\0")[:-1], strict=True):
            files[os.path.normpath(os.fsdecode(name))] = _parse_stat(state)
    return files


def inspect_script(data: str, others: Sequence[str] = ()) -> str:
    """Return a script that prints the journal, and the files in `data` and the `others`."""
    return (
        f"set -e\ncd {shlex.quote(data)}\n"
        f"[ ! -e {STATE_DIR}/journal ] || awk '{_COMPACT_JOURNAL}' {STATE_DIR}/journal\n"
        f"echo FILES\n{listing_command(['.', *others])}\n"
    )


def bypasses_script(data: str) -> str:
    """Return a script that prints the journal's lines about calls that could not be tracked."""
    return f"awk '$1 == \"Z\"' {shlex.quote(data)}/{STATE_DIR}/journal 2>/dev/null || true\n"


def parse_inspection(output: str, *, is_ext4: bool = True) -> tuple[PageCache, dict[str, FileStat]]:
    """Parse the output of `inspect_script` into the page cache's state and the files by name."""
    lines, _, listing = output.partition("FILES\n")
    return journal.replay_journal(lines, is_ext4=is_ext4), parse_listing(listing)


def _parse_stat(state: str) -> FileStat:
    """Parse a file's entry in the output of stat.

    The nanoseconds come from the formatted date, the only field that has them in both GNU and
    BusyBox.
    """
    device, inode, size, seconds, date = state.split(",", 4)
    file_id = (int(inode) ^ int(device) << 40) % 2**64  # as in paths.c
    fraction = re.search(r"\.(\d{9})", date)
    return FileStat(file_id, int(size), int(seconds) * 10**9 + int(fraction[1] if fraction else 0))
