"""`harness bench`: benchmarks of the reference MemoryDB, Redis and Valkey, side by side."""

import resource
import signal
from pathlib import Path

import click

from harness.cli.output import screen
from harness.cli.output.text import RESULTS, LiveLine
from harness.cli.parameters import Command, RenamedOption, Time
from harness.errors import UsageError
from harness.printing import display_path, echo
from harness.redis.bench.measure import ROUNDS, Plan, Results, measure
from harness.redis.bench.page import write as write_bench
from harness.redis.bench.paper_comparison import compare_with_paper
from harness.redis.bench.servers import parse_server_names
from harness.results import plan_run
from harness.spec import parse_counts

SPARE_FILES = 200  # for everything but the clients' connections


@click.command(
    name="bench",
    cls=Command,
    examples={
        "Run the full benchmark": "harness bench",
        "Make a quick comparison": (
            "harness bench --clients 10 --sizes 100 --keys 10000 --snapshot-mb 0"
        ),
    },
)
@click.option(
    "--servers",
    default="memorydb,redis,valkey",
    show_default=True,
    metavar="NAMES",
    help="Servers to compare.",
)
@click.option(
    "--clients",
    default="1,10,50,100,1000",
    show_default=True,
    metavar="N,…",
    help="Client counts to measure.",
)
@click.option(
    "--sizes",
    default="100,1000",
    show_default=True,
    metavar="BYTES,…",
    help="Value sizes to measure.",
)
@click.option(
    "--keys",
    type=click.IntRange(min=1),
    default=1_000_000,
    show_default=True,
    metavar="N",
    help="Number of keys. It is reduced for values over 100 bytes, to keep the total size the "
    "same.",
)
@click.option(
    "--time-limit",
    "--seconds",
    "seconds",
    cls=RenamedOption,
    type=Time(least=0.1),
    default="2s",
    show_default=True,
    help=f"Duration of each measurement, which is divided into {ROUNDS} rounds.",
)
@click.option(
    "--snapshot-mb",
    "spike_mb",
    type=click.IntRange(min=0),
    default=500,
    show_default=True,
    metavar="MB",
    help="Data to load before measuring a snapshot under load. 0 skips that measurement.",
)
@RESULTS
def command(
    servers: str,
    clients: str,
    sizes: str,
    keys: int,
    seconds: float,
    spike_mb: int,
    results_dir: Path,
) -> int:
    """Benchmark the reference MemoryDB against Redis and Valkey.

    Measures throughput and latency on this machine. With the defaults, this takes about seven
    minutes and needs 4 GB each of memory and disk space. The servers take turns in several rounds.
    Prints the median and the range of each measurement, and whether the servers compare as they do
    in section 6 of "Amazon MemoryDB: A Fast and Durable Memory-First Cloud Database" (SIGMOD 2024).
    The same results are written to bench.html. If a measurement fails, the page still has the
    earlier ones.
    """
    plan = Plan(
        servers=parse_server_names(servers),
        clients=parse_counts("--clients", clients),
        sizes=parse_counts("--sizes", sizes),
        keys=keys,
        seconds=seconds,
        spike_mb=spike_mb,
    )
    _allow_connections(max(plan.clients))
    folder = plan_run(results_dir, "bench")
    folder.create()
    # Treat SIGTERM like Ctrl-C, so that the cleanup code stops the servers.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with LiveLine() as live:

        def print_progress(text: str) -> None:
            live("")
            echo(text)
            live("measuring")

        for results in measure(plan, print_progress):
            page = write_bench(folder, results)
    _print_comparison(results)
    echo(f"page  {display_path(page)}")
    return 0


def _allow_connections(count: int) -> None:
    """Raise the limit on open files, which the servers inherit. It is often 256 or 1,024."""
    needed, (soft, hard) = count + SPARE_FILES, resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < needed:
        raise UsageError(
            f"--clients {count} needs {needed} open files, but the hard limit is {hard}; "
            "pass fewer clients, or raise `ulimit -Hn`"
        )
    if soft != resource.RLIM_INFINITY and soft < needed:
        resource.setrlimit(resource.RLIMIT_NOFILE, (needed, hard))


def _print_comparison(results: Results) -> None:
    """Print the paper's figure beside each measured figure."""
    rows = [(c.what, c.paper, c.here, c.agreement) for c in compare_with_paper(results)]
    if rows:
        echo()
        screen.echo_prose("Do the servers compare as in section 6 of the MemoryDB paper?")
        heading = ("property", "paper", "measured", "agrees")
        for line in screen.table_lines([heading, *rows], screen.PIPED_WIDTH):
            echo(line)
        screen.echo_table_note(
            f"Figures are medians of {ROUNDS} rounds, with ranges in parentheses, except for any "
            "snapshot. The paper measured the AWS service. Here the servers and their "
            "clients share one machine, so other load on it changes the results."
        )
    if results.stand_in:
        screen.echo_table_note(f"note  {results.stand_in}")
