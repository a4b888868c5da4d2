"""A secret that an application stores is replaced with a digest, and the verdict stays the same."""

import base64
import re
import shlex
import sys
import zlib

import pytest

from tests.support.exploration import soak
from tests.support.secrets import CANARY, files_with_a_secret, harness

pytestmark = [pytest.mark.real, pytest.mark.usefixtures("redis_server")]

TOKEN, WORD = f"{CANARY}Token/+'\"&1", "swordfish"
PRELUDE = """
import base64, json, os, pickle, time, redis
client, token = redis.Redis.from_url(os.environ["REDIS_URL"]), os.environ["API_TOKEN"]
for number in range(30):
    client.set(f"order:{number}", number), client.get(f"order:{number}")
"""
WHOLE_VALUES = """
values = [token, os.environ["DB_PASSWORD"], json.dumps({"token": token}), pickle.dumps([token])]
values += [base64.b64encode(f"{user}:{token}".encode()) for user in ("a", "ab", "abc")]
values += ["x" * padding + token + "y" * 200 for padding in range(0, 60, 3)]
for number, value in enumerate(values):
    client.set(f"value:{number}", value), client.get(f"value:{number}")
    client.rpush("jobs", value), client.lpop("jobs"), client.publish("news", value)
client.incr(f"rate:{token}"), client.hset("session", token, 1), client.hgetall("session")
"""
PARTS_OF_VALUES = """
client.set("token", token), client.strlen("token"), client.getrange("token", -3, -1)
client.eval("return #redis.call('GET', KEYS[1]) + #ARGV[1]", 1, "token", token)
"""
WORD_AND_VIOLATION = """
word = os.environ["DB_PASSWORD"]
client.set("word", word), client.strlen("word")
try:
    client.execute_command("NOSUCHCOMMAND", word)
except redis.ResponseError:
    pass
for number in range(60):
    try:
        client.incr(word)
    except redis.RedisError:
        pass
    time.sleep(0.05)
"""
KILLS = "--nemesis", "kill", "--interval", "0.5", "--seed", "1", "--option", "appendonly=no"
LOST_WRITES = """
for number in range(60):
    try:
        client.set(f"{token}:{number}", "x" * number + token), client.strlen(f"{token}:{number}")
    except redis.RedisError:
        pass
    time.sleep(0.05)
"""
OWN_TOKEN = f"token = 'ghp' + '_{CANARY[:3]}' + '{CANARY[3:]}' * 5"
PRINTED = """
print(token)
try:
    client.execute_command(token)
except redis.RedisError:
    pass
"""


def run(tmp_path, program, *options):
    """Run a program, check it again without its secrets, and return both exit codes."""
    (tmp_path / "app.py").write_text(PRELUDE + program)
    application = shlex.join([sys.executable, "app.py"])
    options = "--nodes", "1", "--application", application, "--junit", "junit.xml", *options
    done = harness(tmp_path, "run", *options, API_TOKEN=TOKEN, DB_PASSWORD=WORD)
    assert files_with_a_secret(tmp_path) == []
    again = harness(tmp_path, "check", "results/latest")
    assert files_with_a_secret(tmp_path) == []
    page = (tmp_path / "results/latest/report.html").read_text()
    values = zlib.decompress(base64.b64decode(re.search(r'"value":"([\w+/=]{20,})"', page)[1]))
    assert (CANARY.encode() in values, b"(redacted " in values) == (False, True)
    return done.returncode, again.returncode


@pytest.mark.parametrize("options", [[], ["--keep-values"]])
def test_values_and_keys_are_checked_by_their_digests(tmp_path, options):
    assert run(tmp_path, WHOLE_VALUES, *options) == (0, 0)
    stored = b"".join(path.read_bytes() for path in tmp_path.glob("results/latest/*.*"))
    assert WORD.encode() not in stored
    for user in "a", "ab", "abc":
        assert base64.b64encode(f"{user}:{TOKEN}".encode())[8:20] not in stored
    # --keep-values stores long values whole, but their replies by a hash of the original bytes.
    assert ("kept the stored" in (tmp_path / "printed.txt").read_text()) == bool(options)


def test_commands_that_read_a_secrets_bytes_are_no_violation(tmp_path):
    assert run(tmp_path, PARTS_OF_VALUES) == (0, 0)
    assert "kept the stored results" in (tmp_path / "printed.txt").read_text()


@pytest.mark.parametrize("source", [OWN_TOKEN, soak("")], ids=["format", "variable"])
def test_lost_writes_of_a_secret_are_found(tmp_path, source):
    assert run(tmp_path, source + LOST_WRITES + PRINTED, *KILLS, "--beyond-tolerance") == (1, 1)
    assert CANARY.upper() not in (tmp_path / "printed.txt").read_text()


def test_the_check_with_secrets_puts_no_ordinary_word_back(tmp_path):
    assert run(tmp_path, WORD_AND_VIOLATION, *KILLS, "--beyond-tolerance") == (1, 1)
    written = [
        *tmp_path.glob("results/latest/*.*"),
        *tmp_path.glob("*.xml"),
        *tmp_path.glob("*.txt"),
    ]
    assert [path.name for path in written if WORD.encode() in path.read_bytes()] == []
