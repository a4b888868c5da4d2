"""Run one node of the Python model of Redis (target redis-model) as a real process."""

import argparse
from pathlib import Path

from harness.host import Address, RealHost, run_real
from targets.bugs import BugHitLogger, enable_bug
from targets.replicated.redis_model.bugs import BUGS
from targets.replicated.redis_model.commands import COMMANDS
from targets.replicated.redis_model.node import Node
from targets.replicated.redis_model.settings import Settings


def parse_address(text: str) -> Address:
    host, _, port = text.rpartition(":")
    return host, int(port)


def parse_port_range(text: str) -> tuple[int, int]:
    low, _, high = text.partition("-")
    return int(low), int(high)


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m targets.replicated.redis_model", description=__doc__
    )
    add = parser.add_argument
    # fmt: off
    add("--name", default="n1", help="name of this node [n1]")
    add("--listen", type=parse_address, default=("127.0.0.1", 6379), metavar="HOST:PORT",
        help="address to listen on [127.0.0.1:6379]")
    add("--peer", action="append", default=[], metavar="NAME=HOST:PORT",
        help="address of another node; can be repeated")
    add("--replicaof", default=None, metavar="NAME", help="start as a replica of this peer")
    add("--option", action="append", default=[], metavar="NAME=VALUE",
        help="set a Redis configuration option, such as appendonly=yes; can be repeated")
    add("--dir", type=Path, default=Path(), help="data directory [the current directory]")
    add("--bug", choices=sorted(BUGS), metavar="NAME",
        help="enable a deliberate bug; `harness list` shows the names")
    add("--dial-from", type=parse_port_range, metavar="LOW-HIGH",
        help="source port range for outgoing connections")
    # fmt: on
    args = parser.parse_args()
    peers = {name: parse_address(at) for name, _, at in (p.partition("=") for p in args.peer)}
    options = {name: value for name, _, value in (o.partition("=") for o in args.option)}
    try:
        settings = Settings.parse(options)
    except ValueError as e:
        parser.error(str(e))
    if args.replicaof is not None and args.replicaof not in peers:
        parser.error(
            f"--replicaof {args.replicaof} also requires --peer {args.replicaof}=HOST:PORT"
        )
    host = RealHost(args.name, args.listen, peers, args.dir)
    if args.bug is not None:
        enable_bug(BUGS[args.bug], BugHitLogger(args.bug, host.log))

    async def serve() -> None:
        await Node(host, settings, COMMANDS).run(args.replicaof)

    run_real(serve(), args.dial_from)


if __name__ == "__main__":
    main()
