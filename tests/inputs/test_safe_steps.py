"""Printed remedies keep the data of a real server, if a user follows them literally."""

import ast
import contextlib
import re
import shlex
import shutil
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
import redis

from harness.cli import run_command
from harness.environments.ports import LOOPBACK, PortReservations
from harness.inputs.safe_steps import PROCEDURES, safe_steps
from harness.inputs.suggestions import Suggestion
from harness.report.pooled.table import Scenario
from harness.report.variant_conclusion import conclude_variants
from targets.replicated.expected_failures import DURABLE_OPTIONS
from targets.replicated.failover_conditions import CONDITIONS
from targets.replicated.guarantees import data_loss_reason_of_nodes
from targets.replicated.operator import FSYNC_ALWAYS_ADVICE
from tests.repository.pages import ROOT
from tests.support.daemon import Daemon
from tests.support.variant_tables import row

KEYS = 50
SNAPSHOTS, NOTHING, AOF = {"save": "900 1"}, {"save": ""}, {"save": "", "appendonly": "yes"}
# A server's settings, and a change. Each procedure with steps needs a case.
CASES = [
    (SNAPSHOTS, {"appendonly": "yes"}),
    (NOTHING, DURABLE_OPTIONS),
    (AOF, {"appendonly": "no"}),
    (SNAPSHOTS, {"save": "", "appendonly": "yes", "dbfilename": "new.rdb"}),
    (NOTHING, {"save": "60 1"}),
    (AOF, {"maxmemory": "1gb", "maxmemory-policy": "noeviction", "replica-priority": "9"}),
    (AOF, {"cluster-replica-validity-factor": "0", "cluster-node-timeout": "2000"}),
]
STEP = re.compile(
    r"run `(?P<command>[^`]+)`"
    r"|wait until `INFO persistence` shows (?P<fields>(?:\w+:\w+(?:, | and )?)+)"
    r"|(?P<edit>edit its configuration)|keep your present (?P<kept>\w+)|(?P<copy>copy its files)"
)


class Server:
    """A server with a configuration file, which its user edits."""

    def __init__(self, binary: Path, folder: Path, port: int, settings: Mapping[str, str]) -> None:
        self.binary, self.folder, self.port, self.file = binary, folder, port, dict(settings)
        self.client = redis.Redis(LOOPBACK, port, retry=None)
        self.start()

    def start(self) -> None:
        self.folder.mkdir(exist_ok=True)
        flags = [word for name, value in self.file.items() for word in (f"--{name}", value)]
        argv = [self.binary, "--bind", LOOPBACK, "--port", str(self.port), *flags]
        self.daemon = Daemon(argv, cwd=self.folder)
        self.daemon.until(self.client.ping, "it is not ready")

    def restart(self) -> None:
        self.daemon.process.terminate()
        self.daemon.process.wait()
        self.stop()
        self.start()

    def stop(self) -> None:
        self.client.close()
        self.daemon.stop()

    def follow(self, advice: str, changes: Mapping[str, str]) -> None:
        """Take the steps of `advice`. Without any, only the configuration is edited."""
        text = " ".join(advice.split())
        kept = {step["kept"] for step in STEP.finditer(text)}
        for step in STEP.finditer(text):
            if step["command"]:
                self.client.execute_command(*shlex.split(step["command"]))
            elif step["fields"]:
                self._await(dict(re.findall(r"(\w+):(\w+)", step["fields"])))
            elif step["copy"]:
                self.folder = shutil.copytree(self.folder, Path(f"{self.folder}-{self.port}"))
            elif step["edit"]:
                break
        self.file |= {name: value for name, value in changes.items() if name not in kept}

    def _await(self, fields: Mapping[str, str]) -> None:
        def is_shown() -> bool:
            info = self.client.info("persistence")
            return all(str(info[name]) == value for name, value in fields.items())

        self.daemon.until(is_shown, f"INFO lacks {fields}")


@contextlib.contextmanager
def server_with_data(binary: Path, folder: Path, settings: Mapping[str, str]) -> Iterator[Server]:
    with contextlib.closing(PortReservations()) as ports:
        # The delay makes a snapshot or a rewrite outlast a restart that does not wait for it.
        server = Server(binary, folder, ports.take(), {**settings, "rdb-key-save-delay": "500"})
        try:
            server.client.mset({f"{server.port}:{number}": number for number in range(KEYS)})
            yield server
        finally:
            server.stop()


def keys_after(
    binary: Path, folder: Path, settings: Mapping[str, str], changes: Mapping[str, str], advice: str
) -> int:
    with server_with_data(binary, folder, settings) as server:
        server.follow(advice, changes)
        server.restart()
        return server.client.dbsize()


def generated_test(folder: Path) -> str:
    (folder / "redis.conf").write_text("maxmemory 1gb\nmaxmemory-policy allkeys-lru\n")
    with contextlib.chdir(folder):
        assert run_command(["init", "--config", "redis.conf"]) == 0
    return (folder / "test.toml").read_text()


def conclusion(**lost: int) -> str:
    rows = [row(name.replace("_", " "), count, 1) for name, count in lost.items()]
    return "\n".join(conclude_variants([Scenario("crash", rows)]))


@pytest.mark.real
def test_each_procedure_keeps_all_keys(any_server: Path, tmp_path: Path) -> None:
    for number, (settings, changes) in enumerate(CASES):
        folder, advice = tmp_path / str(number), safe_steps(changes)
        assert keys_after(any_server, folder, settings, changes, advice) == KEYS, advice


@pytest.mark.real
def test_editing_and_restarting_loses_all_keys(any_server: Path, tmp_path: Path) -> None:
    for number, (settings, changes) in enumerate(CASES[:5]):
        assert keys_after(any_server, tmp_path / str(number), settings, changes, "") == 0, changes


@pytest.mark.real
def test_the_printed_remedies_keep_all_keys(any_server: Path, tmp_path: Path) -> None:
    found = {"n1": {"appendonly": "no", "appendfsync": "everysec", **SNAPSHOTS}}
    guide = (ROOT / "docs/guides/my-configuration.md").read_text()
    printed = [
        (SNAPSHOTS, conclusion(as_it_is=5, always=0)),
        (SNAPSHOTS, data_loss_reason_of_nodes(found)),
        (SNAPSHOTS, Suggestion("pass {options}", DURABLE_OPTIONS)),
        (SNAPSHOTS, generated_test(tmp_path).replace("\n#", "")),
        (SNAPSHOTS, guide.partition("## Apply a remedy")[2]),
        (AOF, FSYNC_ALWAYS_ADVICE),
    ]
    for number, (settings, advice) in enumerate(printed):
        folder = tmp_path / str(number)
        assert keys_after(any_server, folder, settings, DURABLE_OPTIONS, advice) == KEYS, advice


@pytest.mark.real
@pytest.mark.parametrize("settings", [SNAPSHOTS, AOF], ids=["snapshots", "AOF"])
def test_servers_that_shared_a_directory_keep_their_own_keys(
    any_server: Path, tmp_path: Path, settings: Mapping[str, str]
) -> None:
    with (
        server_with_data(any_server, tmp_path / "data", settings) as first,
        server_with_data(any_server, tmp_path / "data", settings) as second,
    ):
        for server in first, second:
            server.follow(safe_steps({"dir": ""}), {})
        for server in first, second:
            server.restart()
            assert len(server.client.keys(f"{server.port}:*")) == KEYS


def test_each_procedure_with_steps_has_a_case() -> None:
    changes = [f"{name}={value}" for _, each in CASES for name, value in each.items()]
    tested = {next(p for p in PROCEDURES if re.fullmatch(p, each)) for each in changes}
    assert {pattern for pattern, each in PROCEDURES.items() if each.steps} <= tested


def test_each_recommended_server_setting_has_steps(tmp_path: Path) -> None:
    variants = tomllib.loads(generated_test(tmp_path))["variants"].values()
    options = [option for each in variants for option in each.get("option", {}).items()]
    options += [(each.option, each.value) for kind in CONDITIONS.values() for each in kind]
    without_steps = {name for name, value in options if not safe_steps({name: str(value)})}
    assert without_steps == {"", "quorum", "sentinels", "failover-timeout"}  # those of Sentinels


@pytest.mark.slow
def test_no_message_advises_persistence_without_steps() -> None:
    advises = re.compile(
        r"\b(set|pass|use|enable|disable|switch|turn)( on| off| the| an| --option)* `?"
        r"(append(only|fsync)|save\b|aof|append-only|persistence|snapshots)",
        re.IGNORECASE,
    )

    def unguarded(node: ast.AST) -> Iterator[str]:
        if isinstance(node, ast.Constant) and advises.search(str(node.value)):
            yield str(node.value)
        is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
        called = getattr(getattr(node, "func", None), "id", "")
        if not is_docstring and called not in ("Suggestion", "with_safe_steps"):
            for child in ast.iter_child_nodes(node):
                yield from unguarded(child)

    files = (path for part in ("harness", "targets") for path in (ROOT / part).rglob("*.py"))
    texts = filter(advises.search, (path.read_text() for path in files))
    found = {each for text in texts for each in unguarded(ast.parse(text))}
    # These are commands for the harness's own servers.
    assert {each for each in found if not each.startswith("CONFIG SET ")} == set()


@pytest.mark.parametrize(
    "lost", [{"as_it_is": 5, "always": 5}, {"as_it_is": 0, "always": 0}, {"always": 0}]
)
def test_a_table_has_the_steps_for_the_aof_even_if_it_recommends_nothing(lost) -> None:
    assert conclusion(**lost).count("CONFIG SET appendonly yes") == 1


def test_names_and_values_are_read_as_a_server_reads_them() -> None:
    assert "starts empty" in safe_steps({"AppendOnly": '"YES"'})
    assert "`CONFIG SET save ''`" in safe_steps({"save": '""'})
    assert safe_steps({"shards": "3"}) == ""
