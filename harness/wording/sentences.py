"""Sentences about faults and their effects, and the phrases that all messages share."""

import contextlib
import math
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from harness.history.fault_table import facts_of
from harness.history.faults import DIED_AFTER_MS, HEALED_IMMEDIATELY, FaultFacts
from harness.inputs.known_secrets import conceal
from harness.registry import load_built_in
from harness.wording.details import format_details


class FaultSentence(NamedTuple):
    """A sentence that describes a fault, without the full stop.

    Attributes:
        what: The main clause.
        detail: A further clause, which may be omitted where space is short.
    """

    what: str
    detail: str = ""

    def __str__(self) -> str:
        return f"{self.what}, {self.detail}" if self.detail else self.what


def describe_fault_action(
    fault: str, details: Mapping[str, Any], facts: FaultFacts | None = None
) -> FaultSentence:
    """Describe the injection of a fault, such as `n2 was promoted, 8.7 kB behind`.

    The definition of a built-in fault supplies the sentence, also for its subclasses. For any other
    fault, the details are listed, because reading a run must not import a user's code.
    """
    facts = facts or facts_of(fault, None, details)
    fault_class = load_built_in("harness.faults", facts.built_in)
    if fault_class is not None and not facts.has_own_sentence:
        # The details may not fit the definition if the run is old, or if a user's fault has the
        # name of a built-in fault.
        with contextlib.suppress(AttributeError, LookupError, TypeError, ValueError):
            sentence: FaultSentence = fault_class.describe(details)
            return sentence
    elif isinstance(command := details.get("command"), str):  # from --fault-command
        output = details.get("said")
        if details.get("requested"):
            return FaultSentence("a failover was requested", f"with the command “{command}”")
        victim = f" for {details['node']}" if "node" in details else ""
        return FaultSentence(
            f"the command “{command}” ran{victim}", f"and printed {output}" if output else ""
        )
    return FaultSentence(f"the fault {fault} began", format_details(details))


def describe_fault_effect(details: Mapping[str, Any]) -> str:
    """Describe the measured effect of a fault, such as `it blocked 283 kB of traffic`."""
    known, others = [], {}
    for name, value in details.items():
        if name in _EFFECT_FORMATTERS:
            try:
                known.append(_EFFECT_FORMATTERS[name](value))
            except TypeError, ValueError:  # a user's fault may store any type under the name
                others[name] = value
        elif name not in _ALREADY_DESCRIBED:
            others[name] = value
    return ", ".join(each for each in (*known, format_details(others)) if each)


# --- values

MAX_VALUE_CHARS: Final = 60
MAX_LISTED_VALUES: Final = 6
MAX_VALUE_DEPTH: Final = 4
# A string needs no quotes if it cannot be mistaken for another type, or for several values.
_PLAIN_WORD: Final = r"(?!(?i:nil|null|none|nothing|true|false|inf|nan)\Z)[A-Za-z][\w:./-]*"


def format_value(value: Any, max_chars: int = MAX_VALUE_CHARS, depth: int = MAX_VALUE_DEPTH) -> str:
    """Format a value of a history so that its type shows: `4`, `"4"`, `nil`, `[1, 2]`, `{a: 1}`.

    Args:
        max_chars: A longer string or number is abbreviated in the middle, as a long collection is.
        depth: The number of levels of nested collections to show.
    """
    if value is None or isinstance(value, bool):
        return "nil" if value is None else str(value).lower()
    if isinstance(value, list | tuple | dict | set | frozenset):
        return _format_collection(value, max_chars, depth - 1) if depth else "…"
    text = str(value)
    if isinstance(value, str) and not re.fullmatch(_PLAIN_WORD, text):
        text = msgspec.json.encode(text.encode(errors="backslashreplace").decode()).decode()
    return shorten(text, max_chars)


def shorten(text: str, max_chars: int) -> str:
    """Abbreviate a long text in the middle, because similar values often differ at their ends."""
    if len(text) > max_chars:
        text = conceal(text)  # the end of a secret is not recognized later
    half = max(1, (max_chars - 1) // 2)
    return text if len(text) <= max_chars else f"{text[:half]}…{text[-half:]}"


def _format_collection(value: Any, max_chars: int, depth: int) -> str:
    is_map = isinstance(value, dict) or _is_frozen_map(value)
    items = list(dict(value).items() if is_map else value)
    if isinstance(value, set | frozenset):
        items.sort(key=lambda item: format_value(item, max_chars, depth))
    shown = items if len(items) <= MAX_LISTED_VALUES else [*items[:2], *items[-2:]]
    texts = [
        ": ".join(format_value(part, max_chars, depth) for part in (item if is_map else [item]))
        for item in shown
    ]
    if omitted := len(items) - len(shown):
        texts.insert(2, f"… {omitted:,} more …")
    return f"{{{', '.join(texts)}}}" if is_map else f"[{', '.join(texts)}]"


def _is_frozen_map(value: Any) -> bool:
    """Return whether a value has the form in which checkers store a map: sorted, named pairs."""
    if not isinstance(value, tuple) or not all(
        isinstance(item, tuple) and len(item) == 2 and isinstance(item[0], str) for item in value
    ):
        return False
    return bool(value) and [name for name, _ in value] == sorted(dict(value))


# --- parts of sentences


def join_with_and(names: Sequence[str], most: int | None = None) -> str:
    """Join names as `n1, n2 and n3`. More than `most` names are abbreviated with `N others`."""
    if most is not None and len(names) > most:
        names = [*names[: most - 1], f"{len(names) - most + 1} others"]
    return " and ".join([", ".join(names[:-1]), names[-1]] if names[1:] else names)


def format_ms(ms: float, rounding: Callable[[float], int] = round) -> str:
    """Format a duration in milliseconds or seconds, such as `0.42 ms` or `1.8 s`.

    Pass `math.floor` for a lower bound and `math.ceil` for an upper bound, so that it stays one.
    """
    step = next(
        (s for least, s in ((1000, 100), (10, 1), (1, 0.1), (0.1, 0.01)) if ms >= least), 1e-3
    )
    ms = rounding(round(ms / step, 6)) * step
    return f"{ms / 1000:.1f} s" if ms >= 1000 else f"{ms:g} ms"


def rounded_share(share: float) -> float:
    """Round a share of time down to 0.1%, so that a short outage never appears as 100%."""
    return math.floor(round(1000 * share, 3)) / 1000


def format_share(share: float) -> str:
    return f"{100 * rounded_share(share):g}%"


def format_whole_percent(share: float) -> str:
    """Format a share such as `47%`. Only 0 and 1 become `0%` and `100%`."""
    percent = 100 * share
    return (
        "under 1%" if 0 < percent < 1 else "over 99%" if 99 < percent < 100 else f"{percent:.0f}%"
    )


def format_count(count: int, noun: str, plural: str = "") -> str:
    """Format a count with its noun, such as `1 key` or `2,500 keys`.

    Args:
        plural: The plural form, if it is not the noun followed by an s.
    """
    return f"{count:,} {noun if count == 1 else plural or f'{noun}s'}"


def format_byte_size(count: float) -> str:
    """Format a number of bytes, such as `8.7 kB`."""
    if count < 1000:
        return format_count(round(count), "byte")
    for unit in ("kB", "MB"):
        count /= 1000
        if count < 1000:
            return f"{count:.{0 if count >= 100 else 1}f} {unit}"
    count /= 1000
    return f"{count:.1f} GB"


def format_duration_ms(ms: float) -> str:
    """Format a duration, such as `465 ms`, `7.9 s` or `33 min`."""
    if ms < 1000:
        return f"{ms:.0f} ms"
    return f"{ms / 1000:.1f} s" if ms < 120_000 else f"{ms / 60_000:.0f} min"


def names_with_verb(names: Sequence[str]) -> str:
    """Return the start of a sentence: `n1 was` or `n1 and n2 were`."""
    return f"{join_with_and(names)} {'were' if names[1:] else 'was'}"


def replicas_match(names: Sequence[str]) -> str:
    """Return `replicas n1 and n3 match`, the start of a sentence."""
    return (
        f"replicas {join_with_and(names)} match"
        if names[1:]
        else f"replica {join_with_and(names)} matches"
    )


# --- measured effects of faults; a field name has the same meaning for every fault


def _describe_exit(code: int | None) -> str:
    if code is None:
        return ""
    return (
        f"the process died of signal {-code}"
        if code < 0
        else f"the process exited with code {code}"
    )


def describe_direct_link(link: str) -> str:
    """Describe a connection around the fault proxy, which is recorded as `CLIENT>SERVER:PORT`."""
    client, _, address = link.partition(">")
    server, _, port = address.rpartition(":")
    return f"{client} connected directly to port {port} of {server}"


def describe_udp_socket(name: str) -> str:
    """Describe the traffic of a UDP socket, which is recorded as `SERVER:PORT`."""
    server, _, port = name.partition(":")
    return f"{server} exchanged UDP datagrams on port {port}"


def describe_unix_socket(name: str) -> str:
    """Describe the use of a Unix socket, which is recorded as `SERVER:PATH`."""
    server, _, path = name.partition(":")
    return f"{server} was reachable through the Unix socket {path}"


def _describe_clock_offset(ms: float) -> str:
    return f"its clock was {format_duration_ms(abs(ms))} {'ahead' if ms > 0 else 'behind'}"


# The fields of `FaultEnded.effect` that the description of a fault's effect omits, because the
# sentence about the injection already covers them.
_ALREADY_DESCRIBED: Final = (
    "node",
    "nodes",
    "process",
    "by_link",
)
_EFFECT_FORMATTERS: Final[Mapping[str, Callable[[Any], str]]] = {
    HEALED_IMMEDIATELY: lambda _: "it was healed immediately after waiting for an election",
    DIED_AFTER_MS: lambda ms: f"it ended after {format_duration_ms(ms)}, because the server exited",
    "new_primary_ms": lambda ms: f"the failover was confirmed after {format_duration_ms(ms)}",
    "confirmed_by": lambda source: "only by the probe command" if source == "probe" else "",
    "no_failover": str,
    "no_action": str,
    "bytes_held": lambda count: (
        f"it blocked {f'{format_byte_size(count)} of' if count else 'no'} traffic"
    ),
    "delayed_bytes": lambda count: (
        f"it delayed {f'{format_byte_size(count)} of' if count else 'no'} traffic"
    ),
    "lost_segments": lambda count: f"it dropped {format_count(count, 'TCP segment')}",
    "ahead_ms": _describe_clock_offset,
    "monotonic_clock": lambda clock: (
        f"only the wall clock was affected, because the server's monotonic clock is {clock}"
    ),
    "only_paused": lambda _: "the wall clock was corrected before the server resumed",
    "bypassed": lambda reasons: f"unsynced writes were kept ({'; '.join(reasons)})",
    "direct_links": lambda links: "but " + ", ".join(map(describe_direct_link, links)),
    "udp_sockets": lambda names: "but " + ", ".join(map(describe_udp_socket, names)),
    "unix_sockets": lambda names: "but " + ", ".join(map(describe_unix_socket, names)),
    "untracked_files": lambda paths: f"it did not affect {join_with_and(paths)}",
    "struck": lambda it: "" if it else "no node reached the failpoint",
    "exit_code": _describe_exit,
    "outlived": lambda why: f"but {why}",
    "replied": lambda nodes: f"{join_with_and(nodes)} replied during the pause",
    "away_ms": lambda ms: f"the node was down for {format_duration_ms(ms)}",
    "syncs": lambda count: f"it delayed {format_count(count, 'disk sync')}",
    "lost_bytes": lambda count: (
        f"it discarded {f'{format_byte_size(count)} of' if count else 'no'} unsynced data"
    ),
    "lost_names": lambda count: (
        f"it undid {format_count(count, 'unsynced directory change')}" if count else ""
    ),
    "failed_calls": lambda count: f"{format_count(count, 'system call')} failed",
    "gave_up": lambda did: "the process exited" if did else "",
    "observed_ms": lambda ms: f"it was observed for {format_duration_ms(ms)}",
    "ended_after_ms": lambda _: "",
    "lingers_ms": lambda _: "",
    "too_few_keys": lambda count: (
        f"a save of {format_count(count, 'key')} could not be made to last as planned"
    ),
    "ended_early": lambda _: "the save ended before half of the planned time; see the server's log",
    "only_scheduled": lambda _: (
        "the server was already saving, and only scheduled the rewrite; choose another `victim`"
    ),
    "full_syncs": lambda count: f"{format_count(count, 'full synchronization')} began",
    "readmitted_ms": lambda ms: f"the process rejoined the quorum after {format_duration_ms(ms)}",
    "noticed": lambda was: f"the corruption was {'detected' if was else 'not detected'}",
    "connections": lambda count: f"it reset {format_count(count, 'connection')}",
    "new": lambda node: (
        f"{node} became the primary" if node else "no other node became the primary"
    ),
    "repointed": lambda nodes: (
        f"{join_with_and(nodes)} switched to the new primary" if nodes else ""
    ),
    "took_ms": lambda ms: f"it took {format_duration_ms(ms)}",
    "was": lambda value: f"the value until then was {value}",
    "moves": lambda count: format_count(count, "slot migration"),
    "taken_back": lambda count: f"{count} of them rolled back" if count else "",
    "slots": lambda _: "",
    "goes_on": lambda _: "the last migration was still in progress",
    "joined": lambda shard: f"the node rejoined {shard}",
    "version": lambda version: f"the version is now {version}",
    "probe": lambda said: f"the probe {said}" if said else "the probe succeeded",
}
