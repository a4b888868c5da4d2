"""Builds Docker images from the files of this machine, without a registry.

An image contains a server or the installed package, with its shared libraries.
"""

import hashlib
import os
import tarfile
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from harness.environments.dependencies import Files
from harness.errors import UsageError

REPOSITORY = "harness-image"


def build_if_missing(client: Any, files: Files, changes: Iterable[str] = ()) -> str:
    """Return the id of an image with these files, building the image if it does not exist.

    The image's tag is a hash of `changes` and of the files' names, sizes and modification times.

    Args:
        changes: Dockerfile instructions to apply, such as `ENV NAME=value`.
    """
    from docker.errors import ImageNotFound

    changes = list(changes)
    # `ldd` may name a library twice, once with `..`, which tar would store as a link to itself.
    files = {os.path.normpath(name): path for name, path in files.items()}
    digest = hashlib.sha256(repr(changes).encode())
    for name, path in sorted(files.items()):
        state = path.stat()
        digest.update(f"{name} {state.st_size} {state.st_mtime_ns}\n".encode())
    tag = digest.hexdigest()[:16]
    try:
        return str(client.images.get(f"{REPOSITORY}:{tag}").id)
    except ImageNotFound:
        pass
    with tempfile.TemporaryFile() as file:  # unnamed, so a crash leaves nothing behind
        with tarfile.open(fileobj=file, mode="w") as tar:
            for name, path in sorted(files.items()):
                tar.add(path.resolve(), arcname=name.lstrip("/"))
            folder = tarfile.TarInfo("tmp")
            folder.type, folder.mode = tarfile.DIRTYPE, 0o1777
            tar.addfile(folder)
        file.seek(0)
        client.api.import_image(src=file, repository=REPOSITORY, tag=tag, changes=changes)
    return str(client.images.get(f"{REPOSITORY}:{tag}").id)


def resolve(client: Any, name: str) -> str:
    """Return the id of the image that --image names. Raises `UsageError`.

    `name` is an image name, which is pulled if necessary, or a tar file from `docker save` or
    `docker export`.
    """
    from docker.errors import DockerException, ImageNotFound
    from docker.utils import parse_repository_tag

    path = Path(name)
    try:
        if path.is_file():
            return _load_from_tar(client, path)
        try:
            return str(client.images.get(name).id)
        except ImageNotFound:
            repository, tag = parse_repository_tag(name)
            return str(client.images.pull(repository, tag=tag or "latest").id)
    except (DockerException, tarfile.TarError, OSError) as e:
        reason = (str(e).strip().splitlines() or [type(e).__name__])[0][:200]
        raise UsageError(
            f"--image {name}: the image is not available locally, and cannot be pulled or loaded: "
            f"{reason}"
        ) from e


def _load_from_tar(client: Any, path: Path) -> str:
    with tarfile.open(path) as tar:
        # An archive from `docker save` has a manifest; `docker export` writes only a file system.
        saved = any(member.name == "manifest.json" for member in tar)
    if saved:
        with path.open("rb") as file:
            return str(client.images.load(file)[0].id)
    tag = hashlib.sha256(path.read_bytes()).hexdigest()[:16]
    client.api.import_image(src=str(path), repository=REPOSITORY, tag=tag)
    return str(client.images.get(f"{REPOSITORY}:{tag}").id)
