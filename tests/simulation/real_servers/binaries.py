"""Finds the servers that the tests simulate, and compiles C programs."""

import os
import platform
import shutil
import subprocess
from pathlib import Path

from tests.conftest import require_server_binary, skip_unless_available

REDIS_7, REDIS_8, VALKEY = BINARIES = ("redis-7.0", "redis-8.8", "valkey-9.1")


def require_platform() -> None:
    is_supported = platform.machine() == "x86_64" and platform.libc_ver()[0] == "glibc"
    skip_unless_available(is_supported, "simulating real servers needs x86-64 Linux with glibc")


def binary_named(name: str) -> Path:
    """Return one of `BINARIES`, or skip the test."""
    require_platform()
    if name != REDIS_8:
        return require_server_binary(name)
    skip_unless_available("REDIS_8" in os.environ, "set REDIS_8 to a redis-server 8.8")
    return Path(os.environ["REDIS_8"]).absolute()


def compile_c(output: Path, *arguments: str | Path) -> Path:
    """Compile and link C sources, and return `output`."""
    require_platform()
    skip_unless_available(shutil.which("gcc"), "no C compiler: apt install gcc")
    argv = ["gcc", "-std=gnu11", "-D_GNU_SOURCE", "-pthread", *arguments, "-o", output]
    result = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr[-3000:]
    return output
