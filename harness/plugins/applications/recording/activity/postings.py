"""Passes one connection's commands to the ledger, and runs their receipts on delivery."""

import math
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from harness.plugins.applications.recording.activity.ledger import LEDGER_COMMANDS, Ledger
from harness.plugins.applications.recording.activity.queue_commands import (
    Receipt,
    Script,
    Step,
    script_name,
)
from harness.plugins.applications.recording.activity.queues import Call
from harness.plugins.applications.recording.command_classes import SCRIPT_CALLS
from harness.plugins.applications.recording.reply_matching import Exchange, Trace
from harness.redis.resp import decode

_TRANSACTION_BOUNDS: Final = frozenset({b"DISCARD", b"EXEC", b"MULTI", b"RESET"})
_POSTED: Final = LEDGER_COMMANDS | SCRIPT_CALLS


def _name_of(call: Exchange) -> str:
    return script_name(call.name, b"".join(call.words[1:2]))


class Postings:
    """Unpacks transactions and scripts, whether or not their replies can reach the client.

    The reader skips most commands, so a queued command's result is found by its reply's number.
    """

    def __init__(self, ledger: Ledger) -> None:
        self._ledger, self._sightings = ledger, ledger.sightings
        self._queued: list[Exchange] = []
        self._receipts: list[Receipt] = []  # of the current exchange
        self._in_transit: deque[tuple[Exchange, Call, list[Receipt]]] = deque()

    def exchange(self, exchange: Exchange, call: Call) -> None:
        reply, name = exchange.reply, exchange.name
        self._ledger.deliveries.search_overdue(call.returned)
        if name in _TRANSACTION_BOUNDS:
            queued, self._queued = self._queued, []
            if name == b"EXEC" and queued and not exchange.injected:
                self._transaction(exchange, queued, call)
        elif exchange.injected or not (name in _POSTED or (reply and self._sightings.wanted)):
            return
        elif reply == b"+QUEUED\r\n":
            self._queued.append(exchange)
        elif reply is None:
            self._unanswered(exchange, exchange.traces[0] if exchange.traces else None, call)
        else:
            self._command(
                exchange, decode(reply), exchange.traces[0] if exchange.traces else None, call
            )
        if self._receipts:
            if reply is not None:
                self._in_transit.append((exchange, call, self._receipts))
            self._receipts = []

    def _transaction(self, exchange: Exchange, queued: Sequence[Exchange], call: Call) -> None:
        results, traces = exchange.reply and decode(exchange.reply), iter(exchange.traces or ())
        for each in queued:
            trace = next(traces, None) if each.name in SCRIPT_CALLS else None
            if exchange.reply is None and each.name in _POSTED:
                self._unanswered(each, trace, call)
            elif type(results) is list and (back := exchange.number - each.number) <= len(results):
                self._command(each, results[-back], trace, call)

    def _unanswered(self, sent: Exchange, trace: Trace | None, call: Call) -> None:
        if trace is not None:
            self._script(Script(_name_of(sent), trace, None, is_answered=False), call)
        elif sent.name in SCRIPT_CALLS:
            self._ledger.scripts.untraced(
                _name_of(sent), Step(sent.name, sent.words, None, call, [])
            )
        else:
            self._ledger.unanswered(sent.name, sent.words, call)

    def _script(self, script: Script, call: Call) -> None:
        self._ledger.scripts.traced(script)
        for words in script.commands:
            if (name := words[0].upper()) in LEDGER_COMMANDS:
                self._ledger.executed(Step(name, words, None, call, self._receipts, script))

    def _command(self, sent: Exchange, reply: Any, trace: Trace | None, call: Call) -> None:
        step = Step(sent.name, sent.words, reply, call, self._receipts)
        if trace is not None:
            self._script(Script(_name_of(sent), trace, reply, is_answered=True), call)
        elif type(reply) is dict:  # an error
            return
        elif sent.name in SCRIPT_CALLS:
            self._ledger.untraced(sent.words, call)
            self._ledger.scripts.untraced(_name_of(sent), step, is_empty=reply in (None, []))
            self._ledger.deliveries.script_pops.untraced(_name_of(sent), step)
        elif sent.name in LEDGER_COMMANDS:
            self._ledger.executed(step)
        if self._sightings.wanted and type(reply) in (bytes, list):
            self._receipts.append(partial(self._sightings.delivered, step))

    def delivered(self, replies: int) -> None:
        """Record that the client has received the connection's first `replies` replies."""
        in_transit = self._in_transit
        while in_transit and in_transit[0][0].number <= replies:
            for receipt in (receipts := in_transit.popleft()[2]):
                receipt()
            receipts.clear()  # they refer to their list, and reference counting frees no cycles

    def closed(self, time: int, *, broken: bool) -> None:
        for sent, call, _ in self._in_transit:
            self._ledger.failed(sent.name, sent.words, replace(call, returned=time), broken=broken)
        if self._in_transit:
            self._ledger.deliveries.search_overdue(math.inf)
        self._in_transit.clear()
