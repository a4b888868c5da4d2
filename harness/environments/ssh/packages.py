"""Uploads a server with its libraries, or this package in a venv, to an SSH host."""

import io
import shlex
import sys
import tarfile
from pathlib import Path

from harness.environments.dependencies import PACKAGES, package_files, server_files
from harness.environments.ssh.connection import HostConnection
from harness.errors import EnvironmentFailed

PYTHON_VERSION = f"{sys.version_info.major}.{sys.version_info.minor}"
UNPACK_TIMEOUT_S = 300.0  # an archive can have thousands of files, and a host can have a slow disk


def server_archive(binary: Path) -> bytes:
    """Archive a server with its libraries and loader, to run on any Linux of this architecture."""
    return _create_archive(
        {f"{Path(name).name}": path for name, path in server_files(binary).items()}
    )


def package_archive() -> bytes:
    """Return an archive of this package and its dependencies, as installed on this machine."""
    start = f"{PACKAGES}/"
    own = {
        name.removeprefix(start): path
        for name, path in package_files().items()
        if name.startswith(start)
    }
    return _create_archive(own)


def _create_archive(files: dict[str, Path]) -> bytes:
    file = io.BytesIO()
    with tarfile.open(fileobj=file, mode="w:gz", compresslevel=1) as tar:
        for name, path in sorted(files.items()):
            tar.add(path.resolve(), arcname=name)
    return file.getvalue()


async def _unpack(host: HostConnection, archive: bytes, folder: str) -> list[str]:
    """Upload an archive, unpack it into `folder`, and return the names in that folder."""
    await host.upload(archive, f"{folder}.tar.gz")
    script = f"set -e\nmkdir -p {folder}\ntar -xzf {folder}.tar.gz -C {folder}\nls {folder}\n"
    async with host.spare_shell() as shell:
        return (await shell.run(script, UNPACK_TIMEOUT_S)).splitlines()


async def install_server(host: HostConnection, archive: bytes, launcher: str, name: str) -> None:
    """Unpack the program `name` on a host, and create the script `launcher` that runs it."""
    files = f"{launcher}.files"
    unpacked = await _unpack(host, archive, files)
    argv = [f"{files}/{name}"]
    loaders = [each for each in unpacked if each.startswith("ld-") and each != name]
    if loaders:  # a static binary has none
        argv = [f"{files}/{loaders[0]}", "--library-path", files, *argv]
    text = shlex.quote(f'#!/bin/sh\nexec {shlex.join(argv)} "$@"\n')
    await host.user.run(f"printf %s {text} > {launcher} && chmod +x {launcher}\n")


async def install_package(host: HostConnection, archive: bytes, folder: str) -> None:
    """Create a venv on a host, and unpack this package into it.

    Raises `EnvironmentFailed` if the host lacks the Python version of the compiled extensions.
    """
    found = (await host.user.run(f"command -v python{PYTHON_VERSION} || true\n")).strip()
    if not found:
        raise EnvironmentFailed(
            f"host {host.login.name} has no python{PYTHON_VERSION} on its PATH, "
            "but needs the same Python version as this machine; install it on the host, "
            "or run the harness with the host's version"
        )
    await host.user.run(f"{found} -m venv --without-pip {folder}/venv\n")
    await _unpack(host, archive, f"{folder}/venv/lib/python{PYTHON_VERSION}/site-packages")
