"""The steps of `tests/environments/preload/calls.c`, and a power loss that follows them."""

import os
import shutil

from tests.environments.preload.conftest import PreloadedDisk

INITIAL_FILES = {"a": b"aaaa", "b": b"bbb"}
OPENS = ["open", "open-fortified", "openat-fortified", "syscall-openat", "syscall-openat2", "creat"]
DUPS = ["dup", "dup2", "dup3", "dupfd", "dupfd-cloexec", "syscall-dup", "exec"]
WRITES = [
    "write", "writev", "pwrite", "pwritev", "dprintf", "sendfile", "copy_file_range", "splice",
    "ftruncate", "fallocate", "posix_fallocate", "punch", "syscall-write", "syscall-pwrite",
    "syscall-pwritev2", "syscall-ftruncate",
]  # fmt: skip
SYNCS = ["fsync", "syscall-fdatasync", "syscall-syncfs"]
DIRECTORY_CHANGES = [
    "link",
    "remove",
    "move-out",
    "syscall-unlink",
    "syscall-rename",
    "syscall-exchange",
]
UNSYNCED_PROGRAMS = [
    *(f"{how} write" for how in OPENS),
    *(f"open {how} write" for how in DUPS),
    *(f"open {how}" for how in WRITES),
    *(f"fopen {how}" for how in ("fwrite", "fputs", "fputc", "fprintf")),
    *DIRECTORY_CHANGES,
    "freopen fwrite",
    "open mmap",
    "open mmap-read-only mprotect",
    "open fdopen fputs",
    "open-append clear-append pwrite",
    "tmpfile write link-temporary",
    "open write refused-rename",
    "open write raw-fsync-elsewhere",
]


def run_then_lose_power(
    bench: PreloadedDisk, program: str, steps: str
) -> tuple[dict[str, bytes], dict[str, bytes], str]:
    """Run the test program on fresh data files, then simulate a power loss.

    Args:
        steps: The names of the calls that the program makes, separated by spaces.

    Returns:
        The files before the power loss, the files after it, and the reported ways in which the
        program bypassed the LD_PRELOAD library.
    """
    shutil.rmtree(bench.data)
    bench.data.mkdir()
    for name, content in INITIAL_FILES.items():
        (bench.data / name).write_bytes(content)
        # Backdate the file: a write within the same clock tick would not change its mtime.
        os.utime(bench.data / name, (1, 1))
    bench.run(program, *steps.split())
    return bench.files(), bench.cut(), "; ".join(bench.bypassed)
