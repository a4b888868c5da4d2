"""Secrets in a known format are removed wherever they come from, and other text stays."""

import base64
import html
import json
import os
import pickle
import re
import zlib

import msgspec
import pytest
from click.testing import CliRunner

from harness.cli import check
from harness.inputs import known_secrets, secret_formats
from harness.inputs.known_secrets import conceal, conceal_json, redactors, reveal_json
from harness.inputs.redacted_log import RedactedLog
from harness.report.template import viewer
from harness.wording.sentences import format_value
from tests.support.exploration import amount, random_for
from tests.support.secrets import tokens

SEEDS = range(amount(3, nightly=100))


def has_secret(text: str) -> bool:
    return "zq7" in re.sub(r"\(redacted \w+\)", "", text).lower()


def test_each_format_has_an_example():
    examples = "\n".join(tokens(random_for(0)))
    assert [
        each for each in secret_formats._FORMATS.values() if not re.search(each, examples)
    ] == []


@pytest.mark.parametrize("seed", SEEDS)
def test_a_token_is_removed_in_any_context(seed):
    rng = random_for(seed)
    for token in tokens(rng):
        texts = [
            *(f"{before}{token} x" for before in ("", "key:", "a%20", "\x1b[31m", "é")),
            json.dumps(f"a\n{token}\n"),
            json.dumps(json.dumps({"a": f"\0{token}"})),
            json.dumps(token).replace("/", "\\/"),
            html.escape(repr([token.encode()])),
            pickle.dumps([token]).decode("latin-1"),
            msgspec.msgpack.encode([token]).decode("latin-1"),
        ]
        values = json.loads(conceal_json(json.dumps(texts).encode()))
        assert [each for each in (*map(conceal, texts), *values) if has_secret(each)] == []
        assert len(redactors().masking(token.encode())) == len(token)
        for encode in base64.b64encode, base64.urlsafe_b64encode:
            encoded = encode(b" " * rng.randint(0, 5) + token.encode()).decode()
            assert encoded[8:-4] not in conceal("x" * rng.randint(0, 5) + encoded)


@pytest.mark.parametrize("seed", SEEDS)
def test_an_abbreviated_token_is_removed(seed):
    rng = random_for(seed)
    for token in tokens(rng):
        assert not has_secret(conceal(format_value(f"{'x ' * 40}{token}")))
        if "sentry" not in token and "slack" not in token and "/@" not in token:
            for length in range(16, len(token)):
                assert not has_secret(conceal(f"{token[:length]}… (300 bytes)"))
    assert not has_secret(conceal("word" + tokens(rng)[0][:16] + "…"))


@pytest.mark.parametrize("seed", SEEDS)
def test_equal_tokens_stay_equal_and_others_differ(seed):
    rng = random_for(seed)
    values = tokens(rng) + tokens(rng)
    concealed = conceal_json(json.dumps([values, values]).encode())
    first, second = json.loads(concealed)
    assert (first, len(set(first))) == (second, len(values))
    assert conceal_json(concealed) == concealed
    assert json.loads(reveal_json(concealed)) == [values, values]


def test_a_token_that_overlaps_a_known_secret_is_removed_whole():
    known_secrets.learn(["abcd1234", "end Zq7x"])
    assert not has_secret(conceal("ghp" + "_Zq7abcd1234Zq7Zq7Zq7end Zq7x"))


@pytest.mark.parametrize(
    "text",
    [
        "disk_test_results_of_today task-V1StGXR8_Z5jdHi6B-myT highs_and_lows_of_the_whole_day",
        "http://shop:8080/users?mail=a@b.example redis://a:1,redis://b:2 a@b ssh://root@host",
        "redis://:${HARNESS_SECRET_URL}@db redis://app:{password}@db redis://:$PASSWORD@db",
        "redis://:(redacted)@db redis://user:PASSWORD@db redis://127.0.0.1:63…",
        "expected -----BEGIN PRIVATE" + " KEY----- in the file",
        "eyJ0YXNrIjoic2hv… (300 bytes)",
        "q" * 30 + "/AIza" + "q" * 40,
    ],
    ids=lambda text: "text",  # pytest exports a test's id, which would be searched for secrets
)
def test_other_text_stays(text):
    assert conceal(text) == text


def test_the_script_of_a_report_keeps_its_hash():
    assert conceal(viewer()) == viewer()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("separator", ["\n", " " * 5000], ids=["lines", "one-line"])
def test_a_token_is_removed_from_output_that_arrives_in_parts(tmp_path, seed, separator):
    rng, path = random_for(seed), tmp_path / "program.log"
    secrets = [each for each in tokens(rng) if separator == "\n" or "\n" not in each]
    text = separator.join(secrets).encode()
    log = RedactedLog(path, lambda: redactors().output)
    with log as output:
        at = 0
        while at < len(text):
            at += os.write(output, text[at : at + rng.randint(1, len(text) // 50)])
            log.drain()
    log.drain()
    assert path.read_bytes() == redactors().output(text)
    assert not has_secret(path.read_text())


def test_a_history_file_is_checked_with_its_tokens_but_shown_without(tmp_path):
    secrets, path = tokens(random_for(0)), tmp_path / "history.jsonl"
    rows = [
        {"process": 0, "type": kind, "f": f, "value": [key, value]}
        for key in secrets
        for f, value in (("write", f"{'x ' * 40}{key}"), ("read", f"{key} {key}"))
        for kind in ("invoke", "ok")
    ]
    path.write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    outputs = tmp_path / "report.html", tmp_path / "junit.xml"
    options = f"--model register --independent --explain --report {outputs[0]} --junit {outputs[1]}"
    done = CliRunner().invoke(check.command, [*options.split(), str(path)], standalone_mode=False)
    assert done.return_value == 1
    texts = [done.output, *(each.read_text() for each in outputs)]
    packed = re.findall(r'"(e[AFJN][\w+/]{20,}=*)"', texts[1])
    texts += [zlib.decompress(base64.b64decode(each)).decode("latin-1") for each in packed]
    shown = re.sub(r'"e[AFJN][\w+/]{20,}=*"', "", "\n".join(texts))
    assert re.findall("(?i).{0,40}zq7.{0,20}", shown) == []
