"""Searches for an order of a scenario's actions in which a single server returns their replies.

This is the linearizability search of Wing and Gong, with timestamps instead of only an order of
calls. Each action gets a linearization point between its call and its reply, no earlier than the
point of the previous action. Timestamps let the check go beyond linearizability, and detect a write
that is visible before it is durable without a failure that loses it. For example, when fsync takes
at least 40 ms:

    connection A: SET k 1     sent at 0 ms, reply at 45 ms
    connection B: GET k -> 1  sent at 1 ms, reply at 2 ms

The GET must follow the SET, whose point cannot be before 40 ms. But the point of the GET cannot be
after 2 ms, so there is no order.

This is sound for a server that makes writes durable in execution order, and delays a reply until
everything that it reflects is durable: the point of each write is then its commit.

A scenario is short and mostly sequential, so a depth-first search with memoization is enough.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from harness.models.base import INCONSISTENT
from harness.plugins.fuzzers.commands.checker import error_in
from harness.plugins.fuzzers.dialogues.actions import FLUSHES, UNKNOWN, Action
from harness.redis import known_bugs
from harness.redis.command_table import BLOCKING_POPS, STREAM_METADATA_WRITES, timeout_position
from harness.redis.known_bugs import KnownBug

MAX_STATES: Final = 20_000
FOREVER: Final = 1 << 60
# A blocking command that times out is assumed to have waited at least this fraction of its timeout,
# which allows for clock error.
MIN_TIMEOUT_FRACTION: Final = 0.7
# The time within which a responsive server notices that a client has disconnected.
DISCONNECT_NOTICE_US: Final = 25_000
UNMODIFIED, MAYBE_MODIFIED, MODIFIED = range(3)  # whether a watched key was changed
_UNWATCHED_WRITES: Final = {
    "XGROUP": known_bugs.XGROUP_MISSES_WATCHERS,
    "XSETID": known_bugs.XSETID_MISSES_WATCHERS,
}


class ScenarioConditions(NamedTuple):
    """The conditions under which a scenario ran.

    Attributes:
        began_ms: The servers' clock at the scenario's start.
        durable: Maps the time at which a write was sent to the earliest time that it is durable.
        is_calm: No fault can have aborted a transaction or kept a blocked client from its element.
        several: There are several shards, so a FLUSHALL may have gone to a different shard.
        spare_ms: By how much the model's expiry intervals exceed the actual clock error.
        lag_us: The maximum delay until every node learns of a write or a slot migration; None if
            not known.
    """

    began_ms: int
    durable: Callable[[int], int]
    is_calm: bool
    several: bool
    spare_ms: int
    lag_us: int | None = None


class WatchState(NamedTuple):
    """The keys that a connection watches, and whether any of them was modified."""

    keys: frozenset[bytes] = frozenset()
    state: int = UNMODIFIED


class SearchState(NamedTuple):
    """A state of the search.

    Attributes:
        done: The number of linearized actions of each connection.
        data: The state of the model.
        guards: The WATCH state of each connection.
        tainted: The keys whose state is unknown after a write that the model cannot explain.
    """

    done: tuple[int, ...]
    data: Any
    guards: tuple[WatchState, ...]
    tainted: frozenset[bytes] = frozenset()


class SearchTooLarge(Exception):
    """The search exceeded `MAX_STATES`."""


class LinearizationSearch:
    """The search for a linearization of one scenario.

    Attributes:
        expected: By step, the replies that the model returned instead of the recorded reply.
        unexplained: The steps whose replies were ignored, because the model may be wrong for this
            server.
        unexplained_writes: (step, command) for the accepted writes among those steps.
        wrote: Whether a write was acknowledged.
        tolerated: The known bugs that the search allowed for. They need not have occurred.
        denied: A known bug that the search must not allow for.
    """

    def __init__(
        self,
        model: Any,
        lines: Sequence[Sequence[Action]],
        others: Sequence[Action],
        circumstances: ScenarioConditions,
        tainting: Iterable[tuple[int, Any]] = (),
    ) -> None:
        """Prepare a search.

        Args:
            model: The model of the server.
            lines: The actions of each connection.
            others: The flushes of other scenarios, each of which may have hit this shard.
            circumstances: The conditions of the run.
            tainting: The `unexplained_writes` of an earlier search. If there are any, such writes
                taint their keys, and replies about tainted keys are not checked.
        """
        self.unexplained_writes = dict.fromkeys(tainting)
        self._tracks_taint = bool(self.unexplained_writes)
        self.expected: dict[int, dict[Any, None]] = {}
        self.unexplained: dict[int, None] = {}
        self.wrote = False
        self.tolerated: dict[KnownBug, None] = {}
        self.denied: KnownBug | None = None
        self._model = model
        self._possible_reply_cache: dict[tuple[Any, Any], bool] = {}
        self._own_connection_count = len(lines)
        # Flushes without a reply differ only in when they were sent, so they can be tried in that
        # order, as if on one connection.
        unanswered = sorted((a for a in others if a.answered is None), key=lambda a: a.sent)
        self._actions_by_connection = [
            *lines,
            unanswered,
            *([a] for a in others if a.answered is not None),
        ]
        self._conditions = circumstances

    def finds_linearization(self) -> bool:
        """Return whether a linearization exists. Raises `SearchTooLarge`."""
        count = len(self._actions_by_connection)
        stack = [(SearchState((0,) * count, self._model.init(), (WatchState(),) * count), -FOREVER)]
        reached: dict[SearchState, int] = {}  # the earliest time that each state was reached
        while stack:
            state, moment = stack.pop()
            # Reaching a state earlier allows every continuation that reaching it later does.
            if reached.get(state, FOREVER) <= moment:
                continue
            reached[state] = moment
            if len(reached) > MAX_STATES:
                raise SearchTooLarge
            next_actions = [
                (connection, actions[done])
                for connection, (actions, done) in enumerate(
                    zip(self._actions_by_connection, state.done, strict=True)
                )
                if done < len(actions)
            ]
            reply_times = [
                a.answered
                for connection, a in next_actions
                if connection < self._own_connection_count and a.answered is not None
            ]
            # The remaining actions have no reply or belong to other scenarios, so they need not
            # run.
            if not reply_times:
                return True
            # The action with the earliest reply is tried first, so it is pushed last.
            for connection, action in sorted(
                next_actions, key=lambda each: -(each[1].answered or FOREVER)
            ):
                latest = min(*reply_times, FOREVER if action.answered is None else action.answered)
                if action.sent <= latest or action.is_late:
                    steps = self._successors(state, moment, connection, action)
                    stack += [(after, at) for after, at in steps if at <= latest]
        return False

    def _successors(
        self, state: SearchState, moment: int, connection: int, action: Action
    ) -> Iterator[tuple[SearchState, int]]:
        """Yield the states that may follow an action, each with its earliest possible time."""
        done = (*state.done[:connection], state.done[connection] + 1, *state.done[connection + 1 :])
        state = state._replace(done=done)
        # An action without a reply may never have taken effect.
        if action.answered is None and connection < self._own_connection_count:
            yield state, moment
        moment = moment if action.is_late else max(moment, action.sent)
        # The flush may have gone to another shard.
        if action.kind == "do" and action.flushes and self._conditions.several:
            yield state, moment
        for before, at in self._states_after_expiry(state, moment, connection, action):
            watch_state = before.guards[connection]
            if action.kind == "watch":
                keys = watch_state.keys | {key.encode() for key in action.commands}
                has_expired_key = before.data != state.data and self._tolerates(
                    known_bugs.STALE_KEY_ABORTS_WATCH
                )
                may_be_modified = has_expired_key or not before.tainted.isdisjoint(keys)
                yield (
                    _with_watch_state(
                        before,
                        connection,
                        WatchState(keys, max(watch_state.state, MAYBE_MODIFIED * may_be_modified)),
                    ),
                    at,
                )
            elif action.kind in ("unwatch", "doubt"):
                yield (
                    _with_watch_state(before, connection, WatchState(state=action.kind == "doubt")),
                    at,
                )
            elif action.kind == "nil":
                if watch_state.state != UNMODIFIED or (
                    watch_state.keys and not self._conditions.is_calm
                ):
                    yield _with_watch_state(before, connection, WatchState()), at
                else:
                    self._record_expected_reply(action, "the replies of its commands")
            elif action.kind == "do":
                yield from self._execute_action(before, at, action)
            elif watch_state.state != MODIFIED or action.answered is None:
                yield from self._execute_action(
                    _with_watch_state(before, connection, WatchState()), at, action
                )
            else:
                self._record_expected_reply(action, "nil, because a watched key was modified")

    def _tolerates(self, bug: KnownBug) -> bool:
        if bug is self.denied or not bug.excuses(self._model.version):
            return False
        self.tolerated[bug] = None
        return True

    def _record_expected_reply(self, action: Action, reply: Any) -> None:
        self.expected.setdefault(action.step, {})[reply] = None

    # --- keys that expire

    def _keys_used(self, state: SearchState, connection: int, action: Action) -> set[bytes]:
        """Return the keys on which the reply of an action may depend."""
        if action.kind == "watch":
            return {key.encode() for key in action.commands}
        keys = {key.encode() for args in action.commands for key in self._model.keys_of(args)}
        return keys | state.guards[connection].keys if action.kind in ("exec", "nil") else keys

    def _states_after_expiry(
        self, state: SearchState, moment: int, connection: int, action: Action
    ) -> list[tuple[SearchState, int]]:
        """Return the states in which some subset of an action's keys expired before the action.

        An expiry is a write like any other, except that WATCH treats a key as expired without
        deleting or exposing it.

        A key that is past its expiry time and not watched may also remain, because a command need
        not read every key that it names: BLMOVE with an absent source ignores its destination.
        `_execute_action` rejects such a state if a command does read the key.
        """
        states = [(state, moment)]
        keys = self._keys_used(state, connection, action)
        watched = {"watch": keys, "do": set()}.get(action.kind, state.guards[connection].keys)
        for item in state.data:
            if item.deadline is None or item.key not in keys or item.key in state.tainted:
                continue
            earliest = (
                item.deadline[0] + self._conditions.spare_ms - self._conditions.began_ms
            ) * 1000
            if action.answered is not None and earliest > action.answered:
                continue
            expired = [
                (
                    _with_data(before, tuple(i for i in before.data if i is not item), {item.key}),
                    max(
                        at,
                        earliest if action.kind == "watch" else self._conditions.durable(earliest),
                    ),
                )
                for before, at in states
            ]
            is_required = item.key in watched and self._is_certainly_expired(item, action)
            states = expired if is_required else expired + states
        return states

    def _is_certainly_expired(self, item: Any, action: Action) -> bool:
        """Return whether a key had certainly expired when an action was sent."""
        if item.deadline is None or action.is_late:
            return False
        latest: int = (
            item.deadline[1] - self._conditions.spare_ms - self._conditions.began_ms
        ) * 1000
        return latest < action.sent

    def _reads_any_key(
        self, state: SearchState, action: Action, args: Any, items: set[Any]
    ) -> bool:
        """Return whether the command `args` reads any of the keys in `items`, a part of the
        state."""
        keys = {item.key for item in items.intersection(state.data)} - state.tainted
        if not keys:
            return False
        time_ms = self._conditions.began_ms + action.sent // 1000
        return not keys.isdisjoint(self._model.keys_read(state.data, args, time_ms))

    # --- commands

    def _execute_action(
        self, state: SearchState, moment: int, action: Action
    ) -> Iterator[tuple[SearchState, int]]:
        """Yield the states after an action's commands, each with its earliest possible time."""
        states = [state]
        expired_items = {item for item in state.data if self._is_certainly_expired(item, action)}
        for args, reply in zip(action.commands, action.replies, strict=True):
            states = [
                each
                for each in states
                if not self._reads_any_key(each, action, args, expired_items)
            ]
            states = [
                after
                for each in states
                for after in self._execute_command(each, action, args, reply)
            ]
            timeout_us = _timeout_us(args) if action.kind == "do" and reply is None else None
            if timeout_us is not None and not self._may_miss_overwrite(state, action, args):
                moment = max(moment, action.sent + self._min_blocked_us(action, timeout_us))
        if self._is_abandoned(action, moment):
            return
        for after in states:
            wrote = after.data != state.data
            self.wrote |= wrote and action.answered is not None and not action.flushes
            yield after, max(moment, self._conditions.durable(action.sent)) if wrote else moment

    def _may_miss_overwrite(self, state: SearchState, action: Action, args: Any) -> bool:
        """Return whether a pop waits on a key of another type, which a STORE may yet replace."""
        if self._model.is_engine or args[0] not in BLOCKING_POPS:
            return False
        keys, time_ms = (
            set(self._model.keys_of(args)),
            self._conditions.began_ms + action.sent // 1000,
        )
        is_stored = any(
            any(str(each).endswith("STORE") for each in other) and not keys.isdisjoint(other)
            for actions, done in zip(self._actions_by_connection, state.done, strict=True)
            for later in actions[done:]
            for other in later.commands
        )
        return (
            is_stored
            and error_in(self._model.expected_reply(state.data, args, (time_ms,))) == "WRONGTYPE"
            and self._tolerates(known_bugs.OVERWRITE_WAKES_NOBODY)
        )

    def _min_blocked_us(self, action: Action, timeout_us: float) -> int:
        """Return the minimum time for which a blocking command that timed out found no element."""
        if self._conditions.is_calm and not action.is_late:
            return round(timeout_us * MIN_TIMEOUT_FRACTION)
        lag_us = self._conditions.lag_us
        return -FOREVER if lag_us is None or timeout_us <= lag_us else round(timeout_us) - lag_us

    def _is_abandoned(self, action: Action, moment: int) -> bool:
        """Return whether a command can no longer execute, because its client has disconnected."""
        if action.left is None or not self._conditions.is_calm or self._conditions.lag_us is None:
            return False
        return moment > self._conditions.durable(action.left + DISCONNECT_NOTICE_US)

    def _execute_command(
        self, state: SearchState, action: Action, args: Any, reply: Any
    ) -> Iterator[SearchState]:
        """Yield the states after one command that are consistent with its reply."""
        model, began_ms = self._model, self._conditions.began_ms
        if args[0] in FLUSHES:
            known = {item.key for item in state.data} - state.tainted
            yield _with_data(state, model.init(), known)._replace(tainted=frozenset())
            return
        if (
            self._tracks_taint
            and (after_taint := self._state_after_unknown_effect(state, action, args)) is not None
        ):
            yield after_taint
            return
        # The model decides whether this bug explains the reply.
        empty_wakeup = known_bugs.WOKEN_BY_DELETED_ENTRY
        if _is_empty_wakeup(args, reply) and not self._tolerates(empty_wakeup) and self.denied:
            return
        # A replica keeps a key until the primary deletes it, regardless of the time.
        called = began_ms - model.slack_ms if action.is_late else began_ms + action.sent // 1000
        returned = None if action.answered is None else began_ms + action.answered // 1000 + 2
        is_consistent = False
        for variant in _single_key_variants(args, reply) if action.kind == "do" else [args]:
            after = model.step(
                state.data, "write", (variant, reply, called, returned), reply != UNKNOWN
            )
            for data in () if after is INCONSISTENT else getattr(after, "states", [after]):
                is_consistent = True
                yield self._state_after_command(state, data, args)
        if is_consistent:
            return
        expected = model.expected_reply(state.data, args, (called,))
        if reply is None and _timeout_us(args) is not None and error_in(expected):
            yield state  # the key's type changed while the command was blocked
        elif action.is_script and error_in(reply) == "ERR" and not model.is_engine:
            yield state  # in scripts, Redis reports rejections (as by an ACL) only as ERR
        elif not model.is_engine and self._is_unexplained(action, args, reply):
            if not error_in(reply) and not model.reads("read", (args,)):
                self.unexplained_writes[action.step, args] = None
            yield from self._execute_command(state, action, args, UNKNOWN)
        else:
            self._record_expected_reply(action, (args, expected))

    def _state_after_unknown_effect(
        self, state: SearchState, action: Action, args: Any
    ) -> SearchState | None:
        """Return the state after a command whose effect the model does not know; otherwise None."""
        # The model names no keys for a command with a wrong number of arguments.
        named = self._model.keys_of(args) or [w for w in args[1:] if isinstance(w, str)]
        keys = {key.encode() for key in named}
        if (action.step, args) not in self.unexplained_writes and state.tainted.isdisjoint(keys):
            return None
        if self._model.reads("read", (args,)):
            return state
        return _with_data(state, state.data, keys, MAYBE_MODIFIED)._replace(
            tainted=state.tainted | keys
        )

    def _is_unexplained(self, action: Action, args: Any, reply: Any) -> bool:
        """Return whether the model never returns this type of reply, and if so record the step."""
        if (args, reply) not in self._possible_reply_cache:
            self._possible_reply_cache[args, reply] = self._model.is_possible_reply_kind(
                args, reply
            )
        if not self._possible_reply_cache[args, reply]:
            self.unexplained[action.step] = None
        return not self._possible_reply_cache[args, reply]

    def _state_after_command(self, state: SearchState, data: Any, args: Any) -> SearchState:
        """Return the state after a command, with the WATCH states updated.

        A write command may count as a modification of its keys even if it changed nothing.
        """
        changed = (
            {item.key for item in set(state.data) ^ set(data)} if data != state.data else set()
        )
        if not self._model.reads("read", (args,)):
            named = {key.encode() for key in self._model.keys_of(args)}
            state = _with_data(state, data, named | changed, MAYBE_MODIFIED)
        if args[0] in STREAM_METADATA_WRITES and any(each.keys & changed for each in state.guards):
            bug = _UNWATCHED_WRITES.get(args[0], known_bugs.DELIVERY_MISSES_WATCHERS)
            changed = set() if self._tolerates(bug) else changed
        return _with_data(state, data, changed)


def _with_watch_state(state: SearchState, connection: int, watch_state: WatchState) -> SearchState:
    return state._replace(
        guards=(*state.guards[:connection], watch_state, *state.guards[connection + 1 :])
    )


def _with_data(
    state: SearchState, data: Any, keys: set[bytes], mark: int = MODIFIED
) -> SearchState:
    """Return a state with new data, in which the WATCHes on `keys` count as modified.

    With `mark` set to `MAYBE_MODIFIED`, they count as at least possibly modified.
    """
    guards = tuple(
        watch_state._replace(state=mark)
        if watch_state.state < mark and watch_state.keys & keys
        else watch_state
        for watch_state in state.guards
    )
    return SearchState(state.done, data, guards, state.tainted)


def _is_empty_wakeup(args: Any, reply: Any) -> bool:
    """Return whether a read that waited for new entries lists a stream without any."""
    match reply:
        case [[_, []]]:
            return "BLOCK" in args and (args[0] == "XREAD" or args[-1] == ">")
    return False


def _timeout_us(args: Any) -> float | None:
    """Return the timeout of a blocking command in µs; None for other commands."""
    at = timeout_position(args)
    return None if at is None else float(args[at]) * (1e6 if args[0] in BLOCKING_POPS else 1e3)


def _single_key_variants(args: Any, reply: Any) -> list[Any]:
    """Return the single-key commands that a multi-key blocking pop may be equivalent to.

    A command blocked on several keys is served from the key that was written first, not from the
    first key that it names.
    """
    if BLOCKING_POPS.get(args[0]) != -1 or args[0] in ("BLMOVE", "BRPOPLPUSH"):
        return [args]
    if isinstance(reply, tuple) and reply[0] in args[2:-1]:
        return [(args[0], reply[0], args[-1])]
    return [(args[0], key, args[-1]) for key in args[1:-1]] if reply == UNKNOWN else [args]
