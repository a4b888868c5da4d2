"""Detects crashes from the log and the exit code of a process, one start at a time.

A crash is a failed assertion, a fatal signal, or a refusal to load the process' own data. Some log
lines prove a crash even if the started process keeps running, as when a forked child crashes or a
wrapper restarts its server. Other lines count only if the process then exited with an error.
"""

import re
import signal
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from harness.history.events import Crashed, CrashKind
from harness.inputs.known_secrets import conceal, conceal_words, redact_evidence

UNKNOWN_CAUSE: Final = "an unrecorded cause"
MAX_QUOTE_CHARS: Final = 200
MAX_LINE_CHARS: Final = 2000  # a crash report may dump whole values
# Maximum number of distinct crash causes reported for one start of a process.
MAX_CRASHES: Final = 5
# For a server with unknown log messages, only this many final lines can explain its exit.
LOG_TAIL_LINES: Final = 3
# Signals that indicate a crash, by their Linux numbers. SIGBUS is also listed under its number on
# this machine, because that number differs between platforms.
FATAL_SIGNALS: Final = {
    4: "SIGILL",
    6: "SIGABRT",
    7: "SIGBUS",
    8: "SIGFPE",
    11: "SIGSEGV",
    signal.SIGBUS: "SIGBUS",
}
# Signals that stop a process from outside, and therefore do not indicate a crash.
_STOP_SIGNALS: Final = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGKILL,
    signal.SIGTERM,
)
_SIGNALS_BY_SHELL_MESSAGE: Final = {
    "Illegal instruction": 4,
    "Aborted": 6,
    "Bus error": 7,
    "Floating point exception": 8,
    "Segmentation fault": 11,
}

# The log line prefix of Redis and Valkey (pid, role, time, level), or of the simulator (time,
# process).
_LOG_PREFIX: Final = re.compile(
    r"^(?:\d+:(?P<role>[A-Z]) [^#*]{10,40}? [-.*#] |\d+\.\d{9} \S+#\d+ )"
)
_ASSERTION: Final = re.compile(
    r"^==> (?P<redis>\S+:\d+ '.*' is not true)"
    r"|^Guru Meditation: .* #(?P<panic>\S+:\d+)$"
    r"|^(?:\S.*?: )?(?P<libc>\S+:\d+: .*: Assertion [`'‘].*['’] failed)\.$"
    r"|^(?P<bsd>Assertion failed: .*, file \S+, line \d+)\.$"
    r"|^F\d{4,8} [\d:.]+ +\w+ (?P<glog>\S+:\d+\] Check failed: .*)"
    r"|^(?P<postgres>TRAP: (?:failed Assert|FailedAssertion)\(.*Line: \d+)"
    r"|^[ |]*(?P<python>AssertionError)(?::|$)"
)
_PYTHON_FRAME: Final = re.compile(r'File "(.+)", line (\d+)')
_SIGNAL: Final = re.compile(r"^\S+ \S+ crashed by signal: (\d+)(?:, si_code: (-?\d+))?")
# Kvrocks logs this line at once, but may need many seconds for its stack trace before it exits.
_NAMED_SIGNAL: Final = re.compile(r" Kvrocks .* got signal: [\w -]+ \((\d+)\)$")
# A frame of a C++ method outside the standard library, as cpptrace prints it.
_CPP_FRAME_METHOD: Final = re.compile(r"#\d+ +0x\w+ in (?!std::|_)(\w+(?:::~?\w+)+)")
_STACK_FRAME_FUNCTION: Final = re.compile(r"\(([\w.]+)\+0x[0-9a-f]+\) ?\[")
_GO_FRAME_FUNCTION: Final = re.compile(r"(?!runtime\.)(?:\S*/)?(\w+\.\S+)\(.*\)$")
_MAX_TRACE_LINES: Final = 300  # Valkey logs the stack of every thread
# A line of punctuation, which frames a title such as "PANIC". The reason follows the frame.
_BANNER_RULE: Final = re.compile(r"([!*=#-])\1{4,}")
# A parent reports the signal that killed its child: Redis, PostgreSQL, or a shell.
_CHILD_SIGNAL: Final = re.compile(
    r"(?:^Background .*|process \(PID \d+\) was) terminated by signal (\d+)"
    rf"|^(?:\S+: line \d+: +\d+ )?({'|'.join(_SIGNALS_BY_SHELL_MESSAGE)})(?:$| +\(core dumped\)|  )"
)
# A program can log a panic message and survive, so these patterns count only before an exit.
_PANIC: Final = re.compile(
    r"^panic: |^fatal error: |^thread '.*'.* panicked at |\bPANIC\b|\bjava\.lang\.AssertionError\b"
    r"|^SUMMARY: \w+Sanitizer: "
    # Match whole words only: a setting's name may contain "assert" and "failure".
    r"|(?i:(?<![\w-])assert(?:ion)?(?![\w=-]).*(?<![\w-])fail(?:ed|ure)(?![\w=-]))"
)
_REDIS_LOAD_FAILURE: Final = re.compile(
    r"Fatal error: the truncated file is not the last file|Fatal error loading the DB"
    r"|(?:Bad file format|Unknown command '.*'|Error) reading the append only file"
    r"|FATAL AOF MANIFEST FILE ERROR|AOF loading aborted|The append log file .* doesn't exist"
    r"|Wrong RDB checksum|Short read or OOM loading DB|Internal error in RDB reading"
    r"|corrupted cluster config file|Unable to obtain the AOF file .* No such file or directory"
)
# The report of redis-check-rdb, which Redis runs between rejecting a snapshot and exiting.
_SNAPSHOT_REPORT: Final = re.compile(r"\[(?:offset \d+|(?:additional )?info)\] |--- RDB ERROR")
_GENERIC_LOAD_FAILURE: Final = re.compile(
    r"(?i)\bcorrupt|\b(?:bad|wrong|invalid) checksum|\b(?:checksum|crc) (?:mismatch|error)"
    r"|\b(?:can't|cannot|could not|failed to|unable to) (?:load|recover|replay|restore)\b"
    r".*\b(?:data|database|db|log|wal|journal|snapshot|checkpoint|state)\b"
)
_REPORT_END: Final = "BUG REPORT END"
_READY_MESSAGE: Final = "ready to accept connections"
# Startup failures caused by the machine or the user's settings; the data may be intact.
_ENVIRONMENT_FAILURE: Final = re.compile(
    r"(?i)address already in use|no space left|too many open files|permission denied"
    r"|cannot allocate memory|input/output error|can't handle RDB format version"
    r"|'aof-load-truncated' configuration option to yes"
)
# A server that aborts because the machine lacks memory, or its port is taken, has no bug.
_RESOURCE_SHORTAGE: Final = re.compile(
    r"(?i)out of memory|std::bad_alloc|address (?:already )?in use"
)
# How many log lines to search for a resource shortage, before a crash or at the end of the log.
_RESOURCE_SEARCH_LINES: Final = 5
_VARYING_NUMBER: Final = re.compile(
    r"(?P<keep>\b[\w-]+\.(?:c|cc|cpp|h|hpp|go|rs|py|java|zig):\d+|(?<=[Ll]ine)[: ]+\d+)"
    r"|0x[0-9a-fA-F]+|\b(?=[a-f]*\d)[0-9a-f]{8,}\b|\d+"
)
_TIMESTAMP: Final = re.compile(r"\[?\d{4}[-/]\d\d[-/]\d\d[T ][\d:.,]+(?:Z| ?[-+][\d:]+| UTC)?\]? *")
_DIRECTORY: Final = re.compile(r"(?<![\w/])(?:[\w.-]*/)(?:[^\s/'\"]+/)*(?=[\w.])")


class _LoggedCrash(NamedTuple):
    """A crash and its position in a log.

    Attributes:
        at: The index of the line that shows the crash; the log's length if no line does.
    """

    at: int
    kind: CrashKind
    cause: str


class _Exit(NamedTuple):
    """What the exit status of a process shows.

    Attributes:
        signal_name: The signal that ended the process, if that signal indicates a crash.
        is_spontaneous: The process exited unexpectedly, and no signal from outside stopped it.
        is_error: The exit was spontaneous, and its code is not 0 or is unknown.
    """

    signal_name: str | None
    is_spontaneous: bool
    is_error: bool

    @property
    def may_be_crash(self) -> bool:
        """Whether a crash may have ended the process. A wrapper may exit with 0 after a crash."""
        return self.is_spontaneous or self.signal_name is not None

    @property
    def may_be_panic(self) -> bool:
        """Whether the process ended as it does after a panic: by SIGABRT or with an error code."""
        return self.signal_name == "SIGABRT" or (self.is_error and self.signal_name is None)


def signal_of(code: int) -> int | None:
    """Return the signal that an exit code stands for; a shell reports signal n as 128 + n."""
    return -code if code < 0 else code - 128 if code > 128 else None


def fatal_signal(code: int | None) -> str | None:
    """Return the name of the signal behind an exit code, if that signal indicates a crash."""
    return None if code is None else FATAL_SIGNALS.get(signal_of(code) or 0)


def normalize_log_line(line: str) -> str:
    """Remove the parts of a log line that vary between occurrences of the same crash.

    These are times, directories, pids, addresses and other numbers. Source file positions are kept.
    """
    line = _DIRECTORY.sub("", _TIMESTAMP.sub("", redact_evidence(line)))
    line = _VARYING_NUMBER.sub(lambda found: found["keep"] or "N", line)
    return " ".join(line.split())[:MAX_QUOTE_CHARS]


def find_crashes(
    process: str,
    log: Sequence[str],
    *,
    code: int | None = None,
    exited: bool = False,
    restarted: bool = False,
    damage: Sequence[str] = (),
    patterns: Sequence[str] = (),
) -> list[Crashed]:
    """Return the crashes since a process was started. The fatal crash, if any, is last.

    Args:
        log: The lines that the process logged since that start.
        code: The exit code, if the process has exited and the code is known.
        exited: The process exited unexpectedly.
        restarted: This is not the first start, so the process loads data that it wrote itself.
        damage: The log messages with which the target reports corrupt data.
        patterns: Regular expressions for further log lines that prove a crash of this target.
            If the group `signal` matches a number, only a fatal signal counts.
    """
    prefixes = [_LOG_PREFIX.match(line) for line in log]
    lines = [
        line[prefix.end() if prefix else 0 :][:MAX_LINE_CHARS].rstrip()
        for line, prefix in zip(log, prefixes, strict=True)
    ]
    reports = (
        list(_logged_crashes(lines))
        or list(_child_signals(lines))
        or list(_matching_lines(log, lines, patterns))
    )
    status = _classify_exit(code, exited=exited)
    fatal = _logged_cause_of_exit(reports, lines, prefixes, status)
    if panic := _panic_behind_exit(fatal, lines, prefixes, status):
        reports = [each for each in reports if each is not fatal]  # the abort is the same crash
        fatal = panic
    if fatal is None:
        fatal = _unreported_cause_of_exit(lines, status, damage, restarted=restarted)
    return [
        Crashed(
            process=process,
            kind=report.kind,
            cause=report.cause,
            fatal=report is fatal,
            quote=quote_log_line(" ".join(lines[report.at : report.at + 1])),
        )
        for report in _one_per_cause(reports, fatal)[-MAX_CRASHES:]
        if not _is_resource_shortage(lines, report.at, report.cause)
    ]


def _classify_exit(code: int | None, *, exited: bool) -> _Exit:
    """Return what an exit status shows. The arguments are those of `find_crashes`."""
    is_spontaneous = exited and (code is None or signal_of(code) not in _STOP_SIGNALS)
    return _Exit(fatal_signal(code), is_spontaneous, is_error=is_spontaneous and code != 0)


def _logged_cause_of_exit(
    reports: Sequence[_LoggedCrash],
    lines: Sequence[str],
    prefixes: Sequence[re.Match[str] | None],
    status: _Exit,
) -> _LoggedCrash | None:
    """Return the server's last crash report if that crash ended the process, or None.

    The reports of forked children are skipped, because a child's crash does not end the server.
    """
    own = [each for each in reports if not _is_from_forked_child(prefixes[each.at])]
    if own and status.may_be_crash and _explains_exit(own[-1], lines, status.signal_name):
        return own[-1]
    return None


def _is_from_forked_child(prefix: re.Match[str] | None) -> bool:
    """Return whether a log line's prefix has the role C, which Redis gives to a forked child."""
    return prefix is not None and prefix["role"] == "C"


def _panic_behind_exit(
    fatal: _LoggedCrash | None,
    lines: Sequence[str],
    prefixes: Sequence[re.Match[str] | None],
    status: _Exit,
) -> _LoggedCrash | None:
    """Return the logged panic that ended a process, if it says more than the crash report `fatal`.

    A panic is a more specific cause than the SIGABRT that follows it. Any other report is already
    specific.
    """
    if not status.may_be_panic:
        return None
    if fatal is None:
        return _find_panic(lines, prefixes)
    return _find_panic(lines[: fatal.at], prefixes) if fatal.cause == "SIGABRT" else None


def _unreported_cause_of_exit(
    lines: Sequence[str], status: _Exit, damage: Sequence[str], *, restarted: bool
) -> _LoggedCrash | None:
    """Return the crash that ended a process without a crash report or a panic, or None.

    A fatal signal proves a crash by itself. A failure to load data counts only after a restart,
    because only then did the server write that data.
    """
    if status.signal_name is not None:
        return _LoggedCrash(len(lines), "signal", status.signal_name)
    if status.is_error and restarted:
        return _find_load_failure(lines, damage)
    return None


def _one_per_cause(
    reports: Sequence[_LoggedCrash], fatal: _LoggedCrash | None
) -> list[_LoggedCrash]:
    """Return the last report of each cause, with `fatal` at the end, so that a bug counts once."""
    by_cause = {each.cause: each for each in reports}
    if fatal is None:
        return list(by_cause.values())
    by_cause.pop(fatal.cause, None)
    return [*by_cause.values(), fatal]


def reports_resource_shortage(text: str) -> bool:
    """Return whether a message says that the machine lacks memory, or that a port is taken."""
    return bool(_RESOURCE_SHORTAGE.search(text))


def failed_start_reason(log: Sequence[str], code: int) -> str | None:
    """Return the reason that a process logged before it exited with an error.

    Returns None if a signal, the machine or a missing program may explain the exit.
    """
    lines = [log_message(line)[:MAX_LINE_CHARS] for line in log if line.strip()]
    if not 0 < code < 126 or any(  # a shell returns 126 or 127 if it cannot run the program
        _ENVIRONMENT_FAILURE.search(line) or _RESOURCE_SHORTAGE.search(line) for line in lines
    ):
        return None
    # Redis ends every failure to load a snapshot with the same message, and logs the reason before.
    tail = [line for line in lines if not _SNAPSHOT_REPORT.match(line)][-LOG_TAIL_LINES:]
    # The report repeats the reason, which matters if the log's tail begins within the report.
    report = [_SNAPSHOT_REPORT.sub("", line) for line in lines if _SNAPSHOT_REPORT.match(line)]
    reasons = [*filter(_REDIS_LOAD_FAILURE.search, [*tail, *report]), *lines[-1:]]
    return quote_log_line(reasons[0]) if reasons else f"exit code {code}"


def log_message(line: str) -> str:
    """Return a log line without the prefix that Redis, Valkey or the simulator gave it."""
    return _LOG_PREFIX.sub("", line)


def without_timestamp(line: str) -> str:
    found = _TIMESTAMP.match(line)
    return line[found.end() :] if found else line


def quote_log_line(line: str) -> str:
    """Return a log line as messages quote it: short, and with digests that a check can undo."""
    return " ".join(conceal_words(conceal(line)).split())[:MAX_QUOTE_CHARS]


def _explains_exit(report: _LoggedCrash, lines: Sequence[str], exit_signal: str | None) -> bool:
    """Return whether a logged crash is the crash that ended the process.

    If the server wrote the crash report itself, the logged signal may differ from the exit signal,
    because the crash handler can fault too.
    """
    at, kind, cause = report
    if any(_READY_MESSAGE in line.lower() for line in lines[at:]):  # a wrapper restarted the server
        return False
    is_own_report = _SIGNAL.match(lines[at]) or _NAMED_SIGNAL.search(lines[at])
    return kind != "signal" or bool(is_own_report) or cause == (exit_signal or cause)


def _matching_lines(
    log: Sequence[str], lines: Sequence[str], patterns: Sequence[str]
) -> Iterator[_LoggedCrash]:
    """Yield the lines that match a target's crash patterns. `lines` is `log` without prefixes."""
    for at, line in enumerate(log if patterns else ()):
        matches = (re.search(pattern, line[:MAX_LINE_CHARS]) for pattern in patterns)
        if (found := next(filter(None, matches), None)) is None:
            continue
        number = found.groupdict().get("signal") or ""
        if not number.isdecimal():
            yield _panic_at(lines, at)
        elif int(number) in FATAL_SIGNALS:
            yield _LoggedCrash(at, "signal", FATAL_SIGNALS[int(number)])


def _panic_at(lines: Sequence[str], at: int) -> _LoggedCrash:
    """Return the panic that a line reports. If the line is only a banner, the reason follows it."""
    following = [i for i in range(at + 1, min(at + 5, len(lines))) if lines[i]]
    if following[1:] and _BANNER_RULE.fullmatch(lines[following[0]]):
        reason = following[1]
        return _LoggedCrash(
            reason, "assertion", normalize_log_line(f"{lines[at]}: {lines[reason]}")
        )
    cause = normalize_log_line(lines[at])
    if not any("[signal SIGSEGV" in line for line in lines[at : at + 2]):
        return _LoggedCrash(at, "assertion", cause)
    # Go prints the same message for every nil pointer.
    frames = map(_GO_FRAME_FUNCTION.match, lines[at + 2 : at + _MAX_TRACE_LINES])
    frame = next(filter(None, frames), None)
    return _LoggedCrash(at, "signal", f"SIGSEGV in {frame[1]}" if frame else f"SIGSEGV: {cause}")


def _logged_crashes(lines: Sequence[str]) -> Iterator[_LoggedCrash]:
    """Yield the assertions and signals that processes have logged about themselves."""
    in_report = False  # an abort, or a second signal, within one report is the same crash
    for at, line in enumerate(lines):
        if _REPORT_END in line or _READY_MESSAGE in line.lower():
            in_report = False
        elif found := _ASSERTION.match(line):
            in_report = True
            yield _LoggedCrash(at, "assertion", _assertion_cause(found, lines[:at]))
        elif (found := _SIGNAL.match(line)) and int(found[1]) in FATAL_SIGNALS and not in_report:
            in_report = True
            function = _faulting_function(found, lines[at : at + _MAX_TRACE_LINES])
            yield _LoggedCrash(at, "signal", FATAL_SIGNALS[int(found[1])] + function)
        elif (found := _NAMED_SIGNAL.search(line)) and int(found[1]) in FATAL_SIGNALS:
            if not in_report:
                frames = map(_CPP_FRAME_METHOD.match, lines[at : at + _MAX_TRACE_LINES])
                method = next((f" in {frame[1]}" for frame in frames if frame), "")
                yield _LoggedCrash(at, "signal", FATAL_SIGNALS[int(found[1])] + method)
            in_report = True


def _assertion_cause(found: re.Match[str], before: Sequence[str]) -> str:
    """Return text that identifies a failed assertion. `before` holds the preceding log lines."""
    if found["python"]:
        frame = next(filter(None, map(_PYTHON_FRAME.search, reversed(before))), None)
        place = f" at {frame[1].rpartition('/')[2]}:{frame[2]}" if frame else ""
        return f"AssertionError{place}"
    # Use only the source position, because a panic message may contain key names.
    if found["panic"]:
        return f"panic at {found['panic'].rpartition('/')[2]}"
    text = redact_evidence(found[found.lastgroup or 0])
    # Numbers in the source text of a condition are constant; glog also prints the values.
    return normalize_log_line(text) if found["glog"] else _DIRECTORY.sub("", text)[:MAX_QUOTE_CHARS]


def _faulting_function(found: re.Match[str], report: Sequence[str]) -> str:
    """Return ` in <function>` for the function in which the CPU raised a signal, or "".

    A signal sent by a process (si_code <= 0) interrupts an arbitrary function, so none is named.
    A static function has no name in the trace, and a function of the C library does not identify a
    bug, so their nearest named caller is used.
    """
    if found[2] is not None and int(found[2]) <= 0:
        return ""
    report = list(takewhile(lambda line: _REPORT_END not in line, report))
    # After a call through a bad pointer, Redis puts a placeholder above the caller's frame.
    if bad_calls := [at for at, line in enumerate(report) if "(invalidFunctionWasCalled+" in line]:
        frames = takewhile(bool, report[bad_calls[-1] + 1 :])
    elif "EIP:" in report[:-1]:
        top, *trace = report[report.index("EIP:") + 1 :]
        # The frames above the faulting instruction belong to the signal handler.
        frames = takewhile(bool, trace[trace.index(top) :] if top in trace else [top])
    else:
        return ""
    functions = (_STACK_FRAME_FUNCTION.search(each) for each in frames if "/libc." not in each)
    function = next(filter(None, functions), None)
    return f" in {function[1]}" if function else ""


def _child_signals(lines: Sequence[str]) -> Iterator[_LoggedCrash]:
    """Yield the fatal signals that a parent process or a shell logged about a child."""
    for at, line in enumerate(lines):
        if found := _CHILD_SIGNAL.search(line):
            number = int(found[1]) if found[1] else _SIGNALS_BY_SHELL_MESSAGE[found[2]]
            if number in FATAL_SIGNALS:
                yield _LoggedCrash(at, "signal", FATAL_SIGNALS[number])


def _find_panic(
    lines: Sequence[str], prefixes: Sequence[re.Match[str] | None]
) -> _LoggedCrash | None:
    """Return the panic at the end of a log, or None.

    A stack trace may follow the panic. A ready message or more than a few timestamped lines show
    that the server kept running.

    Args:
        prefixes: The match of `_LOG_PREFIX` for each line.
    """
    stamped = 0
    for at in reversed(range(len(lines))):
        if _PANIC.search(lines[at]):
            return _panic_at(lines, at)
        stamped += bool(prefixes[at] or _TIMESTAMP.match(lines[at]))
        if (
            stamped > LOG_TAIL_LINES
            or _READY_MESSAGE in lines[at].lower()
            or _REPORT_END in lines[at]
        ):
            break
    return None


def _find_load_failure(lines: Sequence[str], damage: Sequence[str]) -> _LoggedCrash | None:
    """Return the logged failure to load data that stopped a server before it was ready, or None."""
    if any(_READY_MESSAGE in line.lower() or _ENVIRONMENT_FAILURE.search(line) for line in lines):
        return None
    nonblank = [at for at, line in enumerate(lines) if line]
    failures = [at for at in nonblank if _REDIS_LOAD_FAILURE.search(lines[at])]
    failures += [
        at
        for at in nonblank[-LOG_TAIL_LINES:]
        if _GENERIC_LOAD_FAILURE.search(lines[at]) or any(text in lines[at] for text in damage)
    ]
    if not failures:
        return None
    return _LoggedCrash(
        failures[0],
        "data",
        normalize_log_line(re.split(r"[:.]\s+make a backup", lines[failures[0]])[0]),
    )


def _is_resource_shortage(lines: Sequence[str], at: int, cause: str) -> bool:
    """Return whether a lack of memory or a port in use explains the crash logged at line `at`."""
    # A resource shortage explains only a deliberate abort, never a CPU fault such as SIGSEGV.
    deliberate = not cause.startswith(("SIGSEGV", "SIGBUS", "SIGILL", "SIGFPE"))
    around = list(lines[max(0, at - _RESOURCE_SEARCH_LINES) : at + 1])
    # Unless the line is a failed assertion, the process may have continued to log, so search the
    # end of the log too.
    if not any(map(_ASSERTION.match, lines[at : at + 1])):
        around += lines[max(at, len(lines) - _RESOURCE_SEARCH_LINES) :]
    return deliberate and any(map(_RESOURCE_SHORTAGE.search, around))
