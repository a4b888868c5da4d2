"""What servers and Sentinels receive of a user's files, and which lines are refused."""

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from harness.cli.commands import cli
from harness.cli.run import command, read_durations
from harness.db import TargetOptions
from harness.errors import UsageError
from harness.inputs.credentials import Credentials
from harness.running.building.assembly import assemble
from harness.running.resolution.resolving import resolve
from harness.spec import Spec
from targets.replicated.config.sentinel import SentinelConfig
from targets.replicated.config.server import ServerConfig
from targets.replicated.config.syntax import Directive, split_arguments
from targets.replicated.vanilla import Redis
from tests.support.exploration import amount

MONITOR = "sentinel monitor main 127.0.0.1 1 2\n"


@pytest.fixture(autouse=True)
def in_tmp_path(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(name: str, text: str) -> str:
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_bytes(text.encode())
    return name


def server(text: str, **fields) -> ServerConfig:
    return ServerConfig(TargetOptions(config=write("r.conf", text), **fields), {"hz": "99"})


def sentinel(text: str, options: dict[str, int] | None = None) -> SentinelConfig:
    defaults = {"sentinels": 3, "quorum": 2, "down-after-milliseconds": 1, "failover-timeout": 1}
    return SentinelConfig(write("s.conf", text), defaults, options or {})


def kept(config: ServerConfig | SentinelConfig) -> list[str]:
    return [" ".join((each.name, *each.arguments)) for each in config.kept]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (b'a\t"" b#c', ["a", "", "b#c"]),
        (rb'"\x41\n\"\q\x4" a\n', ['A\n"qx4', r"a\n"]),
        (rb"'\'\n' a'b c'", ["'\\n", "ab c"]),
        (b'a"b"c', None),
        (rb"'a\'", None),
        (rb'"a\"', None),
    ],
)
def test_quotes(line: bytes, expected: list[str] | None) -> None:
    assert split_arguments(line) == expected


@settings(max_examples=amount(30, 3000))
@given(st.lists(st.binary()))
def test_a_written_directive_is_one_line_with_the_same_arguments(values: list[bytes]) -> None:
    arguments = tuple(value.decode(errors="surrogateescape") for value in values)
    line = Directive("", "name", arguments).line
    assert "\n" not in line
    assert split_arguments(line.encode()) == ["name", *arguments]


def test_includes_apply_in_place_and_in_sorted_order() -> None:
    write("d/b.conf", "# it's last\r\nMIN-SLAVES-MAX-LAG 2\r\n")
    write("d/a.conf", "min-replicas-max-lag 1\nsave 2 2\n")
    config = server("save 1 1\ndir d\ninclude *.conf\ninclude absent*\n")
    assert config.value("save") == "1 1 2 2"
    assert config.settings["min-replicas-max-lag"].origin == "d/b.conf:2"
    assert config.value("hz") is None
    (finding,) = config.findings
    assert str(finding).startswith("r.conf:4: no file matches absent*,")


@pytest.mark.parametrize(("rules", "count"), [("+@all -@dangerous", 1), ("+@all ~*", 0)])
def test_a_restricted_login_is_reported(rules: str, count: int) -> None:
    config = server(f"user app {rules}", credentials=Credentials(username="app"))
    assert sum("restricted user" in each.text for each in config.findings) == count


def test_an_option_replaces_the_lines_of_its_setting() -> None:
    options = {"save": "5 5", "replica-priority": "2", "loadmodule": "mine.so"}
    config = server("save 1 1\nslave-priority 1\nloadmodule a.so\nhz 5", options=options)
    assert kept(config) == ["hz 5"]
    assert config.value("save") == "5 5"


@pytest.mark.parametrize(
    "name",
    [
        "SLAVEOF",
        "primaryauth",
        "slave-announce-ip",
        "tls-key-file-pass",
        "bio_cpulist",
        '"\\x64ir"',
    ],
)
def test_places_and_secrets_are_replaced_under_any_name(name: str) -> None:
    config = server(f"{name} 123")
    assert not config.kept
    assert [each.origin for each in config.replacements] == ["r.conf:1"]


def test_users_and_commands_lose_their_secrets() -> None:
    write("acl", 'user default off\nuser a on >"x #ab nopass (+get ~a)\nuser b >x +set\n')
    renamings = ["KEYS x", "x ''", "CONFIG ''", "FLUSHALL ''"]
    text = "aclfile acl" + "".join(f"\nrename-command {each}" for each in renamings)
    config = server(text, credentials=Credentials(username="b"))
    assert kept(config) == ["rename-command FLUSHALL ", "user a on (+get ~a)"]
    assert config.login_rules == ["+set"]
    assert config.has_password


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ('requirepass "s3cret', "unbalanced quotes"),
        ("s3cret", "expected a directive"),
        ("user a >my s3cret", "unknown ACL rule"),
        ("backup-to s3cret", "backup-to is unknown"),
        ("admin-port 1", "admin-port is unknown"),
        ("appendonly yes # why", "no comment"),
        ("loadmodule r.conf s3cret", "--option loadmodule"),
        ("maxmemory ${s3cret}", "is a variable"),
        ("include r.conf", "includes itself"),
        ("include .", "not a regular file"),
        ("aclfile absent", "cannot read absent"),
        ("\ufeffhz 1", "byte order mark"),
        ("# comment\rhz 1", "carriage return"),
        ("cluster-enabled YES", "--target cluster"),
        (MONITOR, "--sentinel-config"),
    ],
)
def test_a_refusal_names_the_line_but_no_secret(line: str, reason: str) -> None:
    with pytest.raises(UsageError, match=f"^r.conf:2: .*{reason}") as refusal:
        Redis.read_config(TargetOptions(config=write("r.conf", f"\n{line}")))
    assert "s3cret" not in str(refusal.value)


@pytest.mark.parametrize("option", ["include", "INCLUDE"])
def test_an_included_option_is_filtered_and_replaces_defaults(option: str) -> None:
    write("acl", "user app on >s3cret ~*")
    write("nested.conf", "slaveof 127.0.0.1 1\nrequirepass s3cret\nappendonly yes")
    text = "save 9 1\ninclude nested.conf\naclfile acl\ndir d"
    config = Redis.read_config(TargetOptions(options={option: write("i.conf", text)}))
    assert kept(config) == ["save 9 1", "appendonly yes", "user app on ~*"]
    assert not {option, "save", "appendonly"} & config.arguments.keys()
    assert config.arguments["repl-diskless-sync-delay"] == ["0"]
    assert config.settings["appendonly"].origin == "nested.conf:3"
    assert config.has_password


def test_an_included_option_overrides_the_file_but_no_other_option() -> None:
    included = write("i.conf", 'save 2 2\nhz 2\nrename-command KEYS ""')
    config = server("save 1 1\nhz 1\ntimeout 1", options={"hz": "3", "include": included})
    assert [config.value(name) for name in ("timeout", "save", "hz")] == ["1", "2 2", "3"]
    # A minimized run has this text as its file, and the same options.
    assert config.effective_text() == "timeout 1\n"


def test_the_users_of_an_acl_option_are_copied_without_passwords() -> None:
    write("old", "user old on")
    config = server("aclfile old", options={"aclfile": write("acl", "user app on >s3cret ~*")})
    assert kept(config) == ["user app on ~*"]
    assert "aclfile" not in config.arguments


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        ("include", "/absent/i.conf", "no file matches"),
        ("include", "i.conf i.conf", "takes one argument"),
        ("include", "i.conf", "i.conf:1: .* may be a path"),
        ("hz", "10 --include i.conf", "contains a flag"),
        ("include i.conf", "", "the name of one directive"),
        ("SlaveOf", "127.0.0.1 1", "the harness sets it"),
        ("primaryauth", "s3cret", "the harness sets it"),
        ("pidfile", "pid", "the harness sets it"),
        ("cluster-config-file", "nodes.conf", "the harness sets it"),
    ],
)
def test_no_option_passes_a_file_or_peer_unfiltered(name: str, value: str, reason: str) -> None:
    write("i.conf", "future-token s3cret")
    with pytest.raises(UsageError, match=reason) as refusal:
        assemble(Spec(target="redis", options={name: value}), Path("run"))
    assert "s3cret" not in str(refusal.value)


def test_sentinels_follow_the_first_primary() -> None:
    text = f"SENTINEL failover-timeout main 7\n{MONITOR}sentinel monitor b 127.0.0.1 2 1\n"
    config = sentinel(text + "sentinel failover-timeout b 8")
    assert [*config.options.values()] == [3, 2, 30_000, 7]
    assert sentinel("sentinel failover-timeout a 6").options["failover-timeout"] == 6
    assert sentinel(text, {"failover-timeout": 9}).options["failover-timeout"] == 9
    with pytest.raises(UsageError, match=r"s\.conf:2: the quorum cannot exceed"):
        sentinel(text, {"sentinels": 1}).require_reachable_quorum()


@pytest.mark.parametrize(
    "line", ["failover-timeout main 5s", "failover-timeout b 5", "monitor b", "new-script main x"]
)
def test_bad_sentinel_lines_are_refused(line: str) -> None:
    with pytest.raises(UsageError, match=r"^s\.conf:2: "):
        sentinel(f"{MONITOR}sentinel {line}")


@pytest.mark.parametrize(
    ("flags", "hold_s", "time_limit_s"),
    [
        ("", None, 30),
        ("--option min-replicas-to-write=1", 13, 30),
        ("--target sentinel", 7, 30),
        ("--target sentinel --sentinel-config s.conf", 35, 50),
        ("--target cluster", 27, 42),
        ("--target cluster --hold 2", 2, 30),
        ("--target cluster --interval 1", None, 30),
        ("--target cluster --time-limit 5", None, 5),
    ],
)
def test_durations_follow_the_timeouts(flags: str, hold_s: int | None, time_limit_s: int) -> None:
    write("s.conf", MONITOR)
    arguments = ["--nemesis", "kill", "--config", write("r.conf", ""), *flags.split()]
    with command.make_context("run", arguments, cli.make_context("harness", ["run"])) as context:
        read_durations(context.params)
    assert (context.params["hold_s"], context.params["time_limit_s"]) == (hold_s, time_limit_s)


@pytest.mark.parametrize(
    "fields",
    [
        {"target": "redis-model"},
        {"addresses": "127.0.0.1:1"},
        {"program": "x"},
        {"sentinel_config": "s"},
    ],
)
def test_a_file_is_never_ignored(fields: dict) -> None:
    with pytest.raises(UsageError, match="config cannot be used with"):
        resolve(Spec(config="r.conf", **fields))


@pytest.mark.parametrize(("time_limit_s", "hold_s"), [(60, 27), (20, None)])
def test_the_library_holds_faults_too(time_limit_s: int, hold_s: int | None) -> None:
    path = write("r.conf", "")
    spec = Spec(target="cluster", nemesis="kill", config=path, time_limit_s=time_limit_s)
    assert resolve(spec).spec.hold_s == hold_s


def test_variants_have_distinct_directories() -> None:
    variants = (None, "a b", "a/b", "a_b", "x" * 300, "x" * 301)
    names = {Spec(variant=variant).directory_name for variant in variants}
    assert len(names) == len(variants)
    assert all(len(name) < 100 and "/" not in name for name in names)
