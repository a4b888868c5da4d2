"""Records what simulated real servers report about promotions, configurations and votes.

It reads the replies to the polls that the harness sends anyway, so it changes no run. The check
`global-invariants` applies the rules, because they depend on the run's faults.
"""

import re
from collections import deque
from collections.abc import Callable, Iterator, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from harness.history.event_types.global_invariants import (
    ConfigurationSeen,
    PromotionSeen,
    ReplicaState,
    ReplicationObserved,
    VoteSeen,
)

ID_CHARS: Final = 8
KEPT_POLLS: Final = 12
RECORDS_PER_EVENT: Final = 16  # a line of the history is limited to 4 KiB
# Valkey's formats `logfmt` and `json` quote the message, so it need not end the line.
_VOTE: Final = re.compile(
    r"(?:Failover auth granted to|\+vote-for-leader) ([0-9a-f]{40})(?:.* for epoch)? (\d+)\b"
)

Info = Mapping[str, str]


def directives_that_log_votes(log_level: str | None) -> dict[str, list[str]]:
    """Return the directive that overrides a voter's log level, if that level may hide its votes."""
    return {"loglevel": ["notice"]} if (log_level or "").lower() in ("warning", "nothing") else {}


class _Poll(NamedTuple):
    time: int
    replies: Mapping[str, Info]


class _Offset(NamedTuple):
    """A primary's offset, which includes every write that it had executed at `time`."""

    node: str
    time: int
    offset: int


class ReplicationObserver:
    """Collects the records of `ReplicationObserved`. `now` returns the environment's time."""

    def __init__(self, now: Callable[[], int]) -> None:
        self._now = now
        self._polls: deque[_Poll] = deque(maxlen=KEPT_POLLS)
        self._last_replies: dict[str, Info] = {}
        self._offsets: dict[str, list[_Offset]] = {}  # by replication id
        self._promotions: list[PromotionSeen] = []
        self._configurations: list[ConfigurationSeen] = []
        self._views: dict[tuple[str, str], ConfigurationSeen] = {}  # by observer and subject

    def saw_replication(self, replies: Mapping[str, Info], asked_at: int) -> None:
        """Take one poll of INFO REPLICATION. The reply of a silent node is empty."""
        for node, info in replies.items():
            before = self._last_replies.get(node, {})
            if (before.get("role"), info.get("role")) == ("slave", "master"):
                self._add_promotion(node, before, info)
            # A primary without replicas and backlog does not advance its offset.
            if (info.get("role"), info.get("repl_backlog_active")) == ("master", "1"):
                state = _state(node, info)
                offsets = self._offsets.setdefault(state.history, [])
                offsets.append(_Offset(node, asked_at, state.offset))
        self._last_replies |= {node: info for node, info in replies.items() if info}
        self._polls.append(_Poll(self._now(), replies))

    def _add_promotion(self, node: str, before: Info, after: Info) -> None:
        # A promoted replica keeps the id of its former history, and the offset at which that ended.
        promoted = replace(
            _state(node, before),
            history=after.get("master_replid2", "")[:ID_CHARS],
            offset=int(after.get("second_repl_offset", 0)) - 1,
        )
        others = [
            replace(_state(other, info), ahead_ms=self._ahead_ms(other, promoted))
            for other, info in self._polls[-1].replies.items()
            if other != node and promoted.history in _histories(info)
        ][:RECORDS_PER_EVENT]
        seen = PromotionSeen(time=self._now(), promoted=promoted, others=others)
        offsets = self._offsets.get(promoted.history, ())
        if reached := [each for each in offsets if each.offset <= promoted.offset]:
            seen = replace(seen, followed=reached[-1].node, complete_until=reached[-1].time)
        self._promotions.append(seen)

    def _ahead_ms(self, node: str, promoted: ReplicaState) -> int | None:
        since = None
        for poll in reversed(self._polls):
            state = _state(node, poll.replies.get(node, {}))
            if state.history != promoted.history or state.offset <= promoted.offset:
                break
            since = poll.time
        return None if since is None else (self._now() - since) // 10**6

    def saw_configuration(
        self, observer: str, subject: str, primary: str, epoch: int, asked_at: int
    ) -> None:
        """Take a process's reply about the primary of a slot or a group."""
        last = self._views.get((observer, subject))
        if last is not None and asked_at < last.time:
            return  # concurrent queries may be answered in either order
        seen = ConfigurationSeen(
            since=asked_at if last is None else last.since,
            time=self._now(),
            observer=observer,
            subject=subject,
            primary=primary,
            epoch=epoch,
        )
        self._views[observer, subject] = replace(seen, since=asked_at)
        if last is None or (last.primary, last.epoch) != (primary, epoch):
            self._configurations.append(seen)

    def events(
        self, logs: Mapping[str, str | None], since_begin: Callable[[int], int]
    ) -> Iterator[ReplicationObserved]:
        """Yield at least one event, with the times of the history."""
        promotions = [
            replace(
                each,
                time=since_begin(each.time),
                complete_until=since_begin(each.complete_until),
            )
            for each in self._promotions
        ]
        configurations = [
            replace(each, since=since_begin(each.since), time=since_begin(each.time))
            for each in self._configurations
            if since_begin(each.time) >= 0 or self._is_last_of_start(each, since_begin)
        ]
        votes = [
            VoteSeen(voter=process, candidate=candidate[:ID_CHARS], epoch=int(epoch))
            for process, text in sorted(logs.items())
            for candidate, epoch in _VOTE.findall(text or "")
        ]
        yield ReplicationObserved()
        yield from (ReplicationObserved(promotions=[each]) for each in promotions)
        for start in range(0, len(configurations), RECORDS_PER_EVENT):
            yield ReplicationObserved(configurations=configurations[start:][:RECORDS_PER_EVENT])
        for start in range(0, len(votes), RECORDS_PER_EVENT):
            yield ReplicationObserved(votes=votes[start:][:RECORDS_PER_EVENT])

    def _is_last_of_start(self, seen: ConfigurationSeen, since_begin: Callable[[int], int]) -> bool:
        """Return whether the clients began in this configuration. The set-up obeys no rule."""
        return not any(
            (each.observer, each.subject) == (seen.observer, seen.subject)
            for each in self._configurations
            if seen.time < each.time and since_begin(each.time) < 0
        )


def _histories(info: Info) -> list[str]:
    return [info[name][:ID_CHARS] for name in ("master_replid", "master_replid2") if name in info]


def _state(node: str, info: Info) -> ReplicaState:
    return ReplicaState(
        node=node,
        role="primary" if info.get("role") == "master" else "replica",
        history=info.get("master_replid", "")[:ID_CHARS],
        offset=int(info.get("slave_repl_offset", info.get("master_repl_offset", 0))),
        priority=int(info.get("slave_priority", 0)),
    )
