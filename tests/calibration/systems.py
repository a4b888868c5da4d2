"""The systems under test. Each is a context manager that yields arguments for `harness run`."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from tests.conftest import require_server_binary
from tests.support.external_servers import addresses, send_command, sentinels

HERE = Path(__file__).parent
SERVERS = "redis-7.0", "valkey-9.1"
SENTINEL_PASSWORD = "example-word"


@dataclass(frozen=True)
class Change:
    """A change to a test.

    Attributes:
        options: Options of `harness run`, which override earlier ones.
        edits: Replacements in the text of `store.toml`.
        sentinel_commands: Commands that configure each of the running Sentinels.
        locked_sentinels: How many of the running Sentinels require `SENTINEL_PASSWORD`.
    """

    options: str = ""
    edits: Mapping[str, str] = field(default_factory=dict)
    sentinel_commands: Sequence[str] = ()
    locked_sentinels: int = 0


System = Callable[[Path, Sequence[Change]], AbstractContextManager[list[str]]]


def description(*changes: Change) -> str:
    """Return the store's test file with the edits applied."""
    text = (HERE / "store.toml").read_text()
    for old, new in (edit for change in changes for edit in change.edits.items()):
        assert text.count(old) == 1, f"store.toml must contain {old!r} exactly once"
        text = text.replace(old, new)
    return text


@contextmanager
def store(folder: Path, changes: Sequence[Change]) -> Iterator[list[str]]:
    (folder / "store").symlink_to(HERE / "store")
    (folder / "store.toml").write_text(description(*changes))
    yield [str(folder / "store.toml")]


@contextmanager
def redis(folder: Path, changes: Sequence[Change]) -> Iterator[list[str]]:
    yield ["--target=redis", "--rate=100", f"--binary={require_server_binary(*SERVERS)}"]


@contextmanager
def sentinel(folder: Path, changes: Sequence[Change]) -> Iterator[list[str]]:
    yield ["--target=sentinel", "--rate=100", f"--binary={require_server_binary(*SERVERS)}"]


@contextmanager
def running_sentinel(folder: Path, changes: Sequence[Change]) -> Iterator[list[str]]:
    """Start a deployment outside the harness, which allows settings that `--option` refuses.

    The Sentinels call their primary `own`. The fault `freeze` pauses the first primary.
    """
    with sentinels(folder, require_server_binary(*SERVERS)) as ports:
        primary = int(send_command(ports[0], "SENTINEL", "MASTER", "own")["port"])
        pid = send_command(primary, "INFO", "server")["process_id"]
        for command in (each for change in changes for each in change.sentinel_commands):
            for port in ports:
                send_command(port, *command.split())
        if locked := max(change.locked_sentinels for change in changes):
            for port in ports:
                send_command(port, "SENTINEL", "CONFIG", "SET", "sentinel-pass", SENTINEL_PASSWORD)
            for port in ports[-locked:]:
                send_command(port, "ACL", "SETUSER", "default", f">{SENTINEL_PASSWORD}")
        freeze = f"begin=kill -STOP {pid};heal=kill -CONT {pid};probe=ps -o stat= {pid} | grep T"
        nodes = f"--nodes={addresses(ports[:1])}"  # the harness must discover the others
        yield ["--target=sentinel", "--rate=100", nodes, "--fault-command", "freeze", freeze]
