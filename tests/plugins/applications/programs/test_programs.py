"""Generated programs are reproducible, cover the documented syntax, and run on real servers."""

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.plugins.applications.programs.client import Client
from tests.plugins.applications.programs.commands import TYPES, CommandGenerator, allowed_commands
from tests.plugins.applications.programs.generator import generate
from tests.plugins.applications.programs.runner import check_program
from tests.support.exploration import seeds, soak
from tests.support.live_redis import redis_server

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def described(tmp_path_factory: pytest.TempPathFactory) -> tuple[Any, Any]:
    """The replies of redis-server to COMMAND DOCS and to ACL CAT admin."""
    with redis_server(tmp_path_factory.mktemp("server")) as port:
        client = Client(("127.0.0.1", port), 3)
        docs, administrative = client.send([["COMMAND", "DOCS"], ["ACL", "CAT", "admin"]])
        client.close()
    return docs, administrative


def documented_tokens(doc: Any) -> Iterator[str]:
    for argument in doc.get("arguments", ()):
        yield from [argument["token"]] if "token" in argument else []
        yield from documented_tokens(argument)


def test_no_command_is_administrative_or_names_a_host(described) -> None:
    docs, administrative = described
    forbidden = {"MIGRATE", *(name.upper().replace("|", " ") for name in administrative)}
    assert "CONFIG SET" in forbidden
    assert forbidden.isdisjoint(allowed_commands(docs))


def test_every_documented_option_is_generated(described) -> None:
    docs = allowed_commands(described[0])
    commands = CommandGenerator(docs, TYPES, random.Random(0))
    for name, doc in docs.items():
        generated = {argument for _ in range(200) for argument in commands.generate(name)}
        assert set(documented_tokens(doc)) <= generated, name


def test_a_seed_determines_the_program(described) -> None:
    docs = described[0]
    for seed in seeds(5):
        assert generate(docs, seed) == generate(dict(reversed(docs.items())), seed)
        assert generate(docs, seed) != generate(docs, seed + 1)


# Without a fault no write can be lost, so the verdict does not depend on the timing.
@pytest.mark.parametrize(
    ("target", "seed"), [("redis", 8), soak("memorydb", 16), soak("valkey", 19)]
)
def test_a_program_on_a_correct_server_is_valid(target: str, seed: int, tmp_path: Path) -> None:
    results = check_program(target, None, seed, tmp_path / "run")
    assert results.valid is True, results.why
    summary = (tmp_path / "run" / "logs" / "application.log").read_text().splitlines()[-1]
    succeeded, _, total, *_ = summary.split()
    assert int(succeeded) > 0.6 * int(total)


@pytest.mark.parametrize("target", ["redis", soak("memorydb")])
def test_a_lossless_failover_is_not_invalid(target: str, tmp_path: Path) -> None:
    """The verdict may be unknown, if the failover follows a write that the model cannot check."""
    for seed in seeds(1, nightly=15):
        results = check_program(target, None, 3 * seed, tmp_path / str(seed))
        assert results.valid is not False, results.why
