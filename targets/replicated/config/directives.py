"""Decides which directives a server may receive. Anything doubtful is refused."""

import re
from dataclasses import replace

from harness.inputs.secret_rule import is_acl_password, is_secret_name
from targets.replicated.config.syntax import Directive

ADDRESS = "the run has its own addresses"
PEER = "the run has its own nodes"
PATH = "the run has its own files"
LOGIN = "the run has its own login"
COMMAND_NAME = "the command is available under its usual name"
# The reason for replacing a directive, by a pattern for its canonical name.
_REPLACED = {
    "bind|bind-source-addr|port|unixsocket.*|socket-mark-id|rdma-.*|protected-mode|cluster-port"
    "|(replica|cluster)-announce-.*|cluster-preferred-endpoint-type": ADDRESS,
    "replicaof": PEER,
    "dir|dbfilename|appendfilename|appenddirname|cluster-config-file|pidfile|logfile"
    "|syslog-.*": PATH,
    "aclfile": "its users are copied, without their passwords",
    "requirepass|masterauth|masteruser": LOGIN,
    "hash-seed": "it is a secret",
    "tls-.*": "the run's servers do not use TLS",
    "daemonize|supervised|.*[-_]cpulist": "the harness manages the processes",
    "enable-debug-command": "faults and checks use DEBUG",
}
# Every server since Redis 5 has these settings.
BASIC_SETTINGS = (
    "appendonly", "appendfsync", "save", "no-appendfsync-on-rewrite", "aof-load-truncated",
    "aof-use-rdb-preamble", "auto-aof-rewrite-percentage", "auto-aof-rewrite-min-size",
    "stop-writes-on-bgsave-error", "min-replicas-to-write", "min-replicas-max-lag",
    "replica-read-only", "replica-serve-stale-data", "replica-priority", "repl-timeout",
    "repl-ping-replica-period", "repl-backlog-size", "repl-diskless-sync",
    "repl-diskless-sync-delay", "client-output-buffer-limit", "maxmemory", "maxmemory-policy",
    "requirepass", "masterauth", "cluster-node-timeout", "cluster-require-full-coverage",
    "cluster-replica-validity-factor", "cluster-replica-no-failover",
)  # fmt: skip
# The settings whose text is neither a place nor a secret. Others take a number, yes or no.
_TEXT_SETTINGS = re.compile(
    "acl-pubsub-default|appendfsync|availability-zone|client-output-buffer-limit"
    "|cluster-config-save-behavior|cluster-slot-stats-enabled|enable-module-command"
    "|enable-protected-configs|ignore-warnings|latency-tracking-info-percentiles|locale-collate"
    "|log-format|log-timestamp-format|loglevel|maxmemory-policy|notify-keyspace-events"
    "|oom-score-adj|oom-score-adj-values|proc-title-template|propagation-error-behavior"
    "|rdb-version-check|repl-diskless-load|sanitize-dump-payload|save|shutdown-on-sig(int|term)"
)
# Settings that only some builds have, and that affect only speed, memory use or diagnostics.
_OPTIONAL = re.compile(
    "activedefrag|active-defrag-.*|jemalloc-bg-thread|disable-thp|oom-score-adj.*|lazyfree-.*"
    "|(hash|list|set|zset|stream|hll)-(max|node|sparse|compress)-.*|prefetch-batch-max-size"
    "|max-new-(tls-)?connections-per-cycle|locale-collate|latency-.*|(slow|command)log-.*"
    "|log-(timestamp-)?format|hide-user-data-from-log|crash-(log|memcheck)-enabled|ignore-warnings"
    "|set-proc-title|proc-title-template|availability-zone|extended-redis-compatibility"
    "|enable-(module-command|protected-configs)|(search|bf|cf|ts)-.*"
)
_VALKEY_NAME = re.compile(
    ".*primary.*|dual-channel-replication-enabled|extended-redis-compatibility|commandlog-.*"
    "|availability-zone|log-(timestamp-)?format|rdb-version-check"
)
_PLAIN_VALUE = re.compile(r"yes|no|-?\d+([kmg]?b?|%)|", re.IGNORECASE | re.ASCII)
# With such a name, even a number may be a port, or the name of a login.
_PLACE_NAME = re.compile(r"^require|(^|[-_.])(port|host|ip|addr|bind)$|(dir|file|name|path)$")
_ACL_RULE = re.compile(
    r"\(?\s*([-+~%&].*|db=.*|on|off|(all|no|reset)(keys|channels|commands|dbs)|reset(pass)?"
    r"|clearselectors|(skip-)?sanitize-payload|)\)?",
    re.IGNORECASE,
)

_PLACEHOLDER = re.compile(r"\$\{|\{\{|^(\$+\w+|<.*>|%.*%|__\w+__)$")


def is_placeholder(value: str) -> bool:
    """Return whether a start-up script may substitute a value."""
    return _PLACEHOLDER.search(value) is not None


def canonical_name(name: str) -> str:
    """Return the name that Redis 7 prefers for a setting that has older or Valkey names."""
    name = name.lower().replace("slave", "replica").replace("primary", "master")
    return name.replace("ziplist", "listpack").replace("lua-time-limit", "busy-reply-threshold")


def replacement_reason(name: str) -> str | None:
    """Return why the harness replaces a directive, or None if it does not."""
    name = canonical_name(name)
    return next((why for names, why in _REPLACED.items() if re.fullmatch(names, name)), None)


def shown_name(directive: Directive) -> str:
    """Return a directive's name for a diagnostic. An unknown name may be a part of a password."""
    name = canonical_name(directive.name)
    is_known = (
        name in (*BASIC_SETTINGS, "cluster-enabled", "cluster-allow-replica-migration", "user")
        or _TEXT_SETTINGS.fullmatch(name)
        or any(name in names.split("|") for names in _REPLACED)
    )
    if is_known or not directive.is_name_private:
        return directive.name
    return f"the setting from {directive.source}"


def is_optional(name: str) -> bool:
    """Return whether a run may omit a setting without changing what can be lost."""
    return _OPTIONAL.fullmatch(name) is not None


def is_for_valkey(directive: Directive) -> bool:
    """Return whether a directive exists only in Valkey, or names one of Valkey's usual paths."""
    is_path = replacement_reason(directive.name) == PATH
    has_path = is_path and any("valkey" in each for each in directive.arguments)
    return has_path or _VALKEY_NAME.fullmatch(directive.name) is not None


def require_well_formed(directive: Directive) -> None:
    """Raise `UsageError` for a line that is no directive, such as a password on its own line."""
    has_arguments = directive.arguments or directive.name in ("save", "bind")
    if not (has_arguments and re.fullmatch(r"[a-z][a-z0-9_.-]*", directive.name)):
        raise directive.error(
            "expected a directive and its arguments; if the file is a template, render it first"
        )


def require_substituted(directive: Directive) -> None:
    """Raise `UsageError` for a setting that the run needs, if its value is still a variable."""
    has_variable = any(each.startswith(("$", "{{")) for each in directive.arguments)
    if has_variable and not replacement_reason(directive.name) and not is_optional(directive.name):
        raise directive.error(
            f"the value of {shown_name(directive)} is a variable; set it, or substitute it in a "
            "copy of the file"
        )


def require_harmless(directive: Directive) -> None:
    """Raise `UsageError` for a directive that may name a place or a secret."""
    name, arguments, shown = directive.name, directive.arguments, shown_name(directive)
    if name == "loadmodule":
        raise directive.error(
            "a module can write any file and contact any host; remove this line, or load the "
            "module deliberately with --option loadmodule=PATH"
        )
    if any(argument.startswith("#") for argument in arguments[1:]):
        raise directive.error(f"servers accept no comment after {shown}; move it to its own line")
    is_plain = len(arguments) == 1 and _PLAIN_VALUE.fullmatch(arguments[0])
    is_sensitive = is_secret_name(name) or _PLACE_NAME.search(name)
    if not _TEXT_SETTINGS.fullmatch(name) and (not is_plain or is_sensitive):
        option = name if shown == name else "NAME"
        raise directive.error(
            f"{shown} is unknown or has an unexpected value, which may be a path, an address or a "
            f"password; correct or remove this line, or set it with --option {option}=VALUE"
        )


def without_passwords(user: Directive) -> Directive:
    """Return a `user` directive for a user who cannot log in. Raises `UsageError`."""
    rules = [
        rule
        for rule in user.arguments[1:]
        if not is_acl_password(rule) and rule.lower() != "nopass"
    ]
    if not all(map(_ACL_RULE.fullmatch, rules)):
        raise user.error("the user has an unknown ACL rule; correct or remove it")
    return replace(user, arguments=(user.arguments[0], *rules))
