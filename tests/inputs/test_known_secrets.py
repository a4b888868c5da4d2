"""The redactor of everything that is stored or printed."""

import base64
import html
import json
import os
import shlex
import subprocess
from urllib.parse import quote

import markupsafe
import pytest

from harness.inputs.known_secrets import (
    conceal,
    conceal_json,
    keep_usable,
    learn,
    redact,
    redactors,
    reveal_json,
)
from harness.inputs.redacted_log import RedactedLog
from harness.inputs.toml_file import TomlFile
from tests.support.exploration import amount, random_for

ENCODERS = (
    str,
    quote,
    json.dumps,
    shlex.quote,
    html.escape,
    lambda text: json.dumps(json.dumps(text)),
    lambda text: markupsafe.escape(repr([text])),
)


def new_secret(rng):
    secret = "Zq7" + "".join(rng.choices("abXY01 /+%25&'\"\\<é", k=rng.randint(3, 70))) + "Wv9"
    learn([secret])
    return secret


@pytest.mark.parametrize("seed", range(amount(5, nightly=100)))
def test_no_encoding_of_a_secret_is_left(seed):
    rng = random_for(seed)
    secret = new_secret(rng)
    for encode in ENCODERS:
        concealed = conceal(str(encode(f"a {secret} b")))
        assert ("Zq7" in concealed, "Wv9" in concealed) == (False, False)
    assert "ZQ7" not in conceal(secret.upper())
    assert "Zq7" not in conceal(f"{secret[: rng.randint(4, len(secret))]}… (300 bytes)")
    for encode in base64.b64encode, base64.urlsafe_b64encode:
        before, after = (rng.randbytes(rng.randint(0, 5)) for _ in range(2))
        redacted = redact(encode(before + secret.encode() + after).decode())
        assert len(redacted.replace("(redacted)", "")) <= 2 * (len(before) + len(after)) + 4


@pytest.mark.parametrize("seed", range(amount(5, nightly=100)))
def test_json_stays_valid_and_equal_values_stay_equal(seed):
    rng = random_for(seed)
    first, second = new_secret(rng), new_secret(rng)
    values = [first, second, first, f"\\{first}\\", {second: [json.dumps(first), 1.5, None]}]
    concealed = conceal_json(json.dumps(values).encode())
    assert b"Zq7" not in concealed
    stored = json.loads(concealed)
    assert stored[0] == stored[2] != stored[1]
    assert json.loads(reveal_json(concealed)) == values


@pytest.mark.parametrize(
    "secret",
    [
        "redis",
        "postgres",
        "redis-server",
        "100000",
        "127.0.0.1",
        "sentinel1",
        "x" * 20,
        os.getcwd(),
    ],
)
def test_an_ordinary_text_stays_in_the_harnesss_own_output(secret):
    learn([secret])
    assert conceal(f"target {secret}") == f"target {secret}"


def test_paths_stay_usable_if_a_folder_is_named_like_a_password(tmp_path, monkeypatch):
    (tmp_path / "shop2024-api").mkdir()
    monkeypatch.chdir(tmp_path / "shop2024-api")
    learn(["shop2024", "store2025"])
    keep_usable(tmp_path / "store2025")
    for path in f"{os.getcwd()}/results", f"{tmp_path}/store2025/latest":
        assert conceal(path) == path


def test_an_error_in_a_test_file_quotes_no_secret(tmp_path):
    (tmp_path / "test.toml").write_text('driver = ["client --token Zq7Secret1"]')
    TomlFile(tmp_path / "test.toml")
    assert "Zq7" not in conceal("driver must be a string, not ['client --token Zq7Secret1']")


def test_a_log_never_contains_a_secret_while_its_program_runs(tmp_path):
    learn(["Zq7Secret"])
    path = tmp_path / "server.log"
    log = RedactedLog(path, lambda: redactors().evidence)
    script = "printf 'a Zq7Secret\\nb Zq7S' >&2; echo; read _; printf 'ecret' >&2"
    with log as output:
        pipe = subprocess.PIPE
        server = subprocess.Popen(["sh", "-c", script], stdin=pipe, stdout=pipe, stderr=output)
    with server:
        server.stdout.readline()
        log.drain()
        assert path.read_text() == "a (redacted)\n"
    log.drain()
    assert path.read_text() == "a (redacted)\nb (redacted)"
