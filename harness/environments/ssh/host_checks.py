"""Checks whether SSH hosts have the programs and privileges that a run needs."""

from harness.environments.network import shaping
from harness.environments.plugins import executables
from harness.environments.ssh import scripts
from harness.environments.ssh.config import parse_hosts
from harness.environments.ssh.connection import HostConnection
from harness.environments.ssh.packages import PYTHON_VERSION
from harness.errors import HarnessError
from harness.inputs.deployment_options import Place

DOCTOR_HINT = "run `harness doctor --hosts …` to check SSH hosts"
_PROBE = (
    f"{scripts.EXTEND_PATH}"
    "command -v nft >/dev/null && nft list tables >/dev/null 2>&1 && echo nft\n"
    f"command -v python{PYTHON_VERSION} >/dev/null && echo python\n"
)


async def look_at(place: Place) -> list[tuple[str, bool, str]]:
    """Return for each host its name, whether it supports partitions, and a description."""
    servers = list(dict.fromkeys(each.name for each in executables().values()))
    script = _PROBE + "".join(f"command -v {name} >/dev/null && echo {name}\n" for name in servers)
    reports = []
    for login in parse_hosts(place.hosts or ""):
        host = HostConnection(login, place)
        try:
            await host.open()
            installed = (await host.root.run(script + "true\n")).split()
            netem = not (
                await host.root.run(f"{scripts.EXTEND_PATH}{shaping.NETEM_PROBE_SCRIPT}")
            ).strip()
        except HarnessError as e:
            reports.append((f"host {login.name}", False, str(e)))
            continue
        finally:
            await host.close()
        notes = []
        if "nft" not in installed:
            notes.append(
                "cannot inject network partitions (install nftables, and log in as root or allow "
                "sudo)"
            )
        if not set(servers) & set(installed):
            notes.append(f"{' and '.join(servers)} are not installed (pass --upload or --binary)")
        if "python" not in installed:
            notes.append(f"python{PYTHON_VERSION} is not installed (the memorydb target needs it)")
        notes.append(
            "netem works"
            if netem
            else "netem is not available, so only client connections can be delayed"
        )
        reports.append((f"host {login.name}", "nft" in installed, "; ".join(notes)))
    return reports
