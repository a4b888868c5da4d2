"""Identifies the items that scripts take, and records the queues for which that is impossible."""

from collections.abc import Iterable, Sequence
from functools import partial

from harness.plugins.applications.recording.activity.accounts import Accounts
from harness.plugins.applications.recording.activity.items import Account, Unidentified
from harness.plugins.applications.recording.activity.queue_commands import (
    Script,
    Step,
    may_store,
    strings,
)
from harness.plugins.applications.recording.activity.script_replies import (
    Candidate,
    Position,
    located_arguments,
    located_strings,
)


class ScriptPops:
    """Finds the payloads of a script's pops in its reply or, failing that, in its commands."""

    def __init__(self, accounts: Accounts) -> None:
        self._accounts = accounts
        self._returning: set[str] = set()  # the scripts that are known to return what they take
        # By name and key, the scripts that took an item and replied without any string.
        self._silent: set[tuple[str, bytes]] = set()

    def returned(self, step: Step, script: Script, account: Account, count: int) -> list[bytes]:
        """Return up to `count` payloads of the reply that no earlier pop of the script took."""
        if not (ranked := script.ranked.get(account.key)):
            others = [
                other
                for key in script.popped_keys - {account.key}
                if (other := self._accounts.by_key.get((step.call.database, key)))
            ]
            candidates = [
                Candidate(position, text, is_stored)
                for position, text in located_strings(script.reply)
                if (item := account.items.get(hash(text)))
                and (
                    (is_stored := account.recall(item.digest))
                    or (item.supplied and not _is_in(others, item.digest))
                )
            ]
            ranked = script.ranked[account.key] = account.positions.select(candidates)[::-1]
        found: list[bytes] = []
        while ranked and len(found) < count:
            payload = ranked.pop()
            item = account.stored.get(hash(payload))
            # A reply may name an item twice, so each further occurrence needs a stored copy.
            copies = len(item.waiting) + item.held if item else 0
            if payload not in script.taken or copies > found.count(payload):
                script.taken.add(payload)
                found.append(payload)
        if found:
            self._returning.add(script.name)
        return found

    def not_returned(self, step: Step, script: Script, account: Account, count: int) -> bool:
        """Count the items that a script named only in its commands, such as `HGET job:ID`.

        Returns:
            Whether the reply may still contain an unidentified item.
        """
        if not any(strings(script.reply)):
            return self._took_silently(step, script, account)
        if script.name in self._returning:
            return True
        later = script.commands[script.commands.index(step.words) + 1 :]
        named = dict.fromkeys(_select(account, located_arguments(later)))
        payloads = [each for each in named if each not in script.taken][:count]
        script.taken.update(payloads)
        consume(step, account, payloads)
        return not payloads

    def _took_silently(self, step: Step, script: Script, account: Account) -> bool:
        """Return whether a script whose reply has no string may have taken an item for a client.

        The client can fetch the item afterwards, for example from the destination of a move.
        """
        reply = script.reply
        if type(reply) is int and hash(b"%d" % reply) in account.items and account.stored:
            return True
        if script.name in self._returning or self._forwards(step, script, account):
            return False
        if (script.name, account.key) in self._silent:
            return True  # a failover can have restored an item to a queue that seems empty
        if any(reply) if type(reply) is list else reply:
            has_taken = bool(account.stored)
        else:  # nil and 0 usually mean that the queue was empty, so they need more evidence
            oldest = next(iter(account.stored.values()), None)
            has_taken = (
                oldest is not None
                and account.node == step.call.node
                and any(added.returned < step.call.called for added in oldest.waiting[:1])
                and any(map(may_store, script.commands))
            )
        if has_taken:
            self._silent.add((script.name, account.key))
        return has_taken

    def _forwards(self, step: Step, script: Script, account: Account) -> bool:
        """Return whether a script pushes a known item onto a queue, which counts its deliveries."""
        return any(
            words[0].upper() in (b"LPUSH", b"RPUSH", b"ZADD")
            and hash(words[-1]) in account.items
            and (queue := self._accounts.by_key.get((step.call.database, words[1])))
            and queue.is_popped
            for words in script.commands
        )

    def removed_range(self, step: Step, script: Script, account: Account) -> None:
        """Count the items of a range that a script read, removed and returned."""
        found = dict.fromkeys(_select(account, located_strings(script.reply)))
        payloads = [each for each in found if each not in script.taken]
        script.taken.update(payloads)
        consume(step, account, payloads)
        if found:
            self._returning.add(script.name)
        elif texts := list(strings(script.reply)):
            self.give_up(account, Unidentified(step, texts, bool(account.stored)))

    def untraced(self, name: str, step: Step) -> None:
        """Count the items in the reply of an untraced call, if other calls show where they are."""
        for account in self._accounts.named(step.words, step.call):
            if name in account.scripts and name in self._returning:
                located = [e for e in located_strings(step.reply) if e[0] == account.positions.best]
                consume(step, account, _select(account, located))

    def give_up(self, account: Account, pop: Unidentified) -> None:
        """Settle a pop whose reply had no known payload, once no addition can explain it."""
        step, script = pop.step, pop.step.script
        if script is None or script.taken:  # the reply had the item of another pop
            return
        call, digest = step.call, hash(tuple(pop.texts))
        previous = account.unidentified_replies.get((script.name, call.node))
        account.unidentified_replies[script.name, call.node] = call.connection, digest
        if script.name not in self._returning:
            # A constant such as "empty" is no item, unless the queue had items at the time.
            is_silent = not pop.texts and (script.name, account.key) in self._silent
            if pop.had_items or is_silent or (previous and previous[1] != digest):
                account.cannot_count("unidentified", call.called, call.returned, script.name)
            return
        # The reply has an item whose addition is unknown or forgotten, or else a constant.
        for position, text in located_strings(script.reply):
            if position == account.positions.best and not step.receipts:
                account.consumed(text, call)
                account.items[hash(text)].is_constant |= previous == (call.connection, digest)


def consume(step: Step, account: Account, payloads: Iterable[bytes]) -> None:
    """Count a delivery of each payload once the reply arrives, and leave the stored items alone."""
    step.receipts.extend(partial(account.consumed, each, step.call) for each in payloads)


def _is_in(accounts: Sequence[Account], digest: int) -> bool:
    return any(digest in each.stored for each in accounts)


def _select(account: Account, located: Iterable[tuple[Position, bytes]]) -> list[bytes]:
    return account.positions.select(
        [
            Candidate(position, text, item.deliveries < item.supplied)
            for position, text in located
            if (item := account.items.get(hash(text))) and item.supplied
        ]
    )
