"""A target for your own server, with one primary and its replicas."""

import harness
from targets.replicated.operator import OperatorFailover


class MyServer(OperatorFailover):
    """`mydb`, which speaks Redis' protocol, and supports INFO, ROLE and REPLICAOF."""

    name = "my-server"
    version = "1.0"

    def spec(self, node: str) -> harness.ProcessSpec:
        host, port = self.env.control_address(node)  # the node listens here
        argv = ["mydb", "--listen", f"{host}:{port}", "--data", "."]
        primary = self.primary_of(node)
        if primary != node:
            host, port = self.env.address(primary, seen_from=node)  # faults affect this address
            argv += ["--follow", f"{host}:{port}"]
        return harness.ProcessSpec(name=node, node=node, argv=argv)

    def describe(self) -> harness.TargetInfo:
        return harness.TargetInfo(target=self.name, version=self.version)
