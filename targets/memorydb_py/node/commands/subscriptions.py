"""SUBSCRIBE and its variants, and PUBSUB."""

import asyncio

from harness.redis.globs import matches_glob
from harness.redis.resp import Command, Push
from harness.topology import slot_of
from targets.engine.table import wrong_subcommand_args
from targets.memorydb_py.node.admission import CROSSSLOT
from targets.memorydb_py.node.channels import Listeners
from targets.memorydb_py.node.commands.table import Commands, add_container
from targets.memorydb_py.node.connection import Connection
from targets.memorydb_py.node.node import Node
from targets.memorydb_py.slots.ownership import crosses_slots

COMMANDS: Commands = Commands()

_FLAGS = "pubsub noscript loading stale"
_PUBSUB_FLAGS = "pubsub loading stale"
_ALL_ARGS_KEY_SPEC = (1, -1, 1)


def _subscription_count(session: Connection, kind: bytes) -> int:
    """Return the subscription count that a confirmation of this `kind` reports.

    As in Redis, shard channels (`s`) are counted separately from channels and patterns.
    """
    return sum((k == b"s") == (kind == b"s") for k, _ in session.subscriptions)


def _confirm_subscription_change(session: Connection, message: Push) -> None:
    """Confirm a subscription change, regardless of CLIENT REPLY.

    The reply to EXEC has one element per command, so further confirmations are pushed after it.
    """
    if session.diverted:
        asyncio.get_running_loop().call_soon(session.push, message)
        return
    if session.diverted is None and session.replies_wanted != "on":
        session.push(message)
    session.reply(message)


@COMMANDS.command("SUBSCRIBE", -2, _FLAGS)
@COMMANDS.command("PSUBSCRIBE", -2, _FLAGS)
@COMMANDS.command("SSUBSCRIBE", -2, _FLAGS, _ALL_ARGS_KEY_SPEC)
def _subscribe_command(node: Node, session: Connection, command: Command) -> None:
    command_name = command[0].lower()
    # The kind is the command's prefix: "" for channels, "p" for patterns, "s" for shard channels.
    kind = command_name.removesuffix(b"subscribe")
    error = None
    if kind == b"s":
        slot = slot_of(command[1])
        error = CROSSSLOT if crosses_slots(command[1:]) else node.routing.moved_error(slot)
    if error is not None:
        session.reply(error)
        return
    for name in command[1:]:
        node.channels.subscribe(session, kind, name)
        _confirm_subscription_change(
            session, Push([command_name, name, _subscription_count(session, kind)])
        )


@COMMANDS.command("UNSUBSCRIBE", -1, _FLAGS)
@COMMANDS.command("PUNSUBSCRIBE", -1, _FLAGS)
@COMMANDS.command("SUNSUBSCRIBE", -1, _FLAGS, _ALL_ARGS_KEY_SPEC)
def _unsubscribe_command(node: Node, session: Connection, command: Command) -> None:
    command_name = command[0].lower()
    kind = command_name.removesuffix(b"unsubscribe")
    names = command[1:] or [name for k, name in session.subscriptions if k == kind]
    for name in names:
        node.channels.unsubscribe(session, kind, name)
        _confirm_subscription_change(
            session, Push([command_name, name, _subscription_count(session, kind)])
        )
    if not names:
        _confirm_subscription_change(
            session, Push([command_name, None, _subscription_count(session, kind)])
        )


add_container(COMMANDS, "PUBSUB")


def _subscribers_by_channel(node: Node, command: Command) -> Listeners:
    """Return the subscribers of channels, or of shard channels for `SHARD...`."""
    return node.channels.listeners[b"s" if command[1].upper()[:5] == b"SHARD" else b""]


@COMMANDS.command("PUBSUB|CHANNELS", -2, _PUBSUB_FLAGS)
@COMMANDS.command("PUBSUB|SHARDCHANNELS", -2, _PUBSUB_FLAGS)
def _pubsub_channels(node: Node, session: Connection, command: Command) -> None:
    """[<pattern>]: return the channels that have subscribers."""
    if len(command) > 3:
        session.reply(wrong_subcommand_args(command))
        return
    names = _subscribers_by_channel(node, command)
    session.reply([n for n in names if len(command) == 2 or matches_glob(n, command[2])])


@COMMANDS.command("PUBSUB|NUMSUB", -2, _PUBSUB_FLAGS)
@COMMANDS.command("PUBSUB|SHARDNUMSUB", -2, _PUBSUB_FLAGS)
def _pubsub_numsub(node: Node, session: Connection, command: Command) -> None:
    """[<channel> ...]: return the number of subscribers of each."""
    listeners = _subscribers_by_channel(node, command)
    counts = [(name, len(listeners.get(name, ()))) for name in command[2:]]
    session.reply([word for pair in counts for word in pair])


@COMMANDS.command("PUBSUB|NUMPAT", 2, _PUBSUB_FLAGS)
def _pubsub_numpat(node: Node, session: Connection, command: Command) -> None:
    """Return the number of patterns with subscribers."""
    session.reply(len(node.channels.listeners[b"p"]))
