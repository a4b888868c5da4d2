"""Finds the calls of scripts that have neither a trace nor a delivered reply."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from harness.plugins.applications.history.client_activity import (
    HiddenScript,
    Span,
    UncountedDeliveries,
)
from harness.plugins.applications.recording.activity.accounts import Accounts
from harness.plugins.applications.recording.activity.items import Pop
from harness.plugins.applications.recording.activity.queue_commands import (
    Script,
    Step,
    may_store,
    strings,
)
from harness.plugins.applications.recording.activity.queues import Call
from harness.plugins.applications.recording.activity.spans import Clock
from harness.redis.command_table import COMMANDS
from harness.redis.resp import Command

MAX_UNTRACED_NAMES: Final = 500  # the summary has no more kinds of commands


class LostScripts:
    """Collects those calls, each of which may have taken items that reached no client."""

    def __init__(self) -> None:
        self._stores: dict[str, bool] = {}  # by traced script, whether it may keep what it takes
        self._untraced: set[str] = set()  # the scripts with an answered call that has no trace
        self._with_data: dict[str, Span] = {}  # the untraced calls that returned strings
        self._calls: dict[object, tuple[str, Command, Call]] = {}

    def traced(self, script: Script) -> None:
        if not self._stores.get(script.name):
            self._stores[script.name] = any(map(may_store, script.commands))

    def never_traced(self) -> list[str]:
        return sorted(self._untraced - self._stores.keys())

    def uncounted(self, clock: Clock) -> Iterator[UncountedDeliveries]:
        """Yield the untraced calls that returned data, which may have been items."""
        for name, (since, until) in self._with_data.items():
            if name not in self._stores:
                yield UncountedDeliveries(
                    obstacle="untraced", since=clock(since), until=clock(until), script=name
                )

    def untraced(self, name: str, step: Step, *, is_empty: bool = False) -> None:
        """Remember a call until its reply is delivered, unless that reply is empty."""
        if step.name.endswith(b"_RO"):
            return
        if (is_empty or step.reply is not None) and len(self._untraced) < MAX_UNTRACED_NAMES:
            self._untraced.add(name)
        if name in self._untraced and any(strings(step.reply)):
            since, _ = self._with_data.get(name, (step.call.called, 0))
            self._with_data[name] = since, step.call.returned
        if not is_empty:
            self._calls[token := object()] = name, step.words, step.call
            step.receipts.append(partial(self._calls.__delitem__, token))

    def add_pops(self, accounts: Accounts) -> None:
        """Enter each call as a possible pop of the keys that it named, or took from otherwise."""
        scripted = [each for each in accounts.by_key.values() if each.scripts]
        for name, words, call in self._calls.values():
            pop = Pop(words[0].upper(), call, has_backup=self._stores.get(name, False))
            for account in {
                *accounts.named(words, call),
                *(a for a in scripted if name in a.scripts),
            }:
                account.unanswered.append(pop)

    def hidden(self, clock: Clock) -> Iterator[HiddenScript]:
        """Yield the calls whose items the accounts may lack, because other traces are missing too.

        A script that is known to store data is exempt, because its losses are only warnings.
        """
        for name, words, call in self._calls.values():
            if name not in self._stores or (name in self._untraced and not self._stores[name]):
                keys = [
                    words[at].decode("latin-1") for at in COMMANDS.find(words).key_positions(words)
                ]
                yield HiddenScript(
                    script=name, keys=keys, since=clock(call.called), until=clock(call.returned)
                )
