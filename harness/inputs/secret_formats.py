"""Finds secrets by their format alone: tokens, private keys and the passwords in URLs.

Every history passes through `find_secrets`, and almost none contains such a secret. One regex for
all formats would cost more than the rest of writing a history. So the search looks for one
character of each prefix, as `re` does quickly, and tries the formats only where a prefix stands.
"""

import binascii
import re
import string
from collections.abc import Iterator
from functools import cache
from typing import Final

# The pattern of each format, by the texts with which its tokens begin.
_FORMATS: Final = {
    "sk_live_ sk_test_ rk_live_ rk_test_": r"[sr]k_(?:live|test)_\w{10,}",  # Stripe
    "whsec_": r"whsec_(?:[\w+/=%]|\\+/){16,}",  # Stripe's webhooks
    "ghp_ gho_ ghu_ ghs_ ghr_ github_pat_": r"gh[pousr]_\w{20,}|github_pat_\w{20,}",  # GitHub
    "glpat- glrt- gldt-": r"gl(?:pat|rt|dt)-[\w.-]{20,}",  # GitLab
    "AKIA ASIA": r"(?:AKIA|ASIA)[A-Z0-9]{16}(?![A-Z0-9])",  # AWS
    "AIza": r"AIza[\w-]{30,}",  # Google
    "xoxa- xoxb- xoxe- xoxp- xoxr- xoxs-": r"xox[abeprs]-[\w-]{10,}",  # Slack
    r"slack.com/services/ slack.com\/services\/": (  # Slack's webhooks
        r"(?:(?<=hooks\.slack\.com/services/)|(?<=hooks\.slack\.com\\/services\\/))(?:\w|\\?/){20,}"
    ),
    "sk- hf_": r"sk-[\w-]{20,}|hf_[A-Za-z0-9]{30,}",  # providers of language models
    "npm_ pypi-": r"npm_[A-Za-z0-9]{30,}|pypi-[\w-]{50,}",  # package registries
    "SG.": r"SG\.[\w-]{16,}\.[\w-]{16,}",  # SendGrid
    "hvs. hvb.": r"hv[sb]\.[\w-]{20,}",  # Vault
    "eyJ": r"eyJ[\w-]{8,4096}+\.[\w-]{4,}+\.[\w-]+",  # a JSON Web Token
    "-----BEGIN": (  # a PEM file
        r'-----BEGIN [A-Z ]*PRIVATE KEY-----(?:(?!-----)[^"]){1,16384}+'
        r"-----END [A-Z ]*PRIVATE KEY-----"
    ),
}
TOKEN: Final = "|".join(_FORMATS.values())
MAX_SECRET_BYTES: Final = 16384  # a private key of 16,384 bits has 13 kB
_ANCHORS: Final = b"IJ_-."  # each prefix contains one of these characters; the rarest come first

_ELLIPSIS: Final = r"(?:…|\.\.\.|\\u2026)"
_KEY_HEADER: Final = r"-----BEGIN [A-Z ]*PRIVATE KEY-----"
# What follows the prefix of a token that was abbreviated at its end or in its middle.
_ABBREVIATED: Final = rf"[\w.+/=-]{{2,512}}?{_ELLIPSIS}[\w.+/=-]*"
_PARTIAL_FORMATS: Final = {
    b"eyJ": rf"[\w-]{{8,512}}+\.[\w.-]{{0,4096}}?{_ELLIPSIS}[\w.-]*",  # its header is public
    b"-----BEGIN": r" [A-Z ]*PRIVATE KEY-----(?:(?:\s|\\+[nr])*+(?:[\w+/=]{16,}+|[\w+/=]++"
    rf"(?={_ELLIPSIS})))++",
}
# These prefixes also occur within words and Base64, as in `task-V1StGXR8_Z5jdHi6B-myT`.
_COMMON_PREFIXES: Final = (b"sk-", b"AIza")
# These prefixes also begin names, as in `npm_install...` or `sk-learn-model-of-last-week`.
_NAME_PREFIXES: Final = (b"sk-", b"hf_", b"npm_", b"pypi-", b"ASIA")
_REST_OF_NAME: Final = (
    rf"(?:[a-z]{{2,12}}(?:[-_.][a-z]{{1,12}})*|(?:[-_][A-Z]{{2,12}})+){_ELLIPSIS}?"
)
# What precedes a word: punctuation, an escape, or a control character and the length of a string
# in a binary format such as pickle or MessagePack.
_BEFORE_WORD: Final = (
    rb"(?:^|[^A-Za-z0-9]|%\w\w|(?:\\[bfnrt]|\\x\w\w|\\u\w{4}|[^ -~])\w?|\[[\d;]*m)\Z"
)
_WITHIN_BASE64: Final = rb"[A-Za-z0-9+/]{23}[+/]"
_CONTEXT_BYTES: Final = 24

_AFTER_SCHEME: Final = rb"/(?:(?<=:/)/|(?<=:\\/)\\/)"  # JSON may escape the slashes
_USER: Final = r"""[^\s:/@"'\[]{0,256}+:(?!\d{1,5}(?:[/?,]|\\/))"""  # no port follows
# A password may contain an unescaped @ or slash.
_PASSWORD: Final = (
    rf"""{_USER}((?:(?!://|\\[nr])[^\s"']){{1,4096}}?)@(?![^\s/"',@]{{0,256}}+@)"""
    rf"""|{_USER}(?!\d+{_ELLIPSIS})([^\s/@"'\\]{{1,512}}?){_ELLIPSIS}"""
    r"""|([^\s:/@"'?#\\]{1,4096}+)@"""
)
# To redis-cli and to many web services, a login without a colon is a password.
_SCHEME_WITHOUT_USER: Final = rb"(?:http|redis|valkey)s?:\\?\Z"
# A text that only stands for a password.
_STAND_IN: Final = (
    rb".*(?:\$[{(]|\(redacted).*|\{[\w.]*\}|\$[A-Z_][A-Z_0-9]*|\*+|\[?PASSWORD\]?|%s|\.\.\."
    rb"|\xe2\x80\xa6"
)

_BASE64_CHARS: Final = f"{string.ascii_letters}{string.digits}+/-_".encode()
_BASE64_MASK: Final = bytes(byte in _BASE64_CHARS for byte in range(256))
_MASKED_BASE64_RUN: Final = b"\1" * 20  # encodes the shortest token
_TO_STANDARD_BASE64: Final = bytes.maketrans(b"-_", b"+/")
_ZLIB_HEADERS: Final = (b"eA", b"eF", b"eJ", b"eN")  # in Base64, as in the data of a report


def find_secrets(text: bytes) -> list[tuple[int, int]]:
    """Return the start and the end of each secret, in no order. They may overlap."""
    return [*_plain_secrets(text), *_encoded_secrets(text)]


def unfinished_key(text: bytes) -> int:
    """Return the start of a private key whose further lines may follow; else the text's length."""
    start = text.rfind(b"-----BEGIN", max(0, len(text) - MAX_SECRET_BYTES))
    if start < 0 or not _compiled(_KEY_HEADER).match(text, start):
        return len(text)
    return len(text) if text.count(b"KEY-----", start) > 1 else start


@cache
def _compiled(pattern: str) -> re.Pattern[bytes]:
    return re.compile(pattern.encode())


def _plain_secrets(text: bytes) -> Iterator[tuple[int, int]]:
    for anchor in _ANCHORS:
        if anchor in text:
            yield from _tokens(text, anchor)
    if b"/" in text:
        yield from _url_passwords(text)


def _url_passwords(text: bytes) -> Iterator[tuple[int, int]]:
    for slashes in re.finditer(_AFTER_SCHEME, text):
        if login := _compiled(_PASSWORD).match(text, slashes.end()):
            group = login.lastindex or 0
            scheme = text[max(0, slashes.start() - _CONTEXT_BYTES) : slashes.start()]
            has_user = login.start(group) > login.start()
            is_password = has_user or re.search(_SCHEME_WITHOUT_USER, scheme)
            if is_password and not re.fullmatch(_STAND_IN, login[group]):
                yield login.span(group)


@cache
def _prefix_search(anchor: int) -> tuple[re.Pattern[bytes], list[tuple[bytes, str]]]:
    """Return a regex for the prefixes with an anchor, and the prefix and format of each group."""
    formats = [
        (prefix, pattern)
        for prefixes, pattern in _FORMATS.items()
        for prefix in prefixes.encode().split()
        if next(each for each in _ANCHORS if each in prefix) == anchor
    ]
    parts = [prefix.partition(bytes([anchor])) for prefix, _ in formats]
    escaped = re.escape(bytes([anchor]))
    before = re.escape(bytes({head[-1] for head, _, _ in parts}))
    groups = b"|".join(
        b"(?<=%b)%b()" % (re.escape(head + middle), re.escape(tail)) for head, middle, tail in parts
    )
    return re.compile(b"%b(?<=[%b]%b)(?:%b)" % (escaped, before, escaped, groups)), formats


def _tokens(text: bytes, anchor: int) -> Iterator[tuple[int, int]]:
    search, formats = _prefix_search(anchor)
    position = 0
    while found := search.search(text, position):
        prefix, pattern = formats[(found.lastindex or 0) - 1]
        start, position = found.end() - len(prefix), found.end()
        # The pattern of a URL leaves its prefix.
        if whole := _compiled(pattern).match(text, position if prefix.endswith(b"/") else start):
            start = whole.start()
        token = whole or _compiled(_PARTIAL_FORMATS.get(prefix, _ABBREVIATED)).match(text, position)
        if token and _is_token(text, start, prefix, text[position : token.end()]):
            # An abbreviated token may be long enough for its format, and have its end further on.
            rest = _compiled(rf"(?:{_ELLIPSIS}[\w.+/=-]*)?").match(text, token.end())
            position = (rest or token).end()
            yield start, position


def _is_token(text: bytes, start: int, prefix: bytes, rest: bytes) -> bool:
    """Return whether a match is more than the end of a word, as in `disk_test_results_2`."""
    before = text[max(0, start - _CONTEXT_BYTES) : start]
    if prefix in _NAME_PREFIXES and _compiled(_REST_OF_NAME).fullmatch(rest):
        return False
    if prefix in _COMMON_PREFIXES:
        return bool(re.search(_BEFORE_WORD, before)) and not re.fullmatch(_WITHIN_BASE64, before)
    return rest != rest.lower() or re.search(_BEFORE_WORD, before) is not None


def _encoded_secrets(text: bytes) -> Iterator[tuple[int, int]]:
    """Yield each run of Base64 characters that encodes a secret."""
    mask, runs, end = text.translate(_BASE64_MASK), [], 0
    while (start := mask.find(_MASKED_BASE64_RUN, end)) >= 0:
        end = mask.find(0, start)
        end = len(text) if end < 0 else end
        if text[start - 1 : start] == b"\\":  # the rest of an escape
            start += 5 if text.startswith(b"u", start) else 1
        run = text[start:end]
        if not (run.islower() or run.isupper() or run.startswith(_ZLIB_HEADERS)):
            runs.append((start, end))
    # Most texts need only one search for all runs. The separator encodes zeros in any alignment.
    if runs and _encodes_secret(b"AAAA".join(text[start:end] for start, end in runs)):
        yield from ((start, end) for start, end in runs if _encodes_secret(text[start:end]))


def _encodes_secret(run: bytes) -> bool:
    """Other text may precede the Base64 within a run, so each of four alignments is decoded."""
    padded = run.translate(_TO_STANDARD_BASE64) + b"AAA"
    parts = (padded[at : len(padded) - (len(padded) - at) % 4] for at in range(4))
    return any(_plain_secrets(b"\0".join(map(binascii.a2b_base64, parts))))
