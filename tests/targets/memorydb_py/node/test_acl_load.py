"""ACL LOAD, compared with live servers, and the commands that Amazon MemoryDB restricts."""

import contextlib
import time

import pytest

import harness
from harness.redis.bench import servers
from targets.memorydb_py.node.admission import DIGEST_COMMAND, RESTRICTED_COMMANDS
from tests.support.exploration import soak
from tests.support.live_redis import Redis, redis_server
from tests.targets.memorydb_py.shards import CLOSED, LONG, SHORT, Shards

pytestmark = pytest.mark.system

USERS = "".join(f"user {name} on >pw ~* &* +@all\n" for name in ("same", "less", "gone"))
REDUCED_USERS = "user same on >pw ~* &* +@all\nuser less on >pw ~* +get\n"
INVALID_ACL_FILES = [
    f"{REDUCED_USERS}user new on >secret +nothing\n",
    f"{REDUCED_USERS}user same off\n",
    f"{REDUCED_USERS}users\n",
    "user default off\nuser\n",
]


class InMemoryAclFile:
    """An ACL file in memory, as simulated processes must not open real files."""

    text: str | None = USERS

    def read(self):
        if self.text is None:
            raise FileNotFoundError(2, "No such file or directory")
        return self.text.encode()


@pytest.fixture
def file():
    return InMemoryAclFile()


def shard_with_acl_file(file, nodes=1, options=LONG, **context):
    shards = Shards(1, nodes=nodes, options=options)
    shards.context = {"read_users": file.read, "users": file.read(), **context}
    return shards


def test_loading_an_invalid_acl_file_changes_nothing(file):
    async def scenario(shards):
        client = await shards.connect(await shards.primary(), "AUTH gone pw")
        before = await client.ask("ACL LIST")
        for text in INVALID_ACL_FILES:
            file.text = text
            error = str(await client.ask("ACL LOAD"))
            assert f"line {len(text.splitlines())}" in error
            assert "no change to the previously active ACL rules" in error
            assert "secret" not in error
        file.text = None
        assert str(await client.ask("ACL LOAD")).endswith("No such file or directory")
        assert await client.ask("ACL LIST") == before

    shard_with_acl_file(file).run(scenario)


def test_acl_load_without_file_is_an_error():
    async def scenario(shards):
        assert "--acl-file" in str(await (await shards.to_primary()).ask("ACL LOAD"))

    Shards(1, nodes=1).run(scenario)


def test_acl_load_never_removes_required_authentication(file):
    async def exposed(shards):
        client = await shards.connect(await shards.primary(), "AUTH same pw")
        file.text = USERS
        assert "the default user needs a password" in str(await client.ask("ACL LOAD"))

    async def with_password(shards):
        await (await shards.connect("n1", "AUTH pw")).ask("ACL LOAD")
        assert str(await (await shards.connect("n1")).ask("GET a")).startswith("NOAUTH")

    shard_with_acl_file(file, options=LONG | {"requirepass": "pw"}).run(with_password)
    file.text = f"{USERS}user default off\n"
    shard_with_acl_file(file, is_exposed=True).run(exposed)


def test_a_revoked_user_stays_revoked_after_a_failover(file):
    async def scenario(shards):
        file.text = REDUCED_USERS
        for name in shards.names:
            assert await (await shards.connect(name)).ask("ACL LOAD") == b"OK"
        old = await shards.primary()
        shards.kill(old)
        assert (new := await shards.primary()) != old
        assert str(await (await shards.connect(new)).ask("AUTH gone pw")).startswith("WRONGPASS")

    shard_with_acl_file(file, nodes=2, options=SHORT).run(scenario)


def test_user_removed_by_own_acl_load_gets_exec_reply(file):
    async def scenario(shards):
        client = await shards.connect(await shards.primary(), "AUTH gone pw")
        file.text = REDUCED_USERS
        assert (await client.asks("MULTI", "ACL LOAD", "EXEC"))[-1] == [b"OK"]
        assert await client.reply() == CLOSED

    shard_with_acl_file(file).run(scenario)


def reply_prefix(connection, *command):
    """Send a command; return the first word of its raw reply, or CLOSED."""
    try:
        return connection.call(*command).split()[0]
    except OSError, ValueError:
        return CLOSED


def observe_acl_load(port, path):
    """Load several ACL files, and return the replies that already authenticated clients get."""
    with contextlib.ExitStack() as stack:
        names = ("default", "same", "less", "gone")
        users = {n: stack.enter_context(contextlib.closing(Redis(port))) for n in names}
        operator = stack.enter_context(contextlib.closing(Redis(port)))
        while reply_prefix(operator, "SET", "k", "v") != b"+OK":  # until the node is the primary
            time.sleep(0.05)
            operator = stack.enter_context(contextlib.closing(Redis(port)))
        for name, user in users.items():
            assert user.call("AUTH", name, "pw") == b"+OK\r\n"
        seen = []
        for text in (*INVALID_ACL_FILES, f"{REDUCED_USERS}user default on nopass ~* +@all -get\n"):
            path.write_text(text)
            seen.append(reply_prefix(operator, "ACL", "LOAD"))
            # Plain GETs and SETs take the reference MemoryDB's C++ fast path.
            for command in (("GET", "k"), ("SET", "k", "v"), ("GET", "k")):
                seen.append({name: reply_prefix(user, *command) for name, user in users.items()})
        return [*seen, operator.call("ACL", "USERS")]


@pytest.mark.real
@pytest.mark.parametrize(
    ("answers_as", "version"), [("redis-7.0", "redis-7.0"), soak("valkey-8.0", "valkey-9.1")]
)
def test_acl_load_matches_live_server(tmp_path, answers_as, version):
    path = tmp_path / "users.acl"
    path.write_text(USERS)
    with redis_server(tmp_path, "--aclfile", str(path), version=version) as port:
        from_redis = observe_acl_load(port, path)
    assert from_redis[-2]["default"] == b"-NOPERM"
    assert from_redis[-2]["gone"] == CLOSED
    path.write_text(USERS)
    with servers.running([servers.REFERENCE], tmp_path) as (server,):
        with server.processes.pop() as first:
            first.terminate()  # a graceful stop releases the node's lease
        options = (f"answers-as={answers_as}", "lease-ms=600", "backoff-ms=1000")
        extra_arguments = [
            "--acl-file",
            str(path),
            *(word for o in options for word in ("--option", o)),
        ]
        server.processes.append(server.run("n1", [*server.commands["n1"], *extra_arguments]))
        while True:
            server.check()
            with contextlib.suppress(ConnectionRefusedError):
                Redis(server.port).close()
                break
            time.sleep(0.05)
        assert observe_acl_load(server.port, path) == from_redis


@pytest.mark.parametrize("version", ["redis-7.0", "valkey-8.0"])
def test_restricted_commands_are_refused_everywhere(version):
    commands = [tuple(name.lower().split("|")) for name in sorted(RESTRICTED_COMMANDS)]
    commands += [
        ("CONFIG", "SET", "hz", "5"),
        ("MODULE", "LIST"),
        ("DEBUG", "DIGEST"),
        ("ACL", "SETUSER", "u"),
        ("CONFIG", "HELP"),
        ("SHUTDOWN", "NOSAVE"),
    ]
    library = "#!lua name=l\nredis.register_function('f', function(k, a) return redis.call(unpack(a)) end)"  # noqa: E501

    async def scenario(shards):
        client = await shards.to_primary()
        assert await client.ask(("FUNCTION", "LOAD", library)) == b"l"
        for command in commands:
            assert str(await client.ask(command)).startswith("ERR unknown "), command
            replies = await client.asks("MULTI", "SET a 1", command, "EXEC")
            assert str(replies[-1]).startswith("EXECABORT"), command
            for caller in (("EVAL", "return redis.call(unpack(ARGV))"), ("FCALL", "f")):
                assert "Unknown " in str(await client.ask((*caller, 0, *command))), command
        assert await client.asks("GET a", "ACL WHOAMI", "COMMAND INFO config") == [
            None,
            b"default",
            [None],
        ]
        for command in ("COMMAND", "COMMAND DOCS", "ACL CAT admin", "ACL HELP"):
            assert isinstance(await client.ask(command), list)
        assert len(await client.ask(DIGEST_COMMAND)) == 40

    options = LONG | {"restricted-commands": "1", "answers-as": version}
    shards = Shards(1, nodes=1, options=options)
    shards.context = {"users": b"user u on nopass +@all -config"}
    shards.run(scenario)


def test_run_is_valid_when_nodes_restrict_commands(tmp_path):
    spec = harness.Spec(
        target="memorydb",
        environment="simulated",
        options={"restricted-commands": "1"},
        time_limit_s=2,
        seed=1,
    )
    assert harness.run(spec, harness.Run(tmp_path / "run")).valid is True
