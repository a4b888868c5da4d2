"""Finds the Docker engine that the user's `docker` command would use.

The SDK cannot be relied on for this. Version 7.1 ignores contexts. Version 7.2 uses the default
engine if a context is missing, and reads ~/.docker if DOCKER_CONFIG has no config.json.
"""

import hashlib
import json
import os
import re
import shlex
from pathlib import Path
from typing import NamedTuple

from harness.errors import UsageError
from harness.inputs.files import read_bounded

DEFAULT_ADDRESS = "unix:///var/run/docker.sock"
DEFAULT_CONTEXT = "default"


class EngineChoice(NamedTuple):
    """The address of an engine, and the Docker context that names it."""

    address: str
    context: str = DEFAULT_CONTEXT

    def __str__(self) -> str:
        """Return the address without any password."""
        return re.sub(r"(://[^:/@]*):.*@", r"\1@", self.address)


def current_engine() -> EngineChoice:
    """Return the engine of DOCKER_HOST, DOCKER_CONTEXT or `docker context use`, in that order.

    Raises `UsageError` if the context cannot be read.
    """
    if address := os.environ.get("DOCKER_HOST"):
        return EngineChoice(address)
    folder = Path(os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker"))
    name = os.environ.get("DOCKER_CONTEXT") or _configured_context(folder / "config.json")
    if name == DEFAULT_CONTEXT:
        return EngineChoice(DEFAULT_ADDRESS)
    file = folder / "contexts/meta" / hashlib.sha256(os.fsencode(name)).hexdigest() / "meta.json"
    try:
        address = json.loads(read_bounded(file))["Endpoints"]["docker"]["Host"]
    except OSError, ValueError, LookupError, TypeError:
        address = None
    if not address or not isinstance(address, str):
        raise UsageError(
            f"the Docker context {name!r} is missing from {folder} or names no engine; choose "
            "another with `docker context use` or DOCKER_CONTEXT, or set DOCKER_HOST"
        )
    return EngineChoice(address, name)


def engine_to_attach() -> EngineChoice:
    """Return the engine of the user's existing containers: DOCKER_HOST, or the default engine.

    Raises `UsageError` if the Docker context names another engine. Both engines may have a project
    of the same name, and a forgotten `docker context use` must not decide which one gets faults.
    """
    engine = current_engine()
    if engine.context != DEFAULT_CONTEXT and not _is_default_socket(engine.address):
        raise UsageError(
            f"the Docker context {engine.context!r} names the engine {engine}, but without "
            f"DOCKER_HOST the harness attaches only to {DEFAULT_ADDRESS}; choose one by setting "
            f"DOCKER_HOST={shlex.quote(str(engine))} or DOCKER_HOST={DEFAULT_ADDRESS}"
        )
    return engine


def _configured_context(file: Path) -> str:
    """Return `currentContext`. Like `docker`, ignore its case, trailing text and a broken file."""
    try:
        text = read_bounded(file).decode(errors="replace")
        settings, _ = json.JSONDecoder().raw_decode(text.lstrip())
        name = {key.lower(): value for key, value in settings.items()}.get("currentcontext")
    except OSError, ValueError, AttributeError:
        name = None
    return str(name or DEFAULT_CONTEXT)


def _is_default_socket(address: str) -> bool:
    """Compare real paths, because /var/run is usually a link to /run."""
    path, default = (each.removeprefix("unix://") for each in (address, DEFAULT_ADDRESS))
    return address.startswith("unix://") and os.path.realpath(path) == os.path.realpath(default)
