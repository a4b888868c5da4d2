"""Derives an application's attempts to write from its commands and its connection attempts."""

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from typing import Final

from harness.account.attempts import PROMPT_NS, Attempt
from harness.account.outages import MIN_OUTAGE_NS
from harness.account.service import POLL_DELAY_NS, ServiceState
from harness.history.operations import Op, Pair
from harness.history.recorded import Recorded
from harness.plugins.applications.checking.formatting import connection_of
from harness.plugins.applications.checking.program_outages import Writes
from harness.plugins.applications.checking.splits import Split, splits
from harness.plugins.applications.history.client_activity import ClientActivity
from harness.redis.command_table import SCRIPTS, WRITE_REFUSALS, blocking_time_ns, changed_data
from harness.redis.history.recorded_commands import command_of

# Errors that a client handles by sending the command again, possibly on another connection.
_ROUTINE_ERRORS: Final = ("MOVED", "ASK", "NOSCRIPT")
# A period of failures becomes attempts of this length, so that a success inside it ends only the
# outage before that success.
_STEP_NS: Final = PROMPT_NS // 4


def application_attempts(
    recorded: Recorded, keys_of: Callable[[Op], Sequence[str]] = lambda op: ()
) -> list[Attempt]:
    """Return the attempts for --max-unavailable, which excuses a process that was cut off."""
    found = application_writes(recorded, keys_of, ()).attempts
    for split in splits(recorded):
        found = [kept for each in found if (kept := _without_cut_off_time(each, split))]
    return found


def application_writes(
    recorded: Recorded, keys_of: Callable[[Op], Sequence[str]], lost: Sequence[Pair]
) -> Writes:
    """Return the application's writes, and the failed attempts that reached no server."""
    lost_calls = {pair.invoke.index for pair in lost}
    writes = list(_without_unproven_recoveries(list(sent_writes(recorded, keys_of)), lost_calls))
    last_success = max((each.began for _, each in writes if each.ok), default=0)
    state, has_summary = ServiceState.of(recorded), bool(recorded.events.of(ClientActivity))

    def is_abandoned(pair: Pair, write: Attempt) -> bool:
        # A program may exit without awaiting or repeating a write. The summary has real failures.
        return (
            has_summary
            and not write.ok
            and not _shows_state_of_connection(pair)
            and write.began >= last_success
            and write.ended - write.began < MIN_OUTAGE_NS
            and state.working_throughout(write.began, write.ended) is not None
        )

    found = [*_failure_periods(recorded), *(w for pair, w in writes if not is_abandoned(pair, w))]
    return Writes(found, {w for pair, w in writes if w.ok and pair.invoke.index in lost_calls})


def _without_cut_off_time(attempt: Attempt, split: Split) -> Attempt | None:
    """Return the part of an attempt that did not fail or wait only because its process was cut off.

    Some connections fail throughout a split, so only the whole application's outages count then.
    """
    over = split.healed + PROMPT_NS  # the held requests and replies arrive after healing
    if attempt.ended < split.began or attempt.began > over:
        return attempt
    attempt = attempt._replace(connection=None)
    if attempt.ok:
        was_held = split.served_since < split.healed and split.healed - PROMPT_NS <= attempt.ended
        return attempt._replace(began=min(attempt.ended, over)) if was_held else attempt
    if attempt.ended <= split.served_since:
        return attempt
    if attempt.ended > over:
        return attempt._replace(began=over)
    return (
        attempt._replace(ended=split.served_since) if attempt.began < split.served_since else None
    )


def sent_writes(
    recorded: Recorded, keys_of: Callable[[Op], Sequence[str]] = lambda op: ()
) -> Iterator[tuple[Pair, Attempt]]:
    """Yield each write to a primary with its attempt.

    The time for which a command may block is not part of an attempt. This also applies to the
    commands that are pipelined behind it.
    """
    blocked_until: dict[int, int] = {}  # by connection
    for pair in recorded.pairs:
        connection = connection_of(pair)
        ended = recorded.ended_at if pair.done is None else pair.done.time
        due = max(pair.invoke.time, blocked_until.get(connection, 0))
        if may_block_ns := blocking_time_ns(command_of(pair.invoke).args):
            due = blocked_until[connection] = int(min(due + may_block_ns, ended))
        if pair.invoke.f == "read" or pair.invoke.node is not None:
            continue
        ok = pair.type == "ok" and recorded.on_primary(pair)
        if pair.type in ("ok", "fail") or due < ended or due == pair.invoke.time:
            key = next(iter(keys_of(pair.invoke)), None)
            counted = connection if _shows_state_of_connection(pair) else None
            yield pair, Attempt(min(due, ended), ended, ok, key, connection=counted)


def _shows_state_of_connection(pair: Pair) -> bool:
    """Return whether a write's duration and outcome are those that its caller experienced.

    Without a reply they are not: the client may have given up unnoticed, behind a partition.
    """
    if pair.done is None or pair.type == "info" or pair.done.how == "unheard":
        return False
    return not (pair.done.error or "").startswith(_ROUTINE_ERRORS)


def _without_unproven_recoveries(
    writes: Sequence[tuple[Pair, Attempt]], lost: Collection[int]
) -> Iterator[tuple[Pair, Attempt]]:
    """Omit the successes of a node that has refused or lost writes, until a success shows a write.

    Such a node still runs a script that only reads, or deletes a missing key. If neither the reply
    nor the offsets show the effect of a command, it counts only if the node had refused it before.
    """
    has_offsets = any(_advanced_offset(pair.outcome) for pair, _ in writes)
    refused: dict[str | None, set[str]] = {}  # the commands and scripts, by node
    omitted = set()
    for pair, attempt in sorted(writes, key=lambda each: each[1].ended):
        if (done := pair.done) is None:
            continue
        if pair.invoke.index in lost:
            refused.setdefault(done.node, set()).add(_signature(pair))
        elif not attempt.ok:
            if any(code in (done.error or "") for code in WRITE_REFUSALS):
                refused.setdefault(done.node, set()).add(_signature(pair))
        elif done.node in refused:
            effects = {changed_data(*each) for each in command_of(done).results}
            wrote = True if True in effects else None if None in effects else False
            if wrote is None and has_offsets:
                wrote = _advanced_offset(done)
            if wrote or (wrote is None and _signature(pair) in refused[done.node]):
                del refused[done.node]
            else:
                omitted.add(pair.invoke.index)
    return (each for each in writes if each[0].invoke.index not in omitted)


def _advanced_offset(done: Op) -> bool | None:
    """Return whether the replication offset grew during a write; None if it was not measured."""
    if (at := done.position) is None or at.before is None or at.after is None:
        return None
    return at.after > at.before


def _signature(pair: Pair) -> str:
    """Return the names of an operation's commands, including the text or hash of its scripts."""
    commands = command_of(pair.invoke).commands
    return str([args[: 2 if str(args[0]).upper() in SCRIPTS else 1] for args in commands])


def _failure_periods(recorded: Recorded) -> Iterator[Attempt]:
    """Yield attempts that cover the periods in which the recorder saw only failures.

    A period may span two faults with a pause between them. That pause is idle time.
    """
    for event in recorded.events.of(ClientActivity):
        for outage in event.what.outages:
            attempt = partial(Attempt, shard=outage.shard, may_be_read=True, backoff=outage.idle)
            last = outage.until if outage.last_attempt is None else outage.last_attempt
            state = ServiceState.of(recorded, outage.shard)
            # The summary locates at most the longest pause, so others may be anywhere.
            pauses = [
                (start, end)
                for start, end in state.working
                if outage.since < start < last
                and outage.idle >= min(end, last) - start
                and (end <= last or last - start > PROMPT_NS)
            ]
            pauses += [
                (start, max(end, start + POLL_DELAY_NS))  # a shorter pause separates no failures
                for start, end in state.lulls
                if outage.since < start < end <= last
                and outage.idle >= max(end - start, POLL_DELAY_NS)
            ]
            if pauses and outage.around_idle is not None:
                pauses.append(outage.around_idle)
                yield from (attempt(at, at, False) for at in (outage.since, *outage.around_idle))
            for began in range(outage.since, last, _STEP_NS):
                ended = min(began + _STEP_NS, last)
                if not any(start < ended and began < end for start, end in pauses):
                    yield attempt(began, ended, False)
            yield attempt(last, outage.until, False)
            if outage.recovered is not None:
                yield attempt(outage.recovered, outage.recovered, True)
