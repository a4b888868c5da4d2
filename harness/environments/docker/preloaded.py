"""Disk and clock faults for existing containers, through an LD_PRELOAD library.

The containers' owner must configure them to preload the library. The harness reaches a container's
data through the path of its volume on this machine.
"""

import json
from pathlib import PurePosixPath
from typing import Any

from harness.environments.docker.containers import service_of
from harness.environments.preload.control import DATA, NAME, DiskClockController, library_path
from harness.environments.shell import LocalShell, root_prefix
from harness.errors import UsageError

PATH_IN_CONTAINER = f"/{NAME}"


def controller_for_container(container: Any) -> DiskClockController:
    """Return the controller that injects disk and clock faults into a container.

    Raises `UsageError`, with the Compose settings to add, if the container does not preload the
    harness's fault injection library.
    """
    config = container.attrs["Config"]
    variables = dict(each.partition("=")[::2] for each in config["Env"] or ())
    data = PurePosixPath(variables.get(DATA) or config["WorkingDir"] or "/data")
    mounts = {PurePosixPath(each["Destination"]): each for each in container.attrs["Mounts"]}
    volume = next((each for each in (data, *data.parents) if each in mounts), None)
    if volume is None or DATA not in variables or NAME not in variables.get("LD_PRELOAD", ""):
        volumes = [
            f"{library_path()}:{PATH_IN_CONTAINER}:ro",
            *([str(data)] if volume is None else []),
        ]
        raise UsageError(
            f"container {container.name} does not load the library that injects disk and clock "
            f"faults; add these settings to the service {service_of(container)} and restart it: "
            f"`volumes: {json.dumps(volumes)}` and `environment: "
            f"{{LD_PRELOAD: {PATH_IN_CONTAINER}, {DATA}: {data}}}`, where {data} is its "
            "data directory; back up its data first, because Compose replaces the container"
        )
    host_path = PurePosixPath(mounts[volume]["Source"], data.relative_to(volume))
    return DiskClockController(
        shell=LocalShell(*root_prefix()),
        library=str(library_path()),
        data=str(host_path),
        sees_all_files=False,
    )
