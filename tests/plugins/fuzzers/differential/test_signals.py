"""Checks signals on a real server. A WATCH of another key imitates a server that misses writes."""

import asyncio
import contextlib
import random
import subprocess
from collections.abc import Iterator

import pytest

from harness.environments.ports import PortReservations
from harness.inputs.credentials import Credentials
from harness.plugins.fuzzers.differential import signals
from harness.plugins.fuzzers.differential.actions import QUIET, Action, action, commands_of, name_of
from harness.plugins.fuzzers.differential.comparisons import ComparisonOutcome
from harness.plugins.fuzzers.differential.connection import Pipeline
from harness.plugins.fuzzers.differential.generation import Grammar, Round, Scope
from harness.plugins.fuzzers.differential.generation.round import kinds_of
from harness.plugins.fuzzers.differential.node import Node
from tests.conftest import require_server_binary

SETUP = action(
    "FLUSHALL",
    "HSET h:h f 1",
    "HEXPIRE h:h 1000 FIELDS 1 f",
    "XADD h:x 1 f v",
    "XGROUP CREATE h:x g 0",
    "XREADGROUP GROUP g c STREAMS h:x >",
    "SELECT 0",
)


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    ports = PortReservations()
    port = ports.take()
    options = "--port", str(port), "--bind", "127.0.0.1", "--enable-debug-command", "yes"
    command = require_server_binary("valkey-9.1"), *options, "--save", ""
    with (
        contextlib.closing(ports),
        subprocess.Popen(
            command, cwd=tmp_path_factory.mktemp("s"), stdout=subprocess.PIPE
        ) as server,
    ):
        try:
            assert any(b"Ready to accept" in line for line in server.stdout)
            yield port
        finally:
            server.kill()


def outcome_of(port: int, *actions: Action) -> ComparisonOutcome:
    async def execute() -> ComparisonOutcome:
        node = Node("n1", Pipeline(("127.0.0.1", port), Credentials(), 10))
        try:
            return (
                await signals.missed_signals(node, [SETUP, *actions, QUIET], b"h:", "valkey 9.1")
            )[0]
        finally:
            node.close()

    return asyncio.run(execute())


@pytest.mark.real
@pytest.mark.parametrize(
    ("line", "aspect"),
    [
        ("HINCRBY h:h f 1", "value"),
        ("EXPIRE h:h 1000", "expiry"),
        ("HEXPIRE h:h 2000 FIELDS 1 f", "field-expiry"),
        ("MOVE h:h 1", "existence"),
        ("SWAPDB 0 1", "existence"),
    ],
)
def test_each_part_of_a_key_must_abort_watch(port, monkeypatch, line, aspect) -> None:
    assert outcome_of(port, action(line)) == ComparisonOutcome()
    pipeline = signals._Probe.pipeline
    monkeypatch.setattr(
        signals._Probe,
        "pipeline",
        lambda probe: [("WATCH", "other") if c[0] == "WATCH" else c for c in pipeline(probe)],
    )
    (found,) = outcome_of(port, action(line)).mismatches
    assert found.aspect == "WATCH abort"
    assert found.actual == aspect


@pytest.mark.real
@pytest.mark.parametrize(
    ("blocked", "line", "bug"),
    [
        ("", "XACK h:x g 1", "delivery-misses-watchers"),
        ("", "XSETID h:x 5", "xsetid-misses-watchers"),
        ("", "XGROUP DESTROY h:x g", "xgroup-misses-watchers"),
        (
            "XREADGROUP GROUP g c BLOCK 0 STREAMS h:x >",
            "XGROUP SETID h:x g 0",
            "rewind-wakes-nobody",
        ),
        (
            "BZPOPMIN h:z 0",
            "ZADD h:y 1 a; SET h:z 1; ZUNIONSTORE h:z 1 h:y",
            "overwrite-wakes-nobody",
        ),
    ],
)
def test_a_known_bug_is_counted_and_otherwise_reported(
    port, monkeypatch, blocked, line, bug
) -> None:
    actions = [*[action(blocked, where="blocked")] * bool(blocked), action(*line.split("; "))]
    outcome = outcome_of(port, *actions)
    assert not outcome.mismatches
    assert bug in [label.split()[0] for label in outcome.known]
    monkeypatch.setattr(signals, "_may_have", lambda version, known: known.id != bug)
    assert outcome_of(port, *actions).mismatches


@pytest.mark.parametrize("seed", range(3))
def test_the_sweeps_call_every_write(seed: int) -> None:
    grammar, scope = Grammar(), Scope(b"h:", owned=True, databases=2)
    rounds = (Round(grammar, random.Random(seed), scope, [k]) for k in kinds_of(grammar.keyed))
    writes = [Action(case.write[-1:]) for each in rounds for case in each.signal_cases(10**12)]
    expected = {" ".join(each.words) for each in grammar.keyed if each.writes}
    assert expected - set(map(name_of, commands_of(writes))) == set()
