"""The command that a run prints for its reproduction parses to the same specification."""

import shlex
from typing import Any

import pytest
from click import UsageError as ClickError
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.cli import run_command
from harness.cli.commands import COMMANDS, cli
from harness.cli.parameters import Command
from harness.cli.run import command as run_options
from harness.cli.run import make_spec, read_faults, read_login, read_workload
from harness.errors import UsageError
from harness.spec import Spec
from tests.support.exploration import amount

# Parameters of `harness run` that are not part of the specification.
NON_SPEC_PARAMETERS = (
    "test_count",
    "repeat",
    "until_invalid",
    "trace",
    "results_dir",
    "form",
    "junit",
    "summary",
    "baseline",
    "allow_unknown",
)


def parsed(arguments: list[str]) -> tuple[Spec, str | None]:
    """Parse the options of `harness run`, and return the specification and the password."""
    group = cli.make_context("harness", ["run"])
    context = run_options.make_context("run", arguments, parent=group)
    params: dict[str, Any] = dict(context.params)
    for name in NON_SPEC_PARAMETERS:
        del params[name]
    password = read_login(params)
    read_faults(params)
    with context.scope():
        read_workload(params)
    return make_spec(params.pop("seed") or 0, **params), password


TEXT = st.text(st.characters(codec="utf-8", exclude_characters="\0"), min_size=1, max_size=12)
TIMES = st.floats(0.02, 500).map(repr) | st.builds(
    "{}{}".format, st.integers(1, 9), st.sampled_from(["s", "m", "000ms", ".5s"])
)


def option(flag: str, values: st.SearchStrategy[str]) -> st.SearchStrategy[list[str]]:
    return st.just([]) | values.map(lambda value: [flag, value])


OPTIONS = [
    option("--time-limit", TIMES),
    option("--interval", TIMES),
    option("--timeout", TIMES),
    option("--max-p99", TIMES),
    option("--max-unavailable", TIMES),
    option("--max-recovery", TIMES),
    option("--rate", st.floats(0.01, 1e9).map(repr) | st.sampled_from(["0", "2k", "1.5M"])),
    option("--concurrency", st.sampled_from(["3", "12", "3n"])),
    option("--clients", st.sampled_from(["stubborn", "following"])),
    option("--binary", TEXT),
    option("--command", TEXT),
    option("--bug", TEXT),
    option("--tls-ca", TEXT),
    option("--tls-cert", TEXT),
    option("--tls-key", TEXT),
    option("--key-prefix", st.sampled_from(["app:", "{a}|#"])),
    option("--plan", TEXT),
    option("--expect", st.just("invalid")),
    option("--write-concern", st.just("wait=1")),
    option("--require-ok", st.just("7")),
    option("--require-fault", st.just("kill=2")),
    option("--option", TEXT.map(lambda text: f"a={text}")),
    option("--option", TEXT.map(lambda text: f"b={text}")),
    st.sampled_from([[], ["--beyond-tolerance"]]),
    st.sampled_from(
        [
            [],
            [],
            ["--application", "pytest 'my tests'", "--keep-values"],
            ["--application", "a", "--application-variable", "CACHE={url}"],
        ]
    ),
    st.sampled_from(
        [
            [],
            ["--nodes", "5"],
            ["--nodes", "db1 db2:7000", "--nodes", "::1"],
            ["--port", "7000"],
            ["--nodes", "rediss://ann:secret@db1,db2"],
            ["--nodes", "/run/a b", "--user", "bö"],
            ["--hosts", "root@a, b:22", "--upload"],
            ["--hosts", "a", "--service", "redis"],
            ["--compose-project", "shop", "--label", "a=b", "--label", "c=d e"],
            ["--image", "redis:8"],
            ["--env", "netns"],
        ]
    ),
]


@pytest.mark.slow
@settings(max_examples=amount(25, 750))
@given(st.tuples(*OPTIONS))
def test_the_printed_command_gives_the_same_specification(options: tuple[list[str], ...]) -> None:
    words = [word for each in options for word in each]
    spec, _ = parsed(["--seed", "5", *words])
    printed = shlex.split(spec.command())
    assert printed[:2] == ["harness", "run"]
    assert parsed(printed[2:]) == (spec, None)


def test_a_password_in_a_url_is_used_but_not_stored() -> None:
    spec, password = parsed(["--nodes", "redis://ann:open%20sesame@db1"])
    assert (password, spec.username, spec.addresses) == ("open sesame", "ann", "db1:6379")
    assert "sesame" not in repr(spec) + spec.command()


def test_spaces_around_fault_names_are_ignored() -> None:
    assert parsed(["--nemesis", "partition, kill"])[0].nemesis == "partition,kill"
    assert Spec(nemesis="my fault , kill").nemesis == "my fault,kill"


def test_repeated_nodes_options_accumulate_addresses() -> None:
    spec, _ = parsed(["--nodes", "a:1", "--nodes", "b:2,c"])
    assert spec.addresses == "a:1,b:2,c:6379"


@pytest.mark.parametrize(
    ("given", "nodes", "addresses", "times"),
    [("3 4", 4, None, 2), ("3 a:1 b:1", None, "a:1,b:1", 2), ("a:1 b:1 3", 3, None, 3)],
)
def test_a_number_of_nodes_replaces_what_was_given_before(
    given: str, nodes: int, addresses: str, times: int, capfd: pytest.CaptureFixture[str]
) -> None:
    """A script may append the options of its caller to its own."""
    spec, _ = parsed([word for each in given.split() for word in ("--nodes", each)])
    assert (spec.nodes, spec.addresses) == (nodes, addresses)
    assert (
        capfd.readouterr().err
        == f"harness: --nodes was passed {times} times; using the last value\n"
    )


def test_duplicate_option_is_reported(capfd: pytest.CaptureFixture[str]) -> None:
    arguments = [
        "--time-limit",
        "5s",
        "--time-limit",
        "1m",
        "--tls",
        "--tls",
        "--nodes",
        "a",
        "--option",
        "a=1",
        "--option",
        "b=2",
        "--option",
        "a=3",
        "--label",
        "a=b",
        "--label",
        "a=c",
    ]
    spec, _ = parsed(arguments)
    assert spec.time_limit_s == 60
    assert spec.options == {"a": "3", "b": "2"}
    assert capfd.readouterr().err.splitlines() == [
        "harness: --time-limit was passed 2 times; using the last value",
        "harness: --option a was passed 2 times; using the last value",
    ]


def test_an_option_in_milliseconds_may_have_a_unit() -> None:
    arguments = ["--option", "lease-ms=1.5s", "--option", "backoff-ms=700", "--option", "a=2s"]
    assert parsed(arguments)[0].options == {"lease-ms": "1500", "backoff-ms": "700", "a": "2s"}
    with pytest.raises(UsageError, match=r"lease-ms=0\.5: expected a whole number"):
        parsed(["--option", "lease-ms=0.5"])


def test_an_unknown_option_is_a_one_line_error(capfd: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(ClickError):
        parsed(["--no-such-option"])
    assert run_command(["run", "--no-such-option"]) == 254
    assert len(capfd.readouterr().err.splitlines()) == 1


def test_all_commands_report_option_errors() -> None:
    group = cli.make_context("harness", ["run"])
    assert all(isinstance(cli.get_command(group, name), Command) for name in COMMANDS)


@pytest.mark.parametrize(
    ("words", "expected_error"),
    [
        ("bench --time-limit 10ms", "--time-limit 10ms: must be at least 0.1s"),
        ("check x --model register --time-limit 0", "--time-limit 0: must be at least 0.001s"),
        ("selftest --budget soon", "--budget soon: expected a duration such as 30s"),
    ],
)
def test_other_commands_parse_durations_the_same_way(
    words: str, expected_error: str, capfd: pytest.CaptureFixture[str]
) -> None:
    assert run_command(words.split()) == 254
    assert expected_error in capfd.readouterr().err


def test_other_commands_report_option_errors_too(capfd: pytest.CaptureFixture[str]) -> None:
    assert run_command(["serve", "--port", "1", "--port", "2", "--results", "/no/where"]) == 254
    warning, error = capfd.readouterr().err.splitlines()
    assert warning == "harness: --port was passed 2 times; using the last value"
    assert "no such folder" in error
