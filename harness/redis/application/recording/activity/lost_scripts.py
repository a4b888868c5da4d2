"""Finds the calls of scripts that have neither a trace nor a delivered reply."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from harness.history.client_activity import (
    HiddenScript,
)
from harness.redis.application.recording.activity.accounts import Accounts
from harness.redis.application.recording.activity.items import Pop
from harness.redis.application.recording.activity.queue_commands import (
    Script,
    Step,
    may_store,
)
from harness.redis.application.recording.activity.queues import Call
from harness.redis.application.recording.activity.spans import Clock
from harness.redis.command_table import COMMANDS
from harness.redis.resp import Command


class LostScripts:
    """Collects those calls, each of which may have taken items that reached no client."""

    def __init__(self) -> None:
        self._stores: dict[str, bool] = {}  # by traced script, whether it may keep what it takes
        self._calls: dict[object, tuple[str, Command, Call]] = {}

    def traced(self, script: Script) -> None:
        if not self._stores.get(script.name):
            self._stores[script.name] = any(map(may_store, script.commands))

    def untraced(self, name: str, step: Step) -> None:
        """Remember a call until its reply is delivered."""
        if not step.name.endswith(b"_RO"):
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
        """Yield the calls of scripts that were never traced, whose queues may have no account."""
        for name, words, call in self._calls.values():
            if name not in self._stores:
                keys = [
                    words[at].decode("latin-1") for at in COMMANDS.find(words).key_positions(words)
                ]
                yield HiddenScript(
                    script=name, keys=keys, since=clock(call.called), until=clock(call.returned)
                )
