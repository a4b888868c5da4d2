"""Detects resources that a run leaks: processes, namespaces, devices, rules, containers, files."""

import contextlib
import os
import re
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from harness.environments.guard import journal_directory
from tests.support.dockerd import ENGINE_PREFIX

GUARD_MODULE = journal_directory.__module__


def _command_output(*argv: str) -> str:
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout


def snapshot(
    *, namespaces: Sequence[str] = (), client: object = None, folders: Sequence[Path] = ()
) -> dict[str, object]:
    """Return the state of the machine, which must be the same before and after a run.

    Args:
        namespaces: Network namespaces whose processes, rules and queues are also included.
        client: A Docker client whose containers and networks are included.
        folders: Folders whose data files and cleanup journals (lists of what a run must undo) are
            included.
    """
    processes = _find_harness_processes(namespaces)
    state: dict[str, object] = {
        "journals": [text for text in _read_journals() if any(str(f) in text for f in folders)],
        "processes": sorted(text for text in processes.values() if GUARD_MODULE not in text),
        "guards": {pid for pid, text in processes.items() if GUARD_MODULE in text},
        "files": [text for text in _list_paths(folders) if "/data" in text],
        "var tmp": sorted(p.name for p in Path("/var/tmp").glob("harness-run-*")),
    }
    for name in namespaces:
        state[f"rules of {name}"] = _command_output(
            "ip", "netns", "exec", name, "nft", "list", "ruleset"
        )
        state[f"routing of {name}"] = _command_output("ip", "-n", name, "rule")
        state[f"queues of {name}"] = _command_output("tc", "-n", name, "qdisc")
    # With Docker, the harness runs in the engine's namespace, while other tests use the machine's.
    if client is None:
        state["rules"] = _command_output("nft", "list", "ruleset")
        state["uploads"] = sorted(p.name for p in Path(tempfile.gettempdir()).glob("tmp*.tar*"))
        listed = _command_output("ip", "netns", "list").split("\n")
        state["namespaces"] = sorted(name for name in listed if not name.startswith(ENGINE_PREFIX))
        links = _command_output("ip", "-o", "link").splitlines()
        state["devices"] = sorted(line.split(":")[1].split("@")[0] for line in links)
    else:
        containers = client.containers.list(all=True, ignore_removed=True)  # type: ignore[attr-defined]
        state["containers"] = sorted((c.name, c.status) for c in containers)
        state["networks"] = sorted(n.name for n in client.networks.list())  # type: ignore[attr-defined]
        for container in containers:
            pid = str(container.attrs["State"]["Pid"])
            rules = _command_output("nsenter", "-t", pid, "-n", "nft", "list", "ruleset")
            # Ignore numbers: Docker's DNS rules have counters, and new ports after each start.
            state[f"rules of {container.name}"] = re.sub(r"\d+", "", rules)
            state[f"routing of {container.name}"] = _command_output(
                "nsenter", "-t", pid, "-n", "ip", "rule"
            )
            networks = container.attrs["NetworkSettings"]["Networks"]
            state[f"networks of {container.name}"] = {
                name: sorted(set(each["Aliases"] or ()) - {container.short_id})
                for name, each in networks.items()
            }
    return state


def _list_paths(folders: Sequence[Path]) -> list[str]:
    """Return all paths below `folders`. Unlike `rglob`, this tolerates a folder that vanishes."""
    walks = (walk for folder in folders for walk in os.walk(folder))
    return sorted(os.path.join(at, name) for at, inner, files in walks for name in inner + files)


def _read_journals() -> list[str]:
    found = []
    for path in sorted(journal_directory().glob("*")):
        with contextlib.suppress(OSError):  # the journal may have been deleted since the listing
            found.append(path.read_text())
    return found


def _find_harness_processes(namespaces: Sequence[str]) -> dict[str, str]:
    """Return the command line of each server, proxy and cleanup process, by pid.

    A process is included only if this test session started it or if it runs in one of `namespaces`.
    """
    namespace_pids = {
        pid for name in namespaces for pid in _command_output("ip", "netns", "pids", name).split()
    }
    mark = f"HARNESS_TESTS={os.getpid()}".encode()
    found = {}
    for path in Path("/proc").glob("[0-9]*"):
        try:
            command = (path / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            ours = path.name in namespace_pids or mark in (path / "environ").read_bytes()
        except OSError:
            continue
        # Between fork and exec, a child still has the command line of its parent, `harness run`.
        patterns = (
            "-server",
            "harness.environments",
            "targets.",
            "watchdog.sh",
            "haproxy",
            "harness run",
            "short_watchdog run",
            " -I -S - harness",
        )
        if ours and any(pattern in command for pattern in patterns) and "pytest" not in command:
            found[path.name] = GUARD_MODULE if GUARD_MODULE in command else command[:120].strip()
    return found


def differences(before: dict[str, object], after: dict[str, object]) -> dict[str, object]:
    """Return the differences between two snapshots of the machine's state.

    A run's cleanup process (guard) exits by itself at any time, so only a new guard is a
    difference.
    """
    before = before | {"guards": before["guards"] & after["guards"]}
    return {
        name: (before.get(name), after.get(name))
        for name in before.keys() | after.keys()
        if before.get(name) != after.get(name)
    }
