"""Passwords that expire: renewal, secrecy, and the verdict on a refused login."""

import asyncio
import json
from unittest.mock import AsyncMock
from urllib.parse import quote

import pytest
import redis.exceptions as rx

from harness.checkers.health.availability import Availability
from harness.errors import UsageError
from harness.generators import seconds
from harness.history.event_types.observations import ACCESS, LOGIN, PROGRAM_LOGIN_REFUSED, BlindSpot
from harness.history.operations import LOGIN_REFUSED
from harness.inputs import password_command
from harness.inputs.credentials import Credentials
from harness.inputs.password_command import MAX_AGE_S, PasswordCommand
from harness.inputs.redaction import Redactor
from harness.inputs.refused_logins import LINGER_NS, Refusal, RefusedLogins
from harness.plugins.applications.checking.exit_code import ExitCode
from harness.plugins.applications.history.application import ApplicationEnded
from harness.plugins.applications.running.program import Program
from harness.redis.client.login import log_in, log_in_blocking
from harness.spec import Spec
from tests.environments.conftest import harness
from tests.environments.plans import plan_options
from tests.support.live_redis import redis_server
from tests.support.timelines import record_with, timeline

SECRET = "5ec2e7"
TOKEN = f"db/?Action=connect&Credential=a%2Fb&Signature={SECRET * 20}-"
ADDRESS = ("db", 1)
COUNTING = f"echo >>runs; echo '{TOKEN}'$(($(wc -l <runs)))"


@pytest.fixture(autouse=True)
def in_scratch_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def credentials_from(text):
    command = PasswordCommand(text)
    return Credentials(password=command.current(), command=command, refusals=RefusedLogins())


def test_connections_share_one_renewal_that_does_not_block_the_loop(tmp_path):
    login = credentials_from(f"while [ -e held ]; do sleep 0.01; done; {COUNTING}")
    (tmp_path / "held").touch()

    async def connect(password):
        if not password.endswith(b"-2"):
            raise rx.AuthenticationError("expired")

    async def main():
        logins = asyncio.gather(*(log_in(ADDRESS, login, connect) for _ in range(20)))
        asyncio.get_running_loop().call_soon((tmp_path / "held").unlink)
        await logins

    asyncio.run(main())
    assert login.command.passwords == [f"{TOKEN}1", f"{TOKEN}2"]
    assert [each.current_password for each in login.sentinel_logins()] == [f"{TOKEN}2", None]
    assert not any(each.problem for each in login.refusals.merged())


def test_renewals_back_off_while_refusals_continue():
    now, renewed_at = 0, []
    command = PasswordCommand(COUNTING, lambda: now)
    while now < 30:
        if command.renew_blocking(command.current()):
            renewed_at.append(now)
        now += 0.25
    assert renewed_at == [0, 0.25, 0.75, 1.75, 3.75, 7.75, 15.75, 23.75]


def test_an_old_password_is_renewed_before_any_refusal():
    now, requests = 0, []
    command = PasswordCommand(COUNTING, lambda: now)
    command.delegate(lambda: requests.append(now))
    for step in (MAX_AGE_S, 1, 1):
        now += step
        assert command.current() == f"{TOKEN}1"
    assert requests == [MAX_AGE_S + 1]


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("echo log in first >&2; exit 3", "exited with code 3: log in first"),
        (f"set -x; : '{TOKEN}'; false", "exited with code 1"),
        (f"set -x; echo {SECRET}; echo more", "one line"),
        (r"printf '\377'", "one line of text"),
        ("true", "printed no password"),
    ],
)
def test_a_failure_is_explained_without_the_token(command, message):
    with pytest.raises(UsageError, match=message) as error:
        PasswordCommand(command)
    assert SECRET not in str(error.value)


def test_a_hanging_command_is_killed(monkeypatch):
    monkeypatch.setattr(password_command, "TIMEOUT_S", 0.01)
    with pytest.raises(UsageError, match="did not finish"):
        PasswordCommand("sleep 1000 | cat")


def test_a_refusal_names_the_failed_renewal_and_hides_a_quoted_token():
    login = credentials_from(f"[ ! -e runs ] || exit 7; {COUNTING}")

    def connect(password):
        raise rx.ResponseError(f"invalid token {password[:99].decode()}")

    with pytest.raises(rx.AuthenticationError, match=r"^invalid token \(redacted\)$"):
        log_in_blocking(ADDRESS, login.sentinel_logins()[0], connect)
    assert not login.refusals.intervals  # a Sentinel may have another login
    with pytest.raises(rx.AuthenticationError):
        log_in_blocking(ADDRESS, login, connect)
    (refusal,) = login.refusals.merged()
    assert "(redacted)); --password-command exited with code 7" in refusal.problem


def test_a_refusal_ends_when_the_same_server_accepts_or_is_no_longer_tried():
    logins = RefusedLogins()
    logins.refused("n1", 1, 2, "a")
    logins.accepted("n2", 3)
    logins.accepted("n1", 5)
    logins.refused("n2", 7, 8, "b")
    assert list(logins.merged()) == [Refusal(1, 5, "a"), Refusal(7, 8 + LINGER_NS, "b")]


def test_a_program_receives_the_renewed_password_and_cannot_log_it(tmp_path):
    command, log = PasswordCommand(COUNTING), tmp_path / "log"

    def variables():
        return {"REDIS_PASSWORD": command.current(), "REDIS_URL": quote(command.current())}

    program = Program("sh -c 'echo $REDIS_URL | tee url'", log, variables(), AsyncMock())
    program.use_password_command(command, variables)
    command.renew_blocking(command.current())
    assert asyncio.run(program.run()) == 0
    assert (tmp_path / "url").read_text() == f"{quote(TOKEN)}2\n"
    assert log.read_text() == "(redacted)\n"


@pytest.mark.parametrize("encode", [str, quote, json.dumps])
def test_redaction_finishes_on_the_long_prefix_of_a_password(encode):
    prefix = "".join(map(chr, range(1, 256))) * 4 + '"%/\\' * 50
    redact = Redactor(f"{prefix}1").redact_text
    assert redact(encode(f"{prefix}2")) == encode(f"{prefix}2")
    assert redact(encode(f"{prefix}1")).strip('"') == "(redacted)"


def lockout(since, until, what="refused"):
    interval = {"since": seconds(since), "until": seconds(until)}
    return until, BlindSpot(observation=ACCESS, what=what, where=LOGIN, **interval)


@pytest.mark.parametrize(("since", "outages", "valid"), [(2, 0, "unknown"), (10, 1, False)])
def test_a_refusal_excuses_only_its_own_part_of_an_outage(since, outages, valid):
    writes = [(t / 10, t / 10 + 0.01, "n1", "down" if 20 <= t < 120 else None) for t in range(150)]
    recorded = timeline(lockout(since, 12.1), requests=writes)
    assert len(Availability().check(recorded).evidence["write_outages"]) == outages
    assert Availability(5).check(recorded).valid == valid


@pytest.mark.parametrize(("what", "valid"), [(PROGRAM_LOGIN_REFUSED, "unknown"), ("other", False)])
def test_a_program_is_not_blamed_for_an_expired_password(what, valid):
    ended = ApplicationEnded(code=1, runs=1, failed=1, stopped=False, seconds=3, output=[])
    recorded = timeline(lockout(1, 2, what), (3, ended))
    recorded.record = record_with(Spec(password_command="token"))
    assert ExitCode().check(recorded).valid == valid


def run_with_expiry(folder, *options):
    """Run a test whose only fault replaces the password and disconnects all clients."""
    fault = "begin=sh expire.sh && touch on;heal=rm -f on;probe=test -e on"
    plan = [{"at_s": 0.8, "until_s": 1, "fault": "expire"}]
    (folder / "token").write_text(f"{TOKEN}1")
    with redis_server(folder, "--requirepass", f"{TOKEN}1") as port:
        (folder / "expire.sh").write_text(
            f"echo '{TOKEN}2' >next; mv next token\n"
            f"printf '%s\\n' 'AUTH {TOKEN}1' 'CONFIG SET requirepass {TOKEN}2' "
            f"'CLIENT KILL TYPE normal' | redis-cli -h 127.0.0.1 -p {port} >/dev/null\n"
        )
        result = harness(
            folder,
            "--nodes",
            f"127.0.0.1:{port}",
            *plan_options(folder, plan, 3),
            "--fault-command",
            "expire",
            fault,
            *options,
            env={"HARNESS_PASSWORD": f"{TOKEN}1"},
        )
    assert result.folder, result.err
    assert SECRET not in result.out + result.err
    files = [each for each in result.folder.rglob("*") if each.is_file()]
    assert not [each for each in files if SECRET.encode() in each.read_bytes()]
    return result


@pytest.mark.real
def test_client_processes_outlive_their_password(tmp_path):
    command = "--password-command", "echo >>runs; cat token"
    result = run_with_expiry(tmp_path, *command, "--client-processes", "2")
    assert LOGIN_REFUSED not in (result.folder / "history.jsonl").read_text()
    assert result.results["claims"]["recovers"]["valid"] is True, result.out
    assert harness(tmp_path, str(result.folder), command="check").code == result.code != 1
    assert (tmp_path / "runs").read_text() == "\n" * 2


@pytest.mark.real
def test_a_refused_login_fails_no_check(tmp_path):
    limits = "--max-recovery", "2", "--max-unavailable", "1"
    result = run_with_expiry(tmp_path, "--workload", "set", *limits)
    assert result.code == 2, result.out
    assert "use --password-command" in result.out
    assert result.results["claims"]["availability"]["valid"] == "unknown"
