"""Reads the saved output of `redis-cli CONFIG GET '*'` as directives.

No valid redis.conf has a numbered line, an error reply, or a name without a value other than `save`
and `bind`, so these identify the output. Errors quote nothing from the file but well-known names,
because any line of a damaged file may be a password.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from harness.errors import UsageError
from harness.inputs.files import to_utf8
from targets.replicated.config.directives import (
    BASIC_SETTINGS,
    canonical_name,
    is_optional,
    replacement_reason,
)
from targets.replicated.config.syntax import Directive, split_arguments

_SAVE_AGAIN: Final = "save the whole output of `redis-cli CONFIG GET '*'` again"
_NAME: Final = rb"[A-Za-z][\w.-]*"
_BARE_NAME: Final = re.compile(rb"(?!(save|bind)$)" + _NAME)
_NUMBERED: Final = re.compile(rb' *(\d+)(?:\) (".*)|# (".*?") => (".*))')
# Prompts, typed commands, comments and the warnings of redis-cli, Compose and kubectl.
_SURROUNDING: Final = re.compile(
    rb"\s*(#.*|OK|(redis |valkey )?\S+>( .*)?|(Warning:|AUTH failed|WARN\[|time=|Defaulted ).*"
    rb"|.*\b(redis|valkey)-cli .*|(?i:config get .*)|(\S*[@:~].*)?[$#%]\s*|)"
)
_ERROR_REPLY: Final = re.compile(
    rb"(?:\(error\) |-)?(ERR|NOAUTH|NOPERM|WRONGPASS|DENIED|LOADING|BUSY)\b"
    rb"|\(error\)|\(empty |Could not connect|Error[: ]"
)
# The start of the output of `redis-cli --csv` or `--json`.
_CSV_OR_JSON: Final = re.compile(rb'[\[{]?"' + _NAME + rb'"[,:]"')
_ADVICE: Final = {
    "NOAUTH": "set REDISCLI_AUTH to the password",
    "WRONGPASS": "set REDISCLI_AUTH to the right password",
    "NOPERM": "log in as a user who may run CONFIG GET",
    "ERR": "query a server that has the CONFIG command, which Sentinels and many services lack",
}
_OFF: Final = ("0", "no", "off")
# The defaults other than `_OFF`, of settings that the harness replaces or that some servers lack.
_DEFAULTS: Final = {
    "bind": ("* -::*",),
    "port": ("6379",),
    "protected-mode": ("yes",),
    "dbfilename": ("dump.rdb",),
    "appendfilename": ("appendonly.aof",),
    "appenddirname": ("appendonlydir",),
    "syslog-ident": ("redis", "valkey"),
    "syslog-facility": ("local0",),
    "tls-auth-clients": ("yes",),
    "tls-session-caching": ("yes",),
    "tls-session-cache-size": ("20480",),
    "tls-session-cache-timeout": ("300",),
    "rdma-completion-vector": ("-1",),
    "rdma-rx-size": ("1048576",),
    "propagation-error-behavior": ("ignore",),
    "rdb-version-check": ("strict",),
    "shutdown-on-sigint": ("default",),
    "shutdown-on-sigterm": ("default",),
    "shutdown-timeout": ("10",),
    "cluster-allow-pubsubshard-when-down": ("yes",),
    "cluster-blacklist-ttl": ("60",),
    "cluster-config-file": ("nodes.conf",),
    "cluster-config-save-behavior": ("sync",),
    "cluster-databases": ("1",),
    "cluster-manual-failover-timeout": ("5000",),
    "cluster-preferred-endpoint-type": ("ip",),
    "cluster-slot-migration-handoff-max-lag-bytes": ("1048576",),
    "cluster-slot-migration-log-max-len": ("1000",),
    "cluster-slot-migration-write-pause-timeout": ("10000",),
}
_SAFETY_NAME: Final = re.compile(
    "aof|append|sync|rdb|save|snapshot|persist|durab|storage|flush|shutdown|maxmemory|evict"
    "|repl(?!y)|master|failover|quorum|propagat|cluster|migration|import"
)
# The arguments per line. Before Redis 7, a file cannot have the whole list on one line.
_GROUP_SIZES: Final = {"save": 2, "client-output-buffer-limit": 4, "oom-score-adj-values": 3}


class _Line(NamedTuple):
    origin: str
    text: bytes


def read_output(path: str, content: bytes) -> list[Directive] | None:
    """Return each listed setting with its value as one argument; None for another kind of file.

    Raises `UsageError` for an error reply, and for output that is damaged or incomplete.
    """
    try:
        *texts, unterminated = to_utf8(content).split(b"\n")
    except UnicodeError as e:
        raise UsageError(f"cannot read {path}: {e}; save the file with UTF-8 encoding") from e
    texts += [unterminated] if unterminated else []
    lines = [_Line(f"{path}:{n}", text.rstrip(b"\r")) for n, text in enumerate(texts, 1)]
    start = next((i for i, each in enumerate(lines) if not _is_surrounding(each)), len(lines))
    body = lines[start:]
    if not body:
        if not any(each.text.startswith((b"Warning:", b"AUTH failed")) for each in lines):
            return None
        raise UsageError(f"{path}: redis-cli printed a warning but no settings; {_SAVE_AGAIN}")
    if error := _ERROR_REPLY.match(body[0].text):
        code = (error[1] or b"").decode()
        raise UsageError(
            f"{body[0].origin}: the file has the error {code or 'message of redis-cli'} instead of "
            f"settings; {_ADVICE.get(code, 'correct its cause')}, and {_SAVE_AGAIN}"
        )
    if _CSV_OR_JSON.match(body[0].text):
        raise UsageError(
            f"{body[0].origin}: the harness cannot read CSV or JSON; {_SAVE_AGAIN}, without --csv "
            "or --json"
        )
    bare_names = [each for each in body if _BARE_NAME.fullmatch(each.text)]
    if any(_NUMBERED.fullmatch(each.text) for each in body):
        settings = list(_numbered_settings(body))
    elif len(bare_names) >= max(2, len(body) // 3):
        settings = list(_alternating_settings(body, is_terminated=not unterminated))
    elif _is_piped_map(body):
        if unterminated and not _is_surrounding(body[-1]):
            raise _truncated(body[-1])
        pairs = ((each, *each.text.partition(b" ")[::2]) for each in _without_trailer(body))
        settings = [_setting(line, name, value) for line, name, value in pairs]
    else:
        return None
    # The order of the output is random, so a truncated file lacks some basic settings.
    listed = {canonical_name(each.name) for each in settings}
    if missing := [name for name in BASIC_SETTINGS if name not in listed]:
        more = f" and {len(missing) - 3} more" if len(missing) > 3 else ""
        raise UsageError(
            f"{path}: this output of CONFIG GET is incomplete, because it lacks "
            f"{', '.join(missing[:3])}{more}; {_SAVE_AGAIN}, or pass the redis.conf of a server "
            "that is older than Redis 4 and lacks these settings"
        )
    return settings


def as_directives(settings: Sequence[Directive]) -> Iterator[Directive]:
    """Yield the lines of a redis.conf with these settings. Raises `UsageError`.

    Aliases are merged. Unused addresses, paths and logins are omitted, because the reviews take
    such a line as the user's choice.
    """
    by_name: dict[str, Directive] = {}
    for each in settings:
        name = canonical_name(each.name)
        earlier = by_name.setdefault(name, each)
        if earlier.arguments != each.arguments:
            raise each.error(
                f"this setting has another value in {earlier.origin}, possibly under its other "
                f"name; make both equal, or {_SAVE_AGAIN}"
            )
        if each.name == name:  # Redis and Valkey both accept this name
            by_name[name] = each
    for name, each in by_name.items():
        words = tuple(each.arguments[0].split())
        if replacement_reason(name):
            if each.arguments[0] and not _has_default(each):
                yield each
        elif words and (size := _GROUP_SIZES.get(name)):
            for i in range(0, len(words), size):
                yield replace(each, arguments=words[i : i + size])
        elif words or name in (*BASIC_SETTINGS, "latency-tracking-info-percentiles"):
            yield each


def affects_safety(setting: Directive, *, is_cluster: bool) -> bool:
    """Return whether a server may persist or fail over differently without a setting."""
    name = canonical_name(setting.name)
    if is_optional(name) or (name.startswith("cluster-") and not is_cluster):
        return False
    return name in BASIC_SETTINGS or bool(_SAFETY_NAME.search(name) and not _has_default(setting))


def _has_default(setting: Directive) -> bool:
    return setting.arguments[0] in _DEFAULTS.get(canonical_name(setting.name), _OFF)


def _is_surrounding(line: _Line) -> bool:
    is_short = len(line.text) < 1000  # the pattern backtracks
    return is_short and not _NUMBERED.match(line.text) and bool(_SURROUNDING.fullmatch(line.text))


def _is_piped_map(lines: Sequence[_Line]) -> bool:
    """Return whether `redis-cli -3` wrote the lines: each has a name and an unquoted value.

    Unlike a template with unset variables, the output also lists settings under both their names.
    """
    names = {each.text.partition(b" ")[0] for each in lines}
    has_alias = any(b"slave" in n and n.replace(b"slave", b"replica") in names for n in names)
    return has_alias and any(_BARE_NAME.fullmatch(each.text.removesuffix(b" ")) for each in lines)


def _without_trailer(lines: Sequence[_Line]) -> Sequence[_Line]:
    end = len(lines)
    while end and _is_surrounding(lines[end - 1]):
        end -= 1
    return lines[:end]


def _alternating_settings(lines: Sequence[_Line], *, is_terminated: bool) -> Iterator[Directive]:
    """Yield the settings as a pipe receives them: a line for the name, and one for the value."""
    # The last value may be empty or resemble a prompt, so only a name can begin the trailer.
    for i in range(0, len(_without_trailer(lines)), 2):
        if i + 1 == len(lines) or (i + 2 == len(lines) and not is_terminated):
            raise _truncated(lines[-1])
        yield _setting(lines[i], lines[i].text, lines[i + 1].text)


def _numbered_settings(lines: Sequence[_Line]) -> Iterator[Directive]:
    """Yield the settings as a terminal shows them: `1) "name"`, or `1# "name" => "value"`."""
    strings: list[_Line] = []
    for number, line in enumerate(_without_trailer([each for each in lines if each.text]), 1):
        found = _NUMBERED.fullmatch(line.text)
        if found is None or found[1] != b"%d" % number:
            raise UsageError(f"{line.origin}: expected entry {number} of the reply; {_SAVE_AGAIN}")
        for quoted in filter(None, found.groups()[1:]):
            words = split_arguments(quoted)
            if words is None or len(words) != 1:
                raise _truncated(line)
            strings.append(_Line(line.origin, words[0].encode(errors="surrogateescape")))
    if len(strings) % 2:
        raise _truncated(strings[-1])
    for name, value in zip(strings[::2], strings[1::2], strict=True):
        yield _setting(name, name.text, value.text)


def _setting(line: _Line, name: bytes, value: bytes) -> Directive:
    if not re.fullmatch(_NAME, name):
        raise UsageError(f"{line.origin}: expected the name of a setting; {_SAVE_AGAIN}")
    return Directive(line.origin, name.decode().lower(), (value.decode(errors="surrogateescape"),))


def _truncated(line: _Line) -> UsageError:
    return UsageError(
        f"{line.origin}: this output of CONFIG GET is truncated, because a value or the end of its "
        f"line is missing; {_SAVE_AGAIN}"
    )
