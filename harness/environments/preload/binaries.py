"""Recognizes the programs that an LD_PRELOAD library cannot reach: static and Go binaries."""

import functools
import mmap
import os
import shlex
import shutil
import struct
from typing import Final

from harness.environments.shell import Shell

_ELF_64_LITTLE_ENDIAN: Final = b"\x7fELF\x02\x01"
_PT_INTERP: Final = 3  # the segment that names the dynamic loader
_HEAD_BYTES: Final = 4096  # includes the program headers and the notes
_GO_BUILD_ID_NOTE: Final = b"\x04\0\0\0Go\0\0"
_GO_BUILD_INFO: Final = b"\xff Go buildinf:"  # present even if the build ID was omitted


def bypasses_libc(content: bytes | mmap.mmap) -> bool:
    """Return whether a file, or its beginning, is a static or a Go executable.

    A dynamically linked Go program loads the library, but makes its own system calls.
    """
    head = content[:_HEAD_BYTES]
    if not head.startswith(_ELF_64_LITTLE_ENDIAN):
        return False
    try:
        first, size, count = struct.unpack_from("<32xQ14xHH", head)
        segments = [struct.unpack_from("<I", head, first + i * size)[0] for i in range(count)]
    except struct.error, OverflowError:
        return False
    is_static = _PT_INTERP not in segments
    return is_static or _GO_BUILD_ID_NOTE in head or content.find(_GO_BUILD_INFO) >= 0


def local_program_bypasses_libc(program: str, search_path: str | None = None) -> bool:
    """Apply `bypasses_libc` to a program on this machine; False if it cannot be read."""
    path = shutil.which(program, path=search_path)
    try:
        return path is not None and _inspect_file(path, os.stat(path).st_ctime_ns)
    except OSError, ValueError:  # ValueError: an empty file cannot be mapped
        return False


@functools.cache
def _inspect_file(path: str, changed_ns: int) -> bool:
    """Inspect each version of a file once, because a hunt assembles hundreds of runs."""
    with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
        return bypasses_libc(content)


async def remote_program_bypasses_libc(program: str, shell: Shell) -> bool:
    """Apply `bypasses_libc` to a program on another host; False if it cannot be read."""
    path = f'"$(command -v {shlex.quote(program)})"'
    head = await shell.run(f"od -An -v -tx1 -N {_HEAD_BYTES} {path} 2>/dev/null || true\n")
    return bypasses_libc(bytes.fromhex(head))
