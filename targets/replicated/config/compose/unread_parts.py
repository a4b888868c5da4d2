"""Names the parts of a service that can affect its server, although the harness does not use them.

Each list here says what is irrelevant. Anything else is reported, so a new key of Compose or an
unusual statement cannot be ignored by mistake.
"""

import contextlib
import os
import posixpath
import re
import shlex
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from harness.errors import UsageError
from harness.history.schema.config_findings import ConfigFinding, Effect, Kind
from targets.replicated.config.compose.project import (
    ADVICE,
    Project,
    Text,
    items,
    mapping,
    read_text,
    text_of,
)
from targets.replicated.config.compose.scripts import Statement

# A text with one of these words is known to affect persistence or replication.
_SAFETY_WORDS: Final = re.compile(
    r"(?i)append-?(only|fsync)|\b(bg)?save\b(?! [a-z])|\b(replica|slave)of\b|min-(replicas|slaves)"
    r"|(replica|slave)-priority|\brepl-|sentinel[ _](monitor|down|fail|set|quorum)|\.(rdb|aof)\b"
    r"|\bflush(all|db)\b|\brm\b[^;&|\n]*/data(/\*?)?(?![\w/.-])|eatmydata|nosync"
)
_USED_KEYS: Final = frozenset(
    {"image", "command", "entrypoint", "environment", "env_file", "volumes", "tmpfs", "configs"}
    | {"secrets", "working_dir", "profiles", "scale"}
)
_IRRELEVANT_KEYS: Final = re.compile(
    "x-.*|annotations|attach|cap_(add|drop)|cgroup.*|container_name|cpu.*|depends_on|develop"
    "|dns.*|domainname|expose|external_links|extra_hosts|group_add|hostname|init|ipc|isolation"
    "|label(s|_file)|links|logging|mac_address|mem_(reservation|swappiness)|network(s|_mode)"
    "|oom_score_adj|pid|pids_limit|platform|ports|privileged|pull_policy|read_only|restart"
    "|security_opt|shm_size|stdin_open|sysctls|tty|ulimits|user|userns_mode|uts"
)
_HARMLESS_PROGRAMS: Final = re.compile(
    r"echo|printf|mkdir|chown|chmod|touch|sleep|sysctl|ulimit|umask|true|false|:|test|\[+|exit"
    r"|ls|date|id|wait|tail|grep|cat|getent|nslookup|ping|nc|hostname|for|break|continue"
)
_HARMLESS_STATEMENT: Final = re.compile(r"set( [-+][a-z]+| pipefail| errexit)*|cd /data/?")
# A finding names only these programs. Another word may be a part of a misquoted password.
_COMMON_PROGRAMS: Final = re.compile(
    r"cp|mv|rm|ln|cd|sed|awk|tee|set|eval|export|source|envsubst|apk|apt-get|curl|wget|\w+\.sh"
    rf"|(redis|valkey)-cli|{_HARMLESS_PROGRAMS.pattern}"
)
_CLIENT: Final = re.compile(r"\b(redis|valkey)-cli\b")
_CHANGING_COMMAND: Final = re.compile(
    r"(?i)\b(config\W+set|(replica|slave)of|flush(all|db)|acl\W+setuser|sentinel\W+(set|monitor))\b"
)
_QUERY: Final = re.compile(
    r"""(?i)[\s'"](ping|info|role|config +get|get-master-addr-by-name)(?![^\s'"`);&|])"""
)
# A call of the client, up to the end of its statement.
_CALL: Final = re.compile(rf"{_CLIENT.pattern}(?:[<>]&|[^;&|\n])*")
# A call whose first word after the options is a command, and neither a variable nor a redirection.
_LITERAL_CALL: Final = re.compile(
    rf"{_CLIENT.pattern}(?: +(?:-[adhinprstu]|--user|--pass|--(?:ca)?cert|--key) +[^ (`]++"
    r"""| +(?!--eval)-[\w-]++)*+ +['"]?[A-Za-z]+(?![^\s'"`)])"""
)
_SERVER_STATEMENT: Final = re.compile(r"(?<![\w-])(redis|valkey)-server +(/\S+ +)?--[^;&|\n]*")
_SETTING_VARIABLE: Final = re.compile(
    r"(REDIS|VALKEY)_\w*(ARGS|FLAGS|PASS|AOF|APPEND|SAVE|RDB|MEMORY|REPLICATION|PERSIST|CONF)\w*"
)


def settings_advice(service: str = "") -> str:
    """Return how to get a server's settings if its image, Dockerfile or script hides them."""
    prefix = f"docker compose exec -T {shlex.quote(service)} " if service else ""
    return (
        f"save the running server's settings with `{prefix}redis-cli CONFIG GET '*' > "
        "settings.txt`, and pass `--config settings.txt`"
    )


def unread(origin: str, what: str, contents: str, advice: str = "") -> ConfigFinding:
    """Return the finding about a part of a service. Its `contents` decide the effect."""
    matters = _SAFETY_WORDS.search(contents) is not None
    consequence = "affects persistence or replication" if matters else "may affect the server"
    advice = advice or settings_advice()
    return ConfigFinding(
        kind=Kind.UNREAD_PART,
        origin=origin,
        text=f"the harness does not apply {what}, which {consequence}; {advice}",
        effect=Effect.UNDECIDED if matters else Effect.REPAIR,
    )


def remark(origin: str, text: str) -> ConfigFinding:
    return ConfigFinding(kind=Kind.ASSUMPTION, origin=origin, text=text)


def unread_statement(statement: Statement, origin: str, inputs: str) -> Iterator[ConfigFinding]:
    """Yield a finding for a statement that does not start the server, unless it is harmless.

    `inputs` is the text of the mounted files that the statement names.
    """
    words = statement.words[2:] if statement.words[:1] == ["timeout"] else statement.words
    program = posixpath.basename(words[0]) if words else ""
    outputs = [each for each in statement.outputs if not re.match("/(dev|proc|sys)/", each)]
    is_query = _CLIENT.match(program) and _QUERY.search(statement.text)
    is_harmless = _HARMLESS_PROGRAMS.fullmatch(program) or is_query
    is_harmless = is_harmless or _HARMLESS_STATEMENT.fullmatch(" ".join(statement.words))
    if is_harmless and not outputs and not _CHANGING_COMMAND.search(statement.text):
        return
    name = re.match(r"\w+=", " ".join(statement.words)) or _COMMON_PROGRAMS.fullmatch(program)
    what = f"the script's statement `{name[0]} …`" if name else "a statement of the script"
    if outputs and re.fullmatch(r"[\w./-]+", outputs[0]):
        what += f" that writes {outputs[0]}"
    yield unread(origin, what, f"{statement.text}\n{inputs if outputs else ''}")


def unread_keys(service: Mapping[Text, Any]) -> Iterator[ConfigFinding]:
    for key, value in service.items():
        if key in _USED_KEYS or _IRRELEVANT_KEYS.fullmatch(key) or value is None:
            continue
        if key in ("mem_limit", "memswap_limit") or (key == "deploy" and _has_memory_limit(value)):
            yield remark(key.origin, f"the run has no memory limit, unlike `{key}`")
        elif key == "stop_grace_period":
            yield remark(key.origin, f"a graceful stop in the run does not end after `{key}`")
        elif key == "stop_signal":
            if not re.fullmatch("(SIG)?(TERM|INT)|15|2", text_of(value)):
                yield unread(key.origin, f"`{key}`", "", "a stop in the run sends SIGTERM")
        elif key == "healthcheck":
            if _CHANGING_COMMAND.search(contents := flatten(value)):
                yield unread(key.origin, "the command of `healthcheck`", contents)
        elif key == "build":
            contents = re.sub(r"(?im)^\s*CMD\b.*", "", dockerfile(value))  # `command` replaces it
            yield unread(key.origin, "the Dockerfile of `build`", contents)
        elif key != "deploy":
            yield unread(key.origin, f"`{key}`", flatten(value))


def _has_memory_limit(deploy: Any) -> bool:
    return "memory" in mapping(mapping(mapping(deploy).get("resources")).get("limits"))


def dockerfile(build: Any) -> str:
    """Return the text of a built image's Dockerfile, without comments; empty if it is missing."""
    build = mapping(build)
    name = text_of(build.get("dockerfile")) or "Dockerfile"
    with contextlib.suppress(UsageError):
        return re.sub(r"(?m)^\s*#.*", "", read_text(os.path.join(build.get("context", ""), name)))
    return text_of(build.get("dockerfile_inline"))


def flatten(value: Any, depth: int = 3) -> str:
    """Return the scalars of a value as one text."""
    if isinstance(value, str) or not depth:
        return value if isinstance(value, str) else ""
    parts = mapping(value).values() if isinstance(value, dict) else items(value)
    return " ".join(flatten(part, depth - 1) for part in list(parts)[:100])


def unread_variables(environment: Mapping[str, Text], used: str) -> Iterator[ConfigFinding]:
    """Yield findings about the variables that look like settings. `used` has those that apply."""
    for name, value in environment.items():
        if name == "LD_PRELOAD":
            yield unread(value.origin, name, value)
        elif _SETTING_VARIABLE.fullmatch(name) and name not in used and value not in used:
            text = f"this container does not read {name}, so it has no effect; use `command`"
            yield remark(value.origin, text)


def unread_files(project: Project, name: str) -> Iterator[ConfigFinding]:
    """Yield findings about the other files that can change a service."""
    for key in project.top:
        if key == "include":
            yield remark(key.origin, f"the harness does not read the files of `include`; {ADVICE}")
    named = project.variables.get("COMPOSE_FILE", "").split(os.pathsep)
    if others := [each for each in named if each not in ("", os.path.basename(project.path))]:
        contents = ""
        for each in others:
            with contextlib.suppress(UsageError):
                contents += read_text(os.path.join(project.folder, each))
        yield unread(project.path, "the files that COMPOSE_FILE names", contents, ADVICE)
    for path, keys in project.neighbours(name):
        if not _USED_KEYS.isdisjoint(keys):
            text = f"this file also defines {name}, and was not merged; if you deploy it, {ADVICE}"
            yield remark(path, text)


def unread_commands(
    sender: Text, contents: str, unrelated_hosts: Collection[str], advice: str
) -> Iterator[ConfigFinding]:
    """Yield a finding if the commands and scripts of a service send a changing command.

    Each call of the client is examined alone, so a loop that waits for PING does not count. If a
    call takes its command from a pipe, a file or a variable, any part of `contents` may supply it.
    """
    contents = re.sub(r"(?m)^[ \t]*#.*|\\\n|\\[rn]|\t", " ", contents)
    contents = re.sub(r"""(?i)\becho +['"]?ping['"]? *\| *(\w+-cli)""", r"\1 ping", contents)
    sent, has_input = [], False
    for call in (each[0] for each in _CALL.finditer(contents)):
        host = re.search(r""" -h +['"]?([\w.-]+)""", call)
        if host and host[1] in unrelated_hosts:
            continue
        if command := _CHANGING_COMMAND.search(call):
            sent.append(call)
            has_input |= "$" in call[command.end() :]
        else:
            has_input |= not (_LITERAL_CALL.match(call) or _QUERY.search(call))
    if has_input:
        sent.append(_SERVER_STATEMENT.sub("", contents))
    if _CHANGING_COMMAND.search(text := "\n".join(sent)):
        yield unread(sender.origin, f"the commands that the service {sender} sends", text, advice)
