"""`harness demo`: the lost-write example."""

from pathlib import Path

import click

from harness.cli.output.text import RESULTS, LiveLine
from harness.cli.parameters import Command
from harness.redis.demo import run


@click.command(
    name="demo",
    cls=Command,
    examples={
        "Run the demonstration": "harness demo",
        "Use a specific Redis build": "harness demo --binary /opt/redis/bin/redis-server",
    },
)
@click.option(
    "--binary", default=None, metavar="PATH", help="The redis-server executable to start."
)
@RESULTS
def command(binary: str | None, results_dir: Path) -> int:
    """Show a lost write on Redis, and how MemoryDB prevents it.

    Runs the same scenario on a real redis-server and on the reference MemoryDB. On Redis, a client
    reads a value that a failover then loses. On MemoryDB, that read blocks. A third run shows
    that reads at a MemoryDB primary are linearizable, while reads at a replica can be stale until
    the replica catches up.

    Draws the three runs on one page, demo.html in the results directory.
    """
    return run(results_dir, binary, LiveLine)
