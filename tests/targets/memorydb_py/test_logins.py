"""Tests --user, --password and --acl-file for the nodes that the harness starts."""

import re
from pathlib import Path

import pytest
import redis

from harness.cli import run_command
from harness.db import TargetOptions
from harness.errors import UsageError
from harness.inputs.credentials import Credentials
from targets.engine.command_table import server_command_table
from targets.engine.version import REFERENCE
from targets.memorydb_py.logins import Logins, create_logins
from targets.memorydb_py.node.access.users import Users
from tests.conftest import processes_using_folder
from tests.support.runs.background import Harness, start_database
from tests.support.runs.background import harness as harness

SHOP = "user shop on >shop-secret ~shop:* +@all -@dangerous\n"
CLOSED = f"user default off\n{SHOP}user guest on nopass ~* +get\n"


def logins_for(folder: Path, text: str | None, user: str | None, password: str | None) -> Logins:
    path = folder / "users.acl"
    path.write_text(text or "")
    given = Credentials(username=user, password=password)
    options = TargetOptions(credentials=given, acl_file=None if text is None else str(path))
    return create_logins(options, REFERENCE)


@pytest.mark.parametrize("password", [None, "a secret\nwith spaces é"])
@pytest.mark.parametrize(
    ("text", "user", "expected"),
    [
        (None, "shop", "shop"),
        (None, "default", "default"),
        (SHOP, "shop", "shop"),
        (CLOSED, None, "shop"),
        (CLOSED, "guest", "guest"),
        ("user default on >secret +get", None, "default"),
    ],
)
def test_both_logins_work_and_others_need_a_password(tmp_path, text, user, expected, password):
    logins = logins_for(tmp_path, text, user, password)
    users = Users(server_command_table(REFERENCE), file=logins.users)
    assert logins.application.username == expected
    assert password in (None, logins.application.password)
    for login, allows_all in ((logins.harness, True), (logins.application, text is None)):
        name, secret = login.encoded()
        assert users[name].accepts_password(secret)
        assert users[name].allows_all == allows_all
    assert not users.allow_anonymous
    assert b"secret" not in logins.users
    if text == CLOSED:
        assert users[b"shop"].accepts_password(b"shop-secret")
        assert not users.default.on


def test_a_file_alone_leaves_the_default_user_open_as_in_redis(tmp_path):
    logins = logins_for(tmp_path, SHOP, None, None)
    assert logins.application == Credentials()
    assert Users(server_command_table(REFERENCE), file=logins.users).allow_anonymous


@pytest.mark.parametrize(
    ("text", "user", "reason"),
    [
        (SHOP + "user x +gett", None, "users.acl:2: Error in ACL SETUSER modifier '+gett'"),
        (SHOP + "\n" + SHOP, None, "users.acl:3: Duplicate user 'shop'"),
        ("requirepass secret", None, "users.acl:1: expected a line"),
        ("user default off", None, "all users are disabled"),
        ("user harness-admin on", None, "rename yours"),
        (CLOSED, "shpo", "choose from: shop, guest"),
        (CLOSED, "default", "--user default is not an enabled user"),
        (None, "a b", "can't contain spaces"),
    ],
)
def test_unusable_users_are_refused(tmp_path, text, user, reason):
    with pytest.raises(UsageError, match=re.escape(reason)) as refusal:
        logins_for(tmp_path, text, user, None)
    assert "secret" not in str(refusal.value).replace(str(tmp_path), "")


@pytest.mark.system
@pytest.mark.parametrize(
    ("target", "file", "code", "output"),
    [
        ("memorydb", "users.acl", 0, "--acl-file"),
        ("memorydb", "absent", 254, "absent: No such file"),
        ("redis-model", "users.acl", 254, "pass --target memorydb"),
    ],
)
def test_a_run_takes_an_acl_file(tmp_path, capsys, target, file, code, output):
    (tmp_path / "users.acl").write_text(CLOSED)
    assert code == run_command(
        [
            "run",
            "--target",
            target,
            "--env",
            "simulated",
            "--seed",
            "1",
            "--time-limit",
            "2",
            "--acl-file",
            str(tmp_path / file),
            "--results",
            str(tmp_path / "results"),
        ]
    )
    assert output in "".join(capsys.readouterr())


@pytest.mark.real
def test_users_of_a_background_database_survive_a_restart(harness: Harness, nothing_left: Path):
    (nothing_left / "shop" / "users.acl").write_text(CLOSED)
    variables = start_database(
        harness,
        "--target",
        "memorydb",
        "--nodes",
        "1",
        "--acl-file",
        "users.acl",
        "--option",
        "lease-ms=3000",
        "--option",
        "backoff-ms=4600",
    )["variables"]
    with redis.Redis.from_url(variables["REDIS_URL"]) as shop:
        assert shop.set("shop:1", 7)
    assert harness("fault", "kill", "n1").returncode == harness("heal").returncode == 0
    address = variables["REDIS_HOST"], int(variables["REDIS_PORT"])
    with redis.Redis(*address, username="shop", password="shop-secret") as shop:
        assert shop.get("shop:1") == b"7"
        with pytest.raises(redis.exceptions.NoPermissionError):
            shop.get("other")
    with redis.Redis(*address, retry=None) as anonymous, pytest.raises(redis.AuthenticationError):
        anonymous.get("shop:1")
    exposed = " ".join(processes_using_folder(nothing_left))
    down = harness("down")
    assert down.returncode == 0, down.stdout
    results = (nothing_left / "shop" / "results").rglob("*")
    exposed += "".join(path.read_text("latin-1") for path in results if path.is_file())
    assert "shop-secret" not in exposed
    assert variables["REDIS_PASSWORD"] not in exposed
