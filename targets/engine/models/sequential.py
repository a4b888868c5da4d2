"""A sequential model of Redis and Valkey for arbitrary commands on one group of keys.

The command engine (this project's Python implementation of Redis) executes each operation as one
server version would. A second implementation of some 200 commands would add its own bugs, and the
engine is already compared with real servers. The drawback is that a server built on the engine
shares its bugs with the checker (`SAME_ENGINE`).

To avoid false positives, the model allows for nondeterminism:

- The reply to SPOP identifies the removed members. Without a reply, the model keeps every possible
  state (`AnyOf`).
- An expiry time is an interval, as a command takes effect between its call and its return.
- `replies.py` normalizes set order, error messages and similar details.
- Commands that depend on more than the data and the time are not generated (`can_check`).
"""

import random
import re
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Sequence
from itertools import chain, combinations
from typing import Any, Final, NamedTuple

from harness.models.base import INCONSISTENT, unknown_operation
from harness.redis.known_bugs import SORT_AFTER_UNDERFLOW, WOKEN_BY_DELETED_ENTRY, KnownBug
from harness.redis.resp import BadSyntax, Error, to_resp2
from harness.redis.version import Version
from targets.engine.commands import commands_of
from targets.engine.execution import Call
from targets.engine.frozen_state import FrozenEntries, FrozenEntry, freeze_state, size_of, thaw
from targets.engine.history_encoding import argument_bytes, command_bytes, shorten_reply_string
from targets.engine.introspection.descriptions import (
    command_docs_reply,
    command_info_reply,
    command_names,
)
from targets.engine.models.base import (
    UNUSED_RNG,
    WATCH,
    AnyOf,
    EngineModel,
    alternatives,
    any_of,
    recorded_reply,
)
from targets.engine.models.blocking_commands import is_woken_by_deleted_entry
from targets.engine.models.correct_server import CorrectServer
from targets.engine.models.excluded_commands import (
    RANDOM_MEMBER_COMMANDS,
    avoided_bugs,
    depends_on_release,
    has_several_outcomes,
    is_excluded_command,
)
from targets.engine.models.protocol import NEVER_MS
from targets.engine.models.replies import (
    GEO_SEARCH_COMMANDS,
    RANKS,
    TTL_REPLY_UNITS_MS,
    is_empty_reply,
    is_error,
    renormalize_reply,
    reply_agrees,
    reply_kind,
    reply_of,
    uppercase_args,
    without_minus_zero,
)
from targets.engine.models.sample_values import MEMBERS, edge_case_values, example_values
from targets.engine.parsing import integer
from targets.engine.protocol import Context
from targets.engine.state import ImitatedBugs, State
from targets.engine.table import find
from targets.engine.value_summary import ValueSummary, describe_states, summarize_value
from targets.engine.version import OLDEST, REFERENCE, model_coverage_warnings

TIME_MS: Final = 1_700_000_000_000  # the clock for operations that have no recorded times
SAME_ENGINE: Final = (
    "the server and the checker's model share one command engine, so this run cannot detect bugs "
    "in that engine; separate tests compare the engine with Redis and Valkey"
)
# Commands that set a TTL, with the index of the TTL argument and its unit in milliseconds.
# `_TTL_OPTIONS` has the options that set a TTL, with their units.
_TTL_COMMANDS: Final = {
    "EXPIRE": (2, 1000),
    "PEXPIRE": (2, 1),
    "SETEX": (2, 1000),
    "PSETEX": (2, 1),
    "HEXPIRE": (2, 1000),
    "HPEXPIRE": (2, 1),
}
_TTL_OPTIONS: Final = {"EX": 1000, "PX": 1}


class DryRunResult(NamedTuple):
    """The predicted outcome of a command.

    Attributes:
        error: The command's error message, without quoted arguments.
        effect: Whether the command writes, or replies differently than for absent keys.
    """

    error: str | None
    effect: bool


class CommandModel(EngineModel):
    """A sequential model of Redis and Valkey commands, executed by the command engine.

    The operations and their values are:

    - `read`, `write` and `script`: [arguments, reply], with the reply normalized by `reply_of`. A
      script may use keys that it does not name. A command that depends on time has [arguments,
      reply, called, returned], in Unix milliseconds; `returned` is None if the outcome is unknown.
    - `watched`: a transaction on a watched key. Its arguments are ["WATCH", key, first command,
      command between MULTI and EXEC], and its reply is [reply to the first command, replies of EXEC
      or None].
    - `expire`: [key, earliest expiry time], for an expiry time that another operation has set.

    An argument is text, [text] with one character per byte, or [text, size] for `size` bytes of
    numbered repetitions of the text.

    A key certainly exists until its earliest expiry time, and is certainly absent after its latest.
    `slack_ms` is the tolerated clock error. Histories may contain only commands that `can_check`
    accepts.
    """

    by_arguments: Container[str] = ()  # scripts that use only the keys in their arguments

    def __init__(self, version: Version = REFERENCE, slack_ms: int = 0) -> None:
        super().__init__(version)
        self.bytes_kept = 0  # the approximate total size of the values stored in states
        self.bugs = ImitatedBugs()
        self._slack_ms = slack_ms
        self._commands = commands_of(version)
        self._shortest = version.since((7, 2), (7, 2))
        # before 7.0, a server keeps -0 as a score
        self._before_7 = not version.since((7, 0), (0, 0))

    @property
    def slack_ms(self) -> int:
        return self._slack_ms

    @slack_ms.setter
    def slack_ms(self, slack_ms: int) -> None:
        self._slack_ms = slack_ms
        self.step.cache_clear()  # cached states have expiry intervals for the old clock tolerance

    def assume_fixed(self, *bugs: KnownBug) -> list[KnownBug]:
        """Imitate all known bugs except `bugs`; return the list of those met from now on."""
        self.bugs = ImitatedBugs(frozenset(bugs))
        self.step.cache_clear()
        return self.bugs.met

    @property
    def avoided_bugs(self) -> list[KnownBug]:
        """The known bugs whose triggers `can_check` rejects."""
        return avoided_bugs(self.version)

    @property
    def is_too_old(self) -> bool:
        """Whether the server is older than the oldest version that this model supports."""
        return self.version.number < OLDEST

    @property
    def unjudged(self) -> list[str]:
        """Descriptions of the server behaviour that this model cannot check."""
        return [SAME_ENGINE] if self.is_engine else model_coverage_warnings(self.version)

    def command_docs(self) -> tuple[Any, Any]:
        """Return the replies to COMMAND DOCS and COMMAND for this version's commands.

        They are used for servers that have no COMMAND DOCS.
        """
        names = command_names(self._commands)
        replies = (
            command_docs_reply(self._commands, names),
            command_info_reply(self._commands, names),
        )
        return _decode_reply(to_resp2(replies[0])), _decode_reply(to_resp2(replies[1]))

    def correct_server(self, clock_ms: Callable[[], int]) -> CorrectServer:
        """Return an empty server of this version, without its known bugs."""
        return CorrectServer(self.version, clock_ms)

    # --- selecting commands to generate

    def can_check(self, args: Sequence[Any], keys: Container[str]) -> bool:
        """Return whether the model can predict a command's reply.

        The engine must support the command and its options. The command must name at least one of
        `keys` and no other key, and its reply must depend only on their data and on the time.
        """
        if not self.may_support(args, keys):
            return False
        command = command_bytes(args)
        entry = find(self._commands, command)
        return (
            entry is not None
            and entry.has_valid_arity(command)
            and not any(
                isinstance(self._run_command(state, command, TIME_MS), BadSyntax)
                for state in self._sample_states(entry.keys_of(command))
            )
        )

    def supports_name(self, args: Sequence[str]) -> bool:
        """Return whether the model supports any form of this command and subcommand."""
        spec = find(self._commands, command_bytes(args))
        return spec is not None and not is_excluded_command(spec.name, self.version)

    def may_support(self, args: Sequence[Any], keys: Container[str]) -> bool:
        """Like `can_check`, but also accept a wrong arity and options unknown to the engine."""
        command = command_bytes(args)
        spec = find(self._commands, command)
        if spec is None or not self.supports_name(args[:2]):
            return False
        has_valid_arity = spec.has_valid_arity(command)
        if has_several_outcomes(spec.name, args):
            return False
        if depends_on_release(spec.name, args, has_valid_arity, self.version):
            return False
        if not has_valid_arity:
            return True  # the command is refused, whatever keys it names
        named = spec.keys_of(command)
        return bool(named) and all(key.decode("latin-1") in keys for key in named)

    @property
    def fields_expire(self) -> bool:
        """Whether hash fields can have a TTL in this server version."""
        return b"HPEXPIRE" in self._commands

    def needs_time(self, args: Sequence[Any]) -> bool:
        """Return whether a command reads or sets an expiry time."""
        name = args[0].upper()
        return (
            name in TTL_REPLY_UNITS_MS
            or name in _TTL_COMMANDS
            or not _EXPIRY_OPTIONS.isdisjoint(uppercase_args(args[2:]))
        )

    def time_to_live_ms(self, args: Sequence[Any]) -> int | None:
        """Return the TTL that a command may set on its keys, in milliseconds.

        Returns None if it sets no TTL, or sets one only on hash fields.
        """
        args = _unwrap_watch(args)
        name = args[0].upper()
        if name.startswith("H"):
            return None
        arg, unit = None, 1
        if name in _TTL_COMMANDS:
            at, unit = _TTL_COMMANDS[name]
            arg = args[at] if len(args) > at else None
        else:
            for i, each in enumerate(args[:-1]):
                if i >= 2 and isinstance(each, str) and each.upper() in _TTL_OPTIONS:
                    arg, unit = args[i + 1], _TTL_OPTIONS[each.upper()]
        try:
            return None if arg is None else max(0, integer(argument_bytes(arg))) * unit
        except Error:
            return None

    def keys_of(self, args: Sequence[Any]) -> list[str]:
        """Return the keys that a command names."""
        command = command_bytes(_unwrap_watch(args))
        spec = find(self._commands, command)
        return [key.decode("latin-1") for key in _keys_of(spec, command)]

    def keys_read(self, state: Any, args: Sequence[Any], time_ms: int) -> set[bytes]:
        """Return those of a command's keys that it actually reads in a state."""
        named = {key.encode("latin-1") for key in self.keys_of(args)}
        return named.intersection(self._execute_on_copy(state, args, (time_ms,)).reads)

    def is_possible_reply_kind(self, args: Sequence[Any], observed: Any) -> bool:
        """Return whether a command can produce this reply type or error code.

        The command is tried on absent keys and on example values of every data type.
        """
        if args[0] == WATCH:
            args, observed = args[2], observed[0]
        command = command_bytes(args)
        entry = find(self._commands, command)
        if entry is None or not entry.has_valid_arity(command):
            return is_error(observed)
        kinds = (  # a generator, so that the search ends at the first match
            reply_kind(self._normalize_reply(args, self._run_command(state, command, TIME_MS)))
            for state in self._sample_states(entry.keys_of(command), command, more=True)
        )
        return reply_kind(observed) in kinds

    # --- state inspection for command generators

    def contents(self, state: Any, key: str, time_ms: int = TIME_MS) -> ValueSummary | None:
        """Return a summary of a key's value in a state; None if the key is absent."""
        name = key.encode()
        for item in state:
            if item.key == name:
                summary = summarize_value(item.value)
                if item.deadline is None:
                    return summary
                return None if item.deadline[1] <= time_ms else summary._replace(expires=True)
        return None

    def dry_run(self, state: Any, args: Sequence[Any], time_ms: int = TIME_MS) -> DryRunResult:
        """Predict a command's error and whether it has an effect, without changing the state."""
        call = self._execute_on_copy(state, args, (time_ms,))
        reply = call.reply
        if isinstance(reply, Error):
            return DryRunResult(_QUOTED.sub("'…'", str(reply)), effect=False)
        return DryRunResult(
            None, bool(call.writes) or self.had_effect(args, self._normalize_reply(args, reply))
        )

    def name_of(self, args: Sequence[Any]) -> str:
        """Return the name of a command, with that of its subcommand."""
        name = args[0].upper()
        entry = self._commands.get(name.encode())
        return f"{name} {args[1]}" if entry and entry.container and len(args) > 1 else name

    def had_effect(self, args: Sequence[Any], observed: Any) -> bool:
        """Return whether a reply differs from the reply for absent keys. LTRIM's never does."""
        if type(observed) is int:
            return observed > 0 or (observed < -2) or (observed == 0 and args[0].upper() in RANKS)
        return (
            args[0].upper() != "LTRIM" and not is_error(observed) and not is_empty_reply(observed)
        )

    def followed(self, state: Any, f: str, value: Any) -> Any:
        """Return the best estimate of the state after a completed operation.

        A mismatching reply is ignored, because a concurrent operation may have taken effect first.
        """
        after = self.step(state, f, value, True)
        if after is INCONSISTENT:
            after = self.step(state, f, value, False)
        return state if isinstance(after, AnyOf) else after

    def _execute_on_copy(self, state: Any, args: Sequence[Any], times: Sequence[int]) -> Call:
        """Execute a command on a copy of a state, at the first of `times`, and return its
        outcome."""
        command = command_bytes(args)
        entry = find(self._commands, command)
        keys = _keys_of(entry, command)
        thawed = self._empty_state()
        items = [item for item in state if item.key in keys]
        thaw(thawed, items, changing=_may_write(entry), words=_possible_group_names(command))
        # Workloads choose commands by these replies, so no random state may outlive a run.
        context = Context(times[0] if times else TIME_MS, random.Random(0))
        call = Call(thawed, self._commands, context)
        call.reply = call.run(command)
        return call

    # --- steps

    def init(self) -> Hashable:
        return ()

    def told(self, state: Any) -> str:
        return describe_states(alternatives(state))

    def reads(self, f: str, value: Any) -> bool:
        return f == "read" and not _may_write(find(self._commands, command_bytes(value[0])))

    def touched(self, f: str, value: Any) -> Sequence[bytes] | None:
        def named(args: Sequence[Any]) -> Sequence[bytes]:
            command = command_bytes(args)
            return _keys_of(find(self._commands, command), command)

        if f == "expire":
            return [value[0].encode()]
        if f == "watched":
            _, key, first, inside = value[0]
            return [key.encode(), *named(first), *named(inside)]
        if f == "script":
            known = len(value[0]) > 1 and value[0][1] in self.by_arguments
            return command_bytes(value[0])[3:] if known else None
        return named(value[0])

    def _step(self, state: Any, f: str, value: Any, known: bool) -> Any:
        """Choose the rule for an operation, and return the state after it or INCONSISTENT."""
        if f == "expire":
            return _expire_key(state, *value)
        if f == "watched":
            return self._step_watched_transaction(state, value, known)
        if f not in ("read", "write", "script"):
            raise unknown_operation("redis", f, "read, write, script, watched and expire")
        if value[0][0].upper() in RANDOM_MEMBER_COMMANDS and len(value[0]) in (2, 3):
            return self._step_random_members(state, value, known)
        return self._step_command(state, value, known, is_script=f == "script")

    def _step_command(self, state: Any, value: Any, known: bool, *, is_script: bool) -> Any:
        """Execute a deterministic command or a script, and compare the reply if it is `known`.

        A reply that only a known bug explains is accepted, and leaves the state unchanged.
        """
        args, observed, *times = value
        called, returned = times if times else (None, None)
        time_ms = TIME_MS if called is None else called
        command = command_bytes(args)
        entry = find(self._commands, command)
        keys = _keys_of(entry, command)
        group_names: Container[bytes] | None
        if is_script:  # it may change any key and any consumer group
            items, may_write, group_names = state, True, None
        else:  # thawing is costly, so it is limited to what the command names
            items = [item for item in state if item.key in keys]
            may_write, group_names = _may_write(entry), _possible_group_names(command)
        thawed = self._empty_state()
        thaw(thawed, items, changing=may_write, words=group_names)
        call = Call(thawed, self._commands, Context(time_ms, UNUSED_RNG))
        reply = self._normalize_reply(args, call.run(command))
        if self._before_7:
            reply, observed = without_minus_zero(reply), without_minus_zero(observed)
        duration_ms = NEVER_MS if returned is None else returned - time_ms
        if known:
            tolerance_ms = _expiry_uncertainty_ms(items) + duration_ms
            if not self._reply_matches(state, args, command, reply, observed, tolerance_ms):
                is_excused = self._is_known_bug(call, items, args, command, reply, observed)
                return state if is_excused else INCONSISTENT
        if not may_write or not call.writes:
            return state
        if called is None:  # without recorded times, the command runs exactly at TIME_MS
            duration_ms = 0
        self.bytes_kept += sum(map(size_of, map(thawed.values.get, call.writes)))
        return freeze_state(thawed, state, call.writes, duration_ms, self._slack_ms)

    def _reply_matches(
        self,
        state: Any,
        args: Sequence[Any],
        command: tuple[bytes, ...],
        reply: Any,
        observed: Any,
        tolerance_ms: int,
    ) -> bool:
        """Return whether a correct server may return `observed` where the engine returns `reply`.

        A TTL may differ by `tolerance_ms`, because the time of execution is known only roughly.
        """
        name = args[0].upper()
        if reply_agrees(name, reply, observed, tolerance_ms):
            return True
        # An earlier release, which normalized replies differently, may have written the history.
        if reply_agrees(name, reply, renormalize_reply(args, observed), tolerance_ms):
            return True
        # A server may return places at the same distance in any order.
        return name in GEO_SEARCH_COMMANDS and self._differs_only_in_geo_ties(
            state, command, reply, observed
        )

    def _is_known_bug(
        self,
        call: Call,
        items: Sequence[FrozenEntry],
        args: Sequence[Any],
        command: tuple[bytes, ...],
        reply: Any,
        observed: Any,
    ) -> bool:
        """Return whether a known server bug explains why `observed` differs from `reply`.

        The engine cannot imitate these two bugs, because they depend on what other clients did: a
        SORT that fails wrongly, and a blocked stream read that a deleted entry wakes.
        """
        if not is_error(reply) and self._is_sort_errno_bug(items, command, observed):
            return True
        return (
            reply is None
            and not self.is_engine
            and is_woken_by_deleted_entry(self.version, args, observed, call.state.values)
            and call.has_bug(WOKEN_BY_DELETED_ENTRY)
        )

    def _is_sort_errno_bug(
        self, items: Sequence[FrozenEntry], command: tuple[bytes, ...], observed: Any
    ) -> bool:
        """Return whether an error reply may come from a known bug of SORT.

        A numeric SORT tests errno without clearing it first. So it rejects valid numbers after a
        command of any client, on any key, has overflowed a number.
        """
        return (
            observed == (("error", "ERR"),)
            and not self.is_engine
            and command[0].upper() in (b"SORT", b"SORT_RO")
            and b"ALPHA" not in map(bytes.upper, command[2:])
            and any(item.key == command[1] for item in items)
            and self.bugs.applies(SORT_AFTER_UNDERFLOW, self.version)
        )

    def _step_watched_transaction(self, state: Any, value: Any, known: bool) -> Any:
        """Return the state after a transaction on a watched key.

        The whole operation is one atomic step: if EXEC succeeded, its command found the key as the
        first command had left it.
        """
        (_, key, first, inside), observed, *times = value
        after = self.step(state, "write", (first, observed[0] if known else None, *times), known)
        if after is INCONSISTENT or (known and observed[1] is None):
            return after
        call = self._execute_on_copy(state, first, times)
        # A key that is absent before and after has not changed. Newer servers never store the value
        # of a SET whose expiry time has passed, so EXEC may succeed.
        touched = key.encode() in call.writes and (
            key.encode() in call.state.values or self.contents(state, key, call.time_ms) is not None
        )
        if known and touched:
            return INCONSISTENT  # the write to the watched key must abort EXEC
        reply = observed[1][0] if known else None
        done = self.step(after, "write", (inside, reply, *times), known)
        return done if known else any_of((after, after if touched else done))

    def _step_random_members(self, state: Any, value: Any, known: bool) -> Any:
        """Return the state after SPOP or SRANDMEMBER.

        The reply identifies the chosen members. Without a reply, every possible choice is
        considered.
        """
        (name, key, *counts), observed, *times = value
        expected = self.expected_reply(state, value[0], times)
        if expected in (None, ()) or is_error(expected):  # nothing was chosen
            return state if not known or observed == expected else INCONSISTENT
        stored = next(item.value for item in state if item.key == key.encode()).value
        members = {shorten_reply_string(arg.decode("latin-1")): arg for arg in sorted(stored)}
        size = len(expected) if isinstance(expected, tuple) else 1
        pops = name.upper() == "SPOP"
        if not known and not pops:
            return state
        taken: Iterable[Sequence[str]] = combinations(members, size)
        if known:
            chosen = observed if isinstance(observed, tuple) else (observed,)
            may_repeat = bool(counts) and counts[0].startswith("-")  # members may repeat
            fits = type(observed) is type(expected) and len(chosen) == size
            if not fits or not set(chosen) <= members.keys():
                return INCONSISTENT
            if not may_repeat and len(set(chosen)) < size:
                return INCONSISTENT
            taken = (chosen,)
        if not pops:
            return state
        removals = [[(members[text].decode("latin-1"),) for text in each] for each in taken]
        return any_of(
            self.step(state, "write", (("SREM", key, *args), None, *times), False)
            for args in removals
        )

    def _differs_only_in_geo_ties(
        self, state: Any, command: tuple[bytes, ...], reply: Any, observed: Any
    ) -> bool:
        """Return whether a geo search's reply differs from the expected one only in distance
        ties."""
        at = next((i for i, arg in enumerate(command) if arg.upper() == b"COUNT"), len(command))
        unlimited_query = (*command[:at], *command[at + 2 :], b"WITHDIST")
        found = self._run_command(self._thaw_state(state), unlimited_query, TIME_MS)
        if not isinstance(found, list) or not isinstance(observed, tuple):
            return False
        metres = {_member_as_in_reply(place): distance for place, distance, *_ in found}
        names = [[_geo_result_name(each) for each in listed] for listed in (reply, observed)]
        if not names[1] or not set(names[1]) <= metres.keys() or len(set(names[1])) < len(names[1]):
            return False
        distances = [[metres[name] for name in listed] for listed in names]
        in_order = any(arg.upper() in (b"ASC", b"DESC") for arg in command)
        return (
            distances[0] == distances[1]
            if in_order
            else sorted(distances[0]) == sorted(distances[1])
        )

    def expected_reply(self, state: Any, args: Sequence[Any], times: Sequence[Any]) -> Any:
        """Return the reply to a command in a state."""
        command = command_bytes(args)
        time_ms = times[0] if times else TIME_MS
        return self._normalize_reply(
            args, self._run_command(self._thaw_state(state), command, time_ms)
        )

    def reply_of(self, args: Sequence[Any], reply: Any) -> Any:
        return reply_of(args, reply)

    def reply_to(self, f: str, args: Sequence[Any], reply: Any) -> Any:
        """Return the reply to an operation in the form that histories have."""
        if f != "watched":
            return reply_of(args, reply)
        first, done = reply
        return reply_of(args[2], first), done and (reply_of(args[3], done[0]),)

    bytes_of = staticmethod(argument_bytes)

    def _normalize_reply(self, args: Sequence[Any], reply: Any) -> Any:
        return recorded_reply(args, reply, shortest=self._shortest)

    def _run_command(self, state: State, command: tuple[bytes, ...], time_ms: int) -> Any:
        # The random number generator is never used, because commands that depend on chance are
        # excluded.
        return Call(state, self._commands, Context(time_ms, UNUSED_RNG)).run(command)

    def _empty_state(self) -> State:
        return State(sharded=True, version=self.version, bugs=self.bugs)

    def _sample_states(
        self, keys: Sequence[bytes], words: Sequence[bytes] = (), *, more: bool = False
    ) -> Iterator[State]:
        """Yield states with example values, for checking a command's syntax and reply types.

        Some commands validate their syntax only if the key exists. The sample collections contain
        the command's arguments so that lookups succeed.
        """
        yield self._empty_state()
        members = tuple(dict.fromkeys((*MEMBERS, *words)))
        values = example_values(members)
        if more:
            values = chain(values, edge_case_values(members))
        for value in values:
            state = self._empty_state()
            for key in keys:
                state.put(key, value)
            yield state

    def _thaw_state(self, items: FrozenEntries) -> State:
        state = self._empty_state()
        thaw(state, items, changing=True)
        return state


_QUOTED: Final = re.compile("'[^']*'")


_EXPIRY_OPTIONS: Final = frozenset({"EX", "PX", "EXAT", "PXAT"})


def _decode_reply(reply: Any) -> Any:
    """Return a reply with its bytes as text."""
    if isinstance(reply, list):
        return [_decode_reply(each) for each in reply]
    return reply.decode("latin-1") if isinstance(reply, bytes) else reply


def _member_as_in_reply(place: bytes) -> str:
    return shorten_reply_string(place.decode("latin-1"))


def _geo_result_name(found: Any) -> Any:
    """Return the member name of a geo search result, which may also have a distance and more."""
    return found[0] if isinstance(found, tuple) and found else found


def _expire_key(state: Any, key: str, earliest: int) -> Any:
    """Remove an expired key. Return INCONSISTENT unless its earliest expiry time is `earliest`."""
    name = key.encode()
    for i, item in enumerate(state):
        if item.key == name and item.deadline is not None and item.deadline[0] == earliest:
            return (*state[:i], *state[i + 1 :])
    return INCONSISTENT


def _expiry_uncertainty_ms(items: Sequence[FrozenEntry]) -> int:
    """Return the largest gap between a key's earliest and latest possible expiry time."""
    ends = [item.deadline for item in items if item.deadline is not None]
    return max((latest - earliest for earliest, latest in ends), default=0) if ends else 0


def _possible_group_names(command: tuple[bytes, ...]) -> Container[bytes] | None:
    """Return the arguments that may name a modified consumer group.

    None means that all groups may change, as with some options of Redis 8.2.
    """
    return None if _ARGS_AFFECTING_ALL_GROUPS.intersection(map(bytes.upper, command)) else command


_ARGS_AFFECTING_ALL_GROUPS: Final = frozenset({b"DELREF", b"ACKED", b"XDELEX", b"XACKDEL"})


def _unwrap_watch(args: Sequence[Any]) -> Sequence[Any]:
    """Return the first command of a watched transaction, or any other command unchanged."""
    return args[2] if args[0] == WATCH else args


def _may_write(entry: Any) -> bool:
    """Return whether a command may change keys. PFCOUNT may, since it caches its count."""
    return entry is not None and (entry.write or entry.name == "PFCOUNT")


def _keys_of(entry: Any, command: tuple[bytes, ...]) -> Sequence[bytes]:
    """Return the keys that a command names; none if it is refused for its number of arguments."""
    return entry.keys_of(command) if entry is not None and entry.has_valid_arity(command) else ()
