"""Sentinels that have their own login, that cannot be observed, or that cannot fail over."""

from pathlib import Path

import pytest

from harness.errors import LoginRefused
from harness.history.record import Plan, PlannedFault
from harness.history.schema.reasons import Reason
from harness.inputs.redaction import Redactor
from tests.conftest import require_server_binary
from tests.support.external_servers import addresses, send_command, sentinels
from tests.support.runs.real import run_and_check

RUN = {"target": "sentinel", "workload": "set", "rate": 100}


def test_both_passwords_are_redacted() -> None:
    assert Redactor("word", "word-2")(b"word-2 word") == b"(redacted) (redacted)"


@pytest.mark.real
def test_run_is_valid_only_if_every_sentinel_accepts_the_login(
    nothing_left: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with sentinels(nothing_left, require_server_binary("redis-7.0")) as ports:
        spec = RUN | {"addresses": addresses(ports[:1]), "environment": "external"}
        spec |= {"time_limit_s": 1, "sentinel_user": "ann"}
        create_user = ("ACL", "SETUSER", "ann", "on", ">own-word", "+@all", "&*")
        for port in ports[:2]:
            send_command(port, *create_user)
        # The Sentinels keep their existing connections to each other.
        send_command(ports[0], "ACL", "SETUSER", "default", ">unknown-word")
        with pytest.raises(LoginRefused, match="HARNESS_SENTINEL_PASSWORD"):
            run_and_check(nothing_left, **spec)
        monkeypatch.setenv("HARNESS_SENTINEL_PASSWORD", "own-word")
        results, _ = run_and_check(nothing_left, **spec)
        assert results.valid == "unknown"
        assert any(Reason.BLIND_SPOT in check.reasons for check in results.claims.values())
        assert "could not observe or disturb 1 Sentinel" in results.why
        send_command(ports[2], *create_user)
        results, run = run_and_check(nothing_left, **spec)
    assert results.valid is True, results.why
    assert not any(b"own-word" in f.read_bytes() for f in run.path.rglob("*") if f.is_file())


@pytest.mark.simulated_servers
@pytest.mark.parametrize("priority", ["0", pytest.param("100", marks=pytest.mark.soak)])
def test_sentinels_without_an_eligible_replica_fail(nothing_left: Path, priority: str) -> None:
    pause = PlannedFault(at_s=1, fault="pause", arguments={"victim": "primary"}, until_s=7)
    options = {"replica-priority": priority}
    plan = Plan(faults=(pause,))
    results, _ = run_and_check(
        nothing_left, environment="simulated", plan=plan, time_limit_s=7.5, options=options, **RUN
    )
    check = results.claims["fails-over"]
    assert check.valid is (priority != "0"), check.why
    assert check.valid is True or "replica-priority 0" in check.why
