"""The one rule that decides which parts of the user's options are secrets.

A setting is a secret if its name says so, as in `DB_PASSWORD` or `tls-key-file-pass`. A secret can
also be part of a value: the password of a URL or of an ACL rule, the new name of a command, an
argument in a command line, a member of a JSON object, or a token in a known format. The rule
prefers false positives, which only cost a question when the run is repeated. Randomness alone
makes no secret, because options also hold UUIDs and commit hashes.

`harness.inputs.stored_secrets` keeps these parts out of stored options, and
`harness.inputs.known_secrets` keeps them out of all other text.
"""

import contextlib
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Final, NamedTuple

import msgspec

from harness.inputs.secret_formats import TOKEN

# An inherited variable with a shorter value is more likely a switch than a secret.
MIN_INHERITED_CHARS: Final = 8
VARIABLE_PREFIX: Final = "HARNESS_SECRET_"

# `re` compiles these patterns on first use, so that a command without options does not pay for it.
# The first two apply to a name in lower case, with hyphens between its words.
_SECRET_NAME: Final = (
    r"(password|passwd|passphrase|(?<!by)(?<!com)(?<!must-)pass|(?<!^)(?<!^old)pwd|secrets?|token"
    r"|credentials?|(?<!o)auth|authorization|(api|access|private|signing|encryption)-?key"
    r"|(?<![a-z])(pw|pat)"  # REDIS_PW, GITHUB_PAT
    r"|(?<![a-z])(master|jwt|hmac|stripe|app|licen[cs]e|account|admin|deploy)-key"  # JWT_KEY
    r"|hash-seed)\d*(-|$)"
)
# Any other key may be a key of the database, as in `QUEUE_KEY=jobs:2`, so its value decides.
_KEY_NAME: Final = r"^(?!(.*-)?(lock|cache|queue|idempotency|partition)-key).+-key\d*$"
_RANDOM_WORD: Final = r"(?=.*[A-Za-z]\d+[A-Za-z])[A-Za-z0-9][\w+/=-]{9,}"  # Zq81xLm4Tk
# These words select a method, as in `--auth basic`. REDISCLI_AUTH, however, holds a password.
_METHOD_NAME: Final = r"(?<!cli-)(?<![a-z])(auth|authorization)$"
_METHOD: Final = (
    r"(?i)basic|bearer|digest|plain|token|password|anonymous|oauth2?|oidc|jwt|ldap|iam|m?tls|sasl"
    r"|kerberos|ntlm|trust|md5|scram-sha-\d+|required|optional|enabled|disabled"
)
_MIN_TOKEN_CHARS: Final = 15
# The name describes a secret instead of holding one, as in `password-file` or `TOKEN_TTL`.
_DESCRIPTIVE_NAME: Final = (
    r"^no-|-(file|path|dir|command|sock|stdin|id|name|user|username|url|uri|host|port|ttl|timeout"
    r"|expiry|length|count|limit|ms|s|seconds|clients|rate|interval|lifetime|header|scheme"
    r"|method|mode|type|enabled|required|prefix|size|db)$"
)
_SWITCH: Final = r"(?i)|\d{1,3}|yes|no|true|false|on|off|none"
# The value only refers to a secret, as `{password}` and `$PASSWORD` do.
_REFERENCE: Final = r"\{[\w.]+\}|\$\{\w+\}|\$[A-Z_][A-Z_0-9]*"
_ACL_PASSWORD: Final = r"[<>#!]"
# A word of a command line. `{}` stands for the characters that end it, besides spaces.
_WORD: Final = r"""(?P<word>(?:'[^']*'|"(?:[^"\\]|\\.)*"|\\.|[^\s'"\\{}])+)"""
_SHELL_OPERATORS: Final = ";&|"
# The harness splits the commands of these options itself, so they have no shell operators.
_OPTIONS_WITHOUT_SHELL: Final = ("--application", "--driver", "--command")
# What precedes a word that may be a secret. A matched name must denote a secret.
_NAME_BEFORE: Final = (
    r"""(?<![\w.-])(?<!['"](?=--[\w-]+=))(?P<name>[\w.-]+(?==)|--[\w-]+(?= +[^- ]))(?:=| +)"""
)
_KEYWORD_BEFORE: Final = (
    r"(?:\b(?:redis|valkey)-(?:cli|benchmark)\b[^;|&\n]*?\s-a"
    r"|(?i:\b(?:requirepass|(?:master|primary)auth|bearer))"
    r"|(?i:\bauthorization: *(?:basic|token|apikey))"  # -H 'Authorization: Basic SECRET'
    r"|(?i:\b(?:x-(?!idem)[\w-]*(?:key|token|secret)|private-token):))\s+"  # -H 'X-Api-Key: SECRET'
)
_PROGRAM_OPTION_BEFORE: Final = (
    r"(?:\bsshpass(?: +-[^p\s]\S*)* +-p *"  # sshpass -p SECRET
    r"|\b(?:mysql\w*|mariadb)\b[^;|&\n]*? -p"  # mysql -u app -pSECRET
    r"|\b(?:mongosh|docker login)\b[^;|&\n]*? -p +)"  # docker login -p SECRET
)
# For example `curl -u app:SECRET` or `etcdctl --user 'root:SECRET'`. `{}` has the shell operators.
_USER_AND_PASSWORD: Final = (
    r"""\b(?:curl|etcdctl)\b[^;|&\n]*? (?:-[a-zA-Z]*u *|--user[ =]+)(['"])?[^\s:'"]+:"""
    r"""(?!\$[({{A-Z])(?P<word>(?(1)(?:(?!\1).)+|[^\s'"{}]+))"""
)
_PRINTING_BEFORE: Final = r"""\b(?:echo(?: +-n)?|printf(?: +['"]?%s(?:\\n)?['"]?)?) +"""
# A whole argument in quotes. Within single quotes, a shell writes a single quote as `'"'"'`.
_QUOTED_FLAG: Final = r"""(['"])(?P<name>--[\w-]+)=(?P<word>(?:'"'"'|(?!\1).)+)\1"""
# A JSON string. Within a shell's quotes or another JSON string, its quotes are escaped.
_JSON_QUOTE: Final = r"""(?<!\\)(?P<quote>\\{0,7}['"])"""
_JSON_TEXT: Final = r"(?:(?!(?P=quote))(?:\\\\\\.|\\.|[^\\]))++"
_JSON_STRING: Final = rf"(?P=quote)(?P<word>{_JSON_TEXT})(?P=quote)"
_JSON_NAME: Final = r"(?P<name>[\w.: -]{1,99})(?P=quote)\s*"
_JSON_MEMBERS: Final = (
    rf"{_JSON_NAME}:\s*{_JSON_STRING}",  # "password": "SECRET"
    rf"{_JSON_NAME}:\s*(?P<word>\d+)",
    # "name": "DB_PASSWORD", "value": "SECRET", in either order
    rf"{_JSON_NAME},\s*(?P=quote)(?i:value)(?P=quote)\s*:\s*{_JSON_STRING}",
    rf"(?i:value)(?P=quote)\s*:\s*{_JSON_STRING}\s*,\s*(?P=quote)\w+(?P=quote)\s*:\s*(?P=quote)"
    + _JSON_NAME,
    rf"(?=--){_JSON_NAME},\s*{_JSON_STRING}",  # "--requirepass", "SECRET"
    # "redis-cli", "-a", "SECRET"
    r"[\w/.-]{0,99}(?:redis|valkey)-(?:cli|benchmark)(?P=quote)[^{}]{0,999}?(?P=quote)-a"
    rf"(?P=quote)\s*,\s*{_JSON_STRING}",
)
# "passwords": ["SECRET", …], or an object without further objects. Its values are all secrets.
_JSON_COLLECTION: Final = (
    rf"{_JSON_NAME}:\s*[\[{{]+(?P<word>(?:(?P=quote){_JSON_TEXT}(?P=quote)|[^\]}}])*+)"
)
# Such an object also names a user or a method, and those common words are not secrets.
_JSON_LOGIN_OBJECT: Final = r"(?i)(credentials?|auth)\W*\{"
_JSON_PUBLIC_MEMBERS: Final = ("user", "username", "login", "mode", "method", "type")
# To redis-cli, a login without a colon is a password.
# JSON may escape the slashes.
_URL_LOGIN: Final = r"(?::\\?/\\?/[^\s:/@]*:|\b(?:redis|valkey)s?:\\?/\\?/(?![^@]*:))(?P<word>{}+)@"
_URL_TOKEN: Final = r"""\bhttps?://(?P<word>[^\s:/@'"?#]+)@"""  # https://SECRET@host
# A setting in a file, without the quotes around its value.
_FILE_LINE: Final = (
    r"(?m)^[ \t]*(?P<name>[\w.-]+)(?P<separator>[ \t]*=[ \t]*|:?[ \t]+)"
    r"""(['"]?)(?P<value>\S.{0,9999}?)\3[ \t\r]*$"""
)
_PASSWORD_NAME: Final = r"(?i)(password|requirepass|(?<!must)-pass|(master|primary)auth)$"
_PASSWORD_IN_TEXT: Final = (
    r"://[^/@\s]*:[^@\s{$][^@\s/]*@|[?&]password=[^{$]|^--(sentinel-)?password\b(?!-command)"
    r"|^(redis|valkey)s?://([^:{$]+|[^:]*:[^@{$].*)@"
)


class Span(NamedTuple):
    """The position of a secret in a text."""

    start: int
    end: int


def is_secret_name(name: str) -> bool:
    """Return whether the whole value of a setting, flag or variable with this name is a secret."""
    words = _words_of(name)
    return bool(re.search(_SECRET_NAME, words)) and not re.search(_DESCRIPTIVE_NAME, words)


def _words_of(name: str) -> str:
    return re.sub(r"(?<=[a-z])(?=[A-Z])|[_.]", "-", name.lstrip("-")).lower()


def _is_secret_value(name: str, value: str) -> bool:
    if is_secret_name(name):
        return not (re.search(_METHOD_NAME, _words_of(name)) and re.fullmatch(_METHOD, value))
    return bool(re.search(_KEY_NAME, _words_of(name)) and re.fullmatch(_RANDOM_WORD, value))


def is_acl_password(rule: str) -> bool:
    """Return whether an ACL rule contains a password or its hash."""
    return bool(re.match(_ACL_PASSWORD, rule))


def is_password(name: str, value: str) -> bool:
    """Return whether a setting certainly contains a password.

    A test file is refused only for these secrets. Files with other secrets have always been
    accepted, and must keep working.
    """
    is_reference = value.startswith(("{", f"${{{VARIABLE_PREFIX}"))
    has_password_name = re.search(_PASSWORD_NAME, name) and not is_reference
    return bool(has_password_name or re.search(_PASSWORD_IN_TEXT, value))


@lru_cache(maxsize=4096)
def secrets_in_setting(name: str, value: str) -> Sequence[Span]:
    """Return the secrets in the value of a setting, such as `--option NAME=VALUE`."""
    if _is_secret_value(name, value):
        return _without_references(value, [Span(0, len(value))])
    spans = [*_command_spans(value, ";&"), *_file_spans(value)]
    if "@" in value:
        spans += _matched_words(_URL_LOGIN.format(r"\S"), value)
    if name.lower() == "user":
        rules = _matched_words(r"""(?P<word>'[^']*'(?!\S)|"[^"]*"(?!\S)|\S+)""", value)
        spans += (Span(start + 1, end) for start, end in rules if is_acl_password(value[start:end]))
    elif name.lower() == "rename-command":
        spans += list(_matched_words(_WORD.format(""), value))[1:]
    return _without_references(value, spans)


def _file_spans(text: str) -> Iterator[Span]:
    """Yield the secrets in the lines of a configuration file, such as `password: SECRET`."""
    for line in re.finditer(_FILE_LINE, text) if " " in text or "\n" in text else ():
        if line["separator"].strip() or "\n" in text:
            offset = line.start("value")
            for start, end in secrets_in_setting(line["name"], line["value"]):
                yield Span(offset + start, offset + end)


def secrets_in_arguments(words: Sequence[str]) -> list[list[Span]]:
    """Return the secrets in each argument of a program, which may depend on the earlier ones."""
    # In this line, each argument is one word of its original length.
    line = " ".join(re.sub(r"""[\s'"\\]""", "x", word) for word in words)
    in_line, found, offset = secrets_in_command(line, _OPTIONS_WITHOUT_SHELL[0]), [], 0
    for word in words:
        spans = list(secrets_in_command(word))
        is_script = " " in word and not word.startswith("-")  # as after `sh -c`
        for start, end in in_line:
            if offset <= start < offset + len(word) and (start == offset or not is_script):
                spans.append(Span(start - offset, min(end - offset, len(word))))
        found.append(_without_references(word, spans))
        offset += len(word) + 1
    return found


@lru_cache(maxsize=4096)
def secrets_in_command(command: str, option: str = "") -> Sequence[Span]:
    """Return the secrets in a command line, given the option that has supplied it."""
    operators = "" if option in _OPTIONS_WITHOUT_SHELL else _SHELL_OPERATORS
    spans = list(_command_spans(command, operators))
    if option == "--password-command":
        spans += _literal_words(_PRINTING_BEFORE, command, operators)
    return _without_references(command, spans)


def received_forms(secret: str) -> list[str]:
    """Return the texts that a program may receive for a secret in an option."""
    import shlex

    # An option without a shell may still start one, and a variable's braces are escaped.
    forms = [secret, secret.rstrip(_SHELL_OPERATORS), secret.replace("{{", "{").replace("}}", "}")]
    with contextlib.suppress(ValueError):  # an unbalanced quote
        forms.append(" ".join(shlex.split(secret)))
    return list(dict.fromkeys([*forms, *_unescaped(secret), *_lines_of(secret)]))


def _unescaped(secret: str) -> Iterator[str]:
    """Yield what a JSON parser makes of a secret with escapes, for each level of nesting."""
    with contextlib.suppress(ValueError):
        while "\\" in secret:
            secret = msgspec.json.decode(f'"{secret}"')
            yield secret


def _lines_of(secret: str) -> list[str]:
    """Return the lines of a secret such as a private key, as output is redacted line by line."""
    lines = secret.split("\n") if "\n" in secret else []
    return [line.strip() for line in lines if len(line.strip()) >= MIN_INHERITED_CHARS]


def secrets_in_environment(variables: Mapping[str, str]) -> list[str]:
    """Return the secrets in environment variables, which every program that we start inherits."""
    found = []
    for name, value in variables.items():
        is_ours = name.startswith("HARNESS_")
        if name.startswith(VARIABLE_PREFIX):
            found.append(value)
        elif is_ours or len(value) >= MIN_INHERITED_CHARS:
            secrets = (value[start:end] for start, end in secrets_in_setting(name, value))
            found += [each for each in secrets if is_ours or len(each) >= MIN_INHERITED_CHARS]
    return [*found, *(form for each in found for form in (*_unescaped(each), *_lines_of(each)))]


def _command_spans(command: str, operators: str) -> Iterator[Span]:
    """Every command searches its environment, so a pattern is compiled only if it could match."""
    if "@" in command:
        yield from _matched_words(_URL_LOGIN.format(r"""[^\s'";]"""), command)
        yield from _matched_words(_URL_TOKEN, command)
    if len(command) >= _MIN_TOKEN_CHARS:
        yield from _matched_words(rf"(?<![A-Za-z0-9])(?P<word>{TOKEN})", command)
    if "'" in command or '"' in command:
        yield from _matched_words(_QUOTED_FLAG, command)
        yield from _json_spans(command)
    if re.search(r"\s", command):
        yield from _matched_words(_USER_AND_PASSWORD.format(operators), command)
        yield from _literal_words(_PROGRAM_OPTION_BEFORE, command, operators)
        yield from _literal_words(_KEYWORD_BEFORE, command, operators)
    if "=" in command or "--" in command:
        yield from _literal_words(_NAME_BEFORE, command, operators)


def _json_spans(text: str) -> Iterator[Span]:
    """The lookaheads let matches overlap, because a string may hold further JSON."""
    for member in _JSON_MEMBERS:
        for match in re.finditer(f"(?={_JSON_QUOTE}{member})", text):
            if _is_secret_member(match.groupdict().get("name", "password"), match["word"]):
                yield Span(*match.span("word"))
    for match in re.finditer(f"(?={_JSON_QUOTE}{_JSON_COLLECTION})", text):
        is_login = re.search(_JSON_LOGIN_OBJECT, text[match.start("name") : match.start("word")])
        if _is_secret_member(match["name"].removesuffix("s"), ""):
            strings = re.compile(rf"{_JSON_QUOTE}(?P<word>{_JSON_TEXT})(?P=quote)(?P<key>\s*:)?")
            name = ""
            for each in strings.finditer(text, *match.span("word")):
                if each["key"]:
                    name = each["word"]
                elif not (is_login and name.lower() in _JSON_PUBLIC_MEMBERS):
                    yield Span(*each.span("word"))


def _is_secret_member(name: str, value: str) -> bool:
    """Unlike the shell's variable, a member `pwd` is a password."""
    return name.lower() == "pwd" or _is_secret_value(re.sub("[: ]", "-", name), value)


def _literal_words(before: str, command: str, operators: str) -> Iterator[Span]:
    """Yield the words that follow a pattern, except those that a shell computes."""
    computed = ("$", "`") if operators else ("$(", "`")
    # The lookahead lets matches overlap, as in `begin=PGPASSWORD=…`.
    for span in _matched_words(f"(?={before}{_WORD.format(operators)})", command):
        is_literal = command[: span.start].endswith("'")
        if is_literal or not command.startswith(computed, span.start):
            yield span


def _matched_words(pattern: str, text: str) -> Iterator[Span]:
    """Yield the group `word` of each match, without the quotes that enclose it."""
    for match in re.finditer(pattern, text):
        name = match.groupdict().get("name")
        if name is None or _is_secret_value(name, match["word"].strip("'\"")):
            start, end = match.span("word")
            is_quoted = re.fullmatch(r"""'[^']*'|"[^"]*\"""", match["word"])
            yield Span(start + 1, end - 1) if is_quoted else Span(start, end)


def _without_references(text: str, spans: Iterable[Span]) -> list[Span]:
    """Return the spans that hold a secret, in order. Overlapping spans are merged."""
    merged: list[Span] = []
    for span in sorted(spans):
        part = text[span.start : span.end].rstrip(_SHELL_OPERATORS)
        if re.fullmatch(_SWITCH, part) or re.fullmatch(_REFERENCE, part):
            continue
        if merged and span.start <= merged[-1].end:
            merged[-1] = Span(merged[-1].start, max(merged[-1].end, span.end))
        else:
            merged.append(span)
    return merged
