"""No error repeats the password of a URL, wherever the user has put the URL."""

import random
from pathlib import Path

import click
import pytest

from harness import Spec
from harness.cli import run_command
from harness.cli.commands import COMMANDS, URL_OPTIONS, cli
from harness.errors import UsageError, hide_url_passwords
from harness.inputs.addresses import parse_server_addresses
from harness.verdicts import USAGE

SECRET = "zqzq"
URLS = [
    *(f"rediss://user:{SECRET}{separator}{SECRET}@db.invalid:1" for separator in ",=/@: "),
    f"redis://:{SECRET}@db.invalid",
    f"redis://{SECRET}@db.invalid",
    f"unix:///absent.sock?password={SECRET}",
]


def error_of(capsys: pytest.CaptureFixture[str], *args: str) -> str:
    assert run_command(list(args)) == USAGE, args
    output = "".join(capsys.readouterr())
    assert SECRET not in output.lower(), args
    return output


@pytest.mark.slow
@pytest.mark.parametrize("name", COMMANDS)
def test_every_option_and_argument(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    options = cli.get_command(click.Context(cli), name).params
    flags = [flag for each in options for flag in each.opts if flag.startswith("--")]
    for url in URLS:
        error_of(capsys, name, url)
        for flag in sorted(set(flags) - set(URL_OPTIONS)):
            assert "--nodes" in error_of(capsys, name, flag, url)
            assert flag in error_of(capsys, name, f"{flag}={url}")


@pytest.mark.parametrize("url", URLS)
def test_files_and_library(url: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "test.toml"
    for line in ('target = "{}"', 'nemesis = ["{}"]', '"{}" = 1'):
        file.write_text(line.format(url))
        error_of(capsys, "run", str(file))
    with pytest.raises(UsageError, match="--nemesis cannot be a URL"):
        Spec(nemesis=url)


def test_quoted_password_is_hidden_whatever_it_contains() -> None:
    rng = random.Random(1)
    for _ in range(500):
        password = SECRET.join(rng.choices(["", "1", *"@:/,;=?#%'\"\\[ä"], k=4))
        url = f"{rng.choice(['redis', 'https'])}://{rng.choice(['', 'a@b'])}:{password}@db/0"
        for quoted in (url, repr(url), Path(url), url.upper()):
            assert SECRET not in str(UsageError(f"cannot use {quoted}: why")).lower()


@pytest.mark.parametrize(
    "text", ["redis://db:6379 via root@db", "ssh://root@db:22", "unix:///run/a@b.sock"]
)
def test_text_without_a_password_is_unchanged(text: str) -> None:
    assert hide_url_passwords(text) == text


@pytest.mark.parametrize("start", ["12 ", "12/,", "12/;", "a@b ", "a@b c "])
def test_a_split_password_does_not_become_an_address(start: str) -> None:
    with pytest.raises(UsageError, match="%20") as error:
        parse_server_addresses(f"redis://user:{start}{SECRET}@db.invalid/0")
    assert SECRET not in str(error.value)
