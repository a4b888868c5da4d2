"""`harness serve`: starts a web server for browsing the results of runs."""

import errno
import socket
from pathlib import Path

import click

from harness.cli.output.text import RESULTS
from harness.cli.parameters import Command
from harness.errors import UsageError
from harness.printing import echo

LOOPBACK_NAMES = ("127.0.0.1", "localhost", "[::1]")
WILDCARD_ADDRESSES = ("0.0.0.0", "::")  # these listen on every interface


@click.command(
    name="serve",
    cls=Command,
    examples={
        "Serve the folder `results` at http://127.0.0.1:8080/": "harness serve",
        "Serve another folder on another port": "harness serve --results nightly --port 9000",
    },
)
@click.option(
    "--host",
    default="127.0.0.1",
    show_default=True,
    metavar="ADDRESS",
    help="Address to listen on.",
)
@click.option(
    "--port",
    type=click.IntRange(0, 65535),
    default=8080,
    show_default=True,
    metavar="PORT",
    help="Port to listen on. 0 picks a free port.",
)
@click.option(
    "--name",
    "names",
    multiple=True,
    metavar="HOSTNAME",
    help="Also accept requests for this host name. Can be repeated.",
)
@RESULTS
def command(host: str, port: int, names: tuple[str, ...], results_dir: Path) -> int:
    """Browse, search and compare results in a web browser.

    You can also follow a run in progress and download its files. There is no authentication: anyone
    who can reach the address can see all results.
    """
    import uvicorn

    from harness.serve.app import application

    if not results_dir.is_dir():
        raise UsageError(f"--results {results_dir}: no such folder")
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        listener = socket.create_server((host, port), family=family)
    except OSError as e:
        other = "another --port" if e.errno == errno.EADDRINUSE else "a local address as --host"
        raise UsageError(f"cannot listen on {host}, port {port}: {e.strerror}; pass {other}") from e
    with listener:
        url_host = f"[{host}]" if ":" in host else host
        accepted_hosts = [*LOOPBACK_NAMES, url_host, *names]
        if host in WILDCARD_ADDRESSES:
            accepted_hosts += _names_of_this_machine()
            echo(f"accepted host names: {', '.join(accepted_hosts)}; add others with --name")
        echo(f"http://{url_host}:{listener.getsockname()[1]}/")
        app = application(results_dir.resolve(), accepted_hosts)
        server = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
        server.run(sockets=[listener])
    return 0


def _names_of_this_machine() -> list[str]:
    """Return this machine's host name and the IPv4 addresses that it resolves to."""
    name = socket.gethostname()
    try:
        return [name, *socket.gethostbyname_ex(name)[2]]
    except OSError:
        return [name]
