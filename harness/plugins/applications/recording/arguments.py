"""Converts a command's name and arguments to the form that histories store.

EVAL is stored as EVALSHA, so that a script's source is stored once. A script or function call gets
a suffix `#n` that links it to its entry in the `ScriptRegistry`. Long arguments other than keys
become references to the recording file (see `values`).
"""

import math
from typing import Any

from harness.plugins.applications.recording import scripts
from harness.plugins.applications.recording.command_classes import SCRIPT_CALLS
from harness.plugins.applications.recording.key_usage import KeyUsage
from harness.plugins.applications.recording.keys import KeyRegistry
from harness.plugins.applications.recording.reply_matching import Exchange
from harness.plugins.applications.recording.scripts import (
    EVAL_TO_EVALSHA,
    FUNCTION_CALLS,
    ScriptRegistry,
)
from harness.plugins.applications.recording.server import Server
from harness.plugins.applications.recording.sessions import SentCommand, Session
from harness.plugins.applications.recording.values import (
    MAX_INLINE_VALUE_BYTES,
    reference_long_args,
    to_history_arg,
)


class ArgumentConverter:
    """Converts arguments, and registers script and function calls in a `ScriptRegistry`."""

    def __init__(self, server: Server, keys: KeyRegistry, registry: ScriptRegistry) -> None:
        self._server = server
        self._keys = keys
        self._scripts = registry

    def stored_args(
        self, sent: SentCommand, use: KeyUsage, session: Session, exchange: Exchange
    ) -> tuple[Any, ...]:
        """Return the name and arguments of a command as histories store them."""
        args = sent.words
        name = args[0].upper()
        if name in FUNCTION_CALLS and len(args) > 1:
            number = self._scripts.function_call(
                args[1], in_flight_period(session, exchange), use.trace
            )
            args = (name, b"%b#%d" % (args[1], number), *args[2:])
        elif name in SCRIPT_CALLS and len(args) > 1:
            sha = args[1].decode("latin-1").lower().replace("#", "?")
            if name in EVAL_TO_EVALSHA:
                name, sha = EVAL_TO_EVALSHA[name].encode(), self._scripts.learn(args[1])
            self._scripts.used.add(sha)
            # The suffix `#n` links this call to the record of the commands that the script
            # executed.
            if use.trace is not None:
                sha += f"#{self._scripts.script_call(use.trace)}"
            args = (name, sha.encode(), *args[2:])
        if max(map(len, args)) <= MAX_INLINE_VALUE_BYTES:
            return tuple(map(to_history_arg, args))
        names = {self._keys.names[key][1] for key in use.keys}
        if name in FUNCTION_CALLS:
            names.add(args[1])
        return reference_long_args(args, sent.at, names, self._stored_value)

    def _stored_value(self, content: bytes) -> str:
        """Return how a value appears in a stored reply: as a digest if it is long."""
        return str(self._server.reply_to("read", ("GET", ""), content))


def in_flight_period(session: Session, exchange: Exchange) -> scripts.InFlightPeriod:
    """Return the period in which a command was in flight, which has no end without a reply."""
    returned = math.inf if exchange.reply is None else exchange.returned
    return scripts.InFlightPeriod(session.node, exchange.called, returned)
