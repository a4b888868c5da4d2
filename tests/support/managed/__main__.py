"""Runs a shell script against an imitated service, and prints the ground truth.

The script gets the endpoints in $NODES, a command that requests a failover in $REQUEST, and a
command that prints the password of the user `harness` in $TOKEN. Clients must use TLS.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.support.managed.service import ENGINES, Failover, managed_service


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("kind", choices=ENGINES)
    add("script")
    add("--failover", choices=["crash", "planned", "never", "refused"], default=Failover.kind)
    for name in ("delay", "loss", "replacement"):
        add(f"--{name}", type=float, default=getattr(Failover, f"{name}_s"), metavar="SECONDS")
    add("--without", action="append", default=[], help="a COMMAND, or a prefix of INFO fields")
    given = parser.parse_args()
    failover = Failover(given.failover, given.delay, given.loss, given.replacement)
    with (
        tempfile.TemporaryDirectory() as folder,
        managed_service(Path(folder, "service"), given.kind, failover, given.without) as service,
    ):
        variables = service.variables | {
            "NODES": ",".join(service.addresses),
            "REQUEST": "aws memorydb failover-shard --cluster-name my-cluster --shard-name 0001",
            "TOKEN": f"cat {folder}/service/token",
        }
        code = subprocess.call(["bash", "-c", given.script], env=os.environ | variables)
        print(
            f"exit code {code}; requests: {service.requests}, promotions: {service.promotions}, "
            f"lost elements: {len(service.lost)}",
            file=sys.stderr,
        )
    return code


if __name__ == "__main__":
    sys.exit(main())
