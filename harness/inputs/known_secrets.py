"""The secrets that this process knows, which nothing that it stores or prints may contain.

Text is quoted in hundreds of places, down to plug-ins that know nothing of the run, and a run's
results are printed after it has ended. The secrets are therefore a property of the process. They
come from its environment variables, and from `learn`. A secret in a known format needs no learning.

There are two kinds of text:

- The output of other programs may contain any secret. `redact` replaces it with `(redacted)`.
- The harness's own files and messages pass through `conceal` as they are written. It replaces a
  secret with a digest, as in `(redacted 5f1c09aa42)`, so that equal values stay equal and different
  values stay different. It leaves a secret such as `postgres` or `1000`, which such text also
  contains for other reasons; `harness.inputs.stored_secrets` finds those by their position.

A digest has a random key that is never stored, so that nobody can test guesses against it.
"""

import os
import re
from collections.abc import Callable, Iterable
from functools import cache, partial
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from harness.inputs.redaction import MIN_CHARS_IN_EVIDENCE, REDACTED, Redactor
from harness.inputs.secret_rule import secrets_in_environment

DIGEST: Final = r"\(redacted [0-9a-f]{10}\)"
# Up to 15 characters that may be a name, such as `redis-server` or `sentinel1`, or a number or an
# address.
_ORDINARY_TEXT: Final = r"(?=.{0,15}$)(?:[A-Z]?[a-z_. -]+|sentinel\d+|[A-Z_]+|[^A-Za-z]+)"
_NAME: Final = r"[A-Za-z_. -]+\d*"  # such as `shop2024`
_MIN_DIFFERENT_CHARS: Final = 4  # a dummy such as `xxxxxxxx` also occurs as padding
_CHUNK_BYTES: Final = 1 << 20
_DIGEST_KEY: Final = bytearray(os.urandom(16))

_learned: set[str] = set()
_folders: set[str] = set()
_text_by_digest: dict[str, str] = {}


class Redactors(NamedTuple):
    """The redactors of the known secrets, by the kind of text.

    Attributes:
        output: For the output of programs that is only shown.
        evidence: For the output of programs that a check reads; see `MIN_CHARS_IN_EVIDENCE`.
        live_logs: For the log of a running server. Its digests let checks read the real text.
        own: For everything that the harness stores or prints.
        words: For the commands of an application, with the secrets that `own` leaves.
        masking: For binary files, in which a replacement must keep the length.
    """

    output: Redactor
    evidence: Redactor
    live_logs: Redactor
    own: Redactor
    words: Redactor
    masking: Redactor


def learn(secrets: Iterable[str | None]) -> None:
    """Keep further secrets out of all later files and output."""
    if new := {each for each in secrets if each} - _learned:
        _learned.update(new)
        redactors.cache_clear()


def learn_environment() -> None:
    """Learn the secrets in the present environment variables, which a program may have changed."""
    learn(secrets_in_environment(os.environ))


def keep_usable(folder: Path) -> None:
    """Leave the paths below a folder intact, even if a password such as `shop2024` is in its name.

    That holds for any secret in the current folder's name. Other commands and processes open the
    printed paths.
    """
    _folders.update([os.path.abspath(folder), os.path.realpath(folder)])
    redactors.cache_clear()


def forget() -> None:
    """Forget what was learned, as if the process had just started."""
    _DIGEST_KEY[:] = os.urandom(len(_DIGEST_KEY))
    _learned.clear()
    _folders.clear()
    _text_by_digest.clear()
    redactors.cache_clear()


@cache
def redactors() -> Redactors:
    secrets = frozenset([*_learned.copy(), *secrets_in_environment(os.environ)])
    in_evidence = {each for each in secrets if len(each) >= MIN_CHARS_IN_EVIDENCE}
    distinctive = set(filter(_is_distinctive, in_evidence))
    with_formats = partial(Redactor, formats=True)
    return Redactors(
        output=with_formats(*secrets),
        evidence=with_formats(*in_evidence, replacement=_by_line(lambda _: REDACTED.encode())),
        live_logs=with_formats(*distinctive, replacement=_by_line(_digest)),
        own=with_formats(*distinctive, replacement=_digest),
        words=Redactor(*in_evidence - distinctive, replacement=_digest),
        masking=with_formats(*in_evidence, replacement=lambda found: b"*" * len(found)),
    )


def _by_line(replacement: Callable[[bytes], bytes]) -> Callable[[bytes], bytes]:
    """Keep the line breaks of a secret, because a history refers to a log's lines by number."""
    return lambda found: b"\n".join(map(replacement, found.split(b"\n")))


def _is_distinctive(secret: str) -> bool:
    """Return whether a text that contains `secret` has almost certainly got it from the secret."""
    return (
        len(set(secret)) >= _MIN_DIFFERENT_CHARS
        and re.fullmatch(_ORDINARY_TEXT, secret) is None
        # A variable such as SECRETS_HOME names the place of a secret.
        and not (os.path.isabs(secret) and os.path.exists(secret))
        and secret not in _current_folder()
        and not (re.fullmatch(r"[a-z-]+", secret) and secret in _definitions())
        and not (re.fullmatch(_NAME, secret) and any(secret in each for each in _folders.copy()))
    )


@cache
def _definitions() -> str:
    """Return the tables of checks and violations, by whose ids stored results are read."""
    package = Path(__file__).parents[1]
    tables = [*package.glob("violations/*.toml"), *package.glob("plugins/*/*.toml")]
    return "".join(path.read_text(encoding="utf-8") for path in tables)


def _current_folder() -> str:
    try:
        return os.getcwd()
    except FileNotFoundError:
        return ""


def _digest(found: bytes) -> bytes:
    import hashlib

    text, hashed = found.decode(errors="surrogateescape"), found
    while True:  # among 100,000 session tokens, two may have the same hash
        hashed = hashlib.blake2b(hashed, key=_DIGEST_KEY).digest()
        digest = f"(redacted {hashed[:5].hex()})"
        if _text_by_digest.setdefault(digest, text) == text:
            return digest.encode()


def redact(text: str) -> str:
    """Remove the secrets from a program's output that is only shown.

    Redact a text before you shorten it, because the end of a secret is not recognized.
    """
    return redactors().output.redact_text(text)


def redact_evidence(text: str) -> str:
    """Like `redact`, for output that a check reads."""
    return redactors().evidence.redact_text(text)


def conceal(text: str) -> str:
    """Replace the secrets in a text that is about to be stored or printed."""
    return redactors().own.redact_text(text)


def conceal_words(value: Any) -> Any:
    """Replace the secrets that `conceal` leaves, in the strings of an application's data."""
    words = redactors().words
    return map_strings(value, words.redact_text) if words.longest else value


def conceal_json(lines: bytes) -> bytes:
    """Like `conceal`, for JSON Lines. Only strings change, so that each line stays valid."""
    own = redactors().own
    if not own.spans(lines):
        return lines
    return b"\n".join(
        _with_strings_changed(line, own.redact_text) if own.spans(line) else line
        for line in lines.split(b"\n")
    )


def can_reveal_in(path: Path) -> bool:
    """Return whether a file contains a digest that this process has made."""
    if not _text_by_digest or not path.exists():
        return False
    with path.open("rb") as file:
        while chunk := file.read(_CHUNK_BYTES) + file.readline():
            if any(each.decode() in _text_by_digest for each in re.findall(DIGEST.encode(), chunk)):
                return True
    return False


def reveal(text: str) -> str:
    """Undo the digests that this process has put into a text."""
    return re.sub(DIGEST, lambda found: _text_by_digest.get(found[0], found[0]), text)


def reveal_json(line: bytes) -> bytes:
    """Like `reveal`, for a line of JSON."""
    return _with_strings_changed(line, reveal) if b"(redacted " in line else line


def _with_strings_changed(line: bytes, change: Callable[[str], str]) -> bytes:
    try:
        return msgspec.json.encode(map_strings(msgspec.json.decode(line), change))
    except msgspec.DecodeError:  # a torn line, NaN or a lone surrogate
        return change(line.decode(errors="surrogateescape")).encode(errors="surrogateescape")


def map_strings(value: Any, change: Callable[[str], str]) -> Any:
    """Apply a function to each string in lists, tuples, dicts and structs."""
    if type(value) is str:
        return change(value)
    if type(value) in (list, tuple):
        return type(value)([map_strings(each, change) for each in value])
    if type(value) is dict:
        return {map_strings(k, change): map_strings(v, change) for k, v in value.items()}
    if isinstance(value, msgspec.Struct):
        return with_fields(value, map_strings(msgspec.structs.asdict(value), change))
    return value


def with_fields(struct: Any, fields: dict[str, Any]) -> Any:
    """Return a struct with the given values of its fields; the same object if none differs."""
    changes = {name: value for name, value in fields.items() if value != getattr(struct, name)}
    return msgspec.structs.replace(struct, **changes) if changes else struct
