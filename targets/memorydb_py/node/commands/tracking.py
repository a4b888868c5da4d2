"""CLIENT TRACKING and related commands. `node.caches` sends the invalidation messages."""

from dataclasses import replace
from itertools import combinations, product

from harness.redis.resp import OK, BadSyntax, Command, Error, Map, Members
from targets.engine.parsing import integer, quote_for_error
from targets.memorydb_py.node.commands.table import Commands, as_command_handler
from targets.memorydb_py.node.connection import Connection, TrackingState
from targets.memorydb_py.node.node import Node

COMMANDS: Commands = Commands()

_FLAGS = "noscript loading stale"
PREFIXES_MAX = 1000  # per client, because every write is compared with all prefixes


@COMMANDS.command("CLIENT|TRACKING", -3, _FLAGS)
@as_command_handler
def _client_tracking(node: Node, session: Connection, command: Command) -> bytes:
    """(ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <text>] [OPTIN|OPTOUT] [NOLOOP]: track keys."""
    redirect, prefixes, flags = _parse_tracking_options(node, list(command[3:]))
    if command[2].upper() == b"OFF":
        node.caches.disable_tracking(session)
        return OK
    if command[2].upper() != b"ON":
        raise BadSyntax
    before = session.tracking
    modes: list[str] = [mode for mode in ("optin", "optout") if mode in flags]
    _check_tracking_conflicts(before, prefixes, "bcast" in flags, modes)
    current_prefixes = () if before is None else before.prefixes
    # BCAST without a prefix is stored as the empty prefix, which matches every key.
    prefixes = [*current_prefixes, *(prefixes or ([b""] if "bcast" in flags else ()))]
    wanted = replace(
        before or TrackingState(),
        redirect=redirect,
        prefixes=tuple(dict.fromkeys(prefixes)),
        mode="".join(modes),
        noloop="noloop" in flags,
        broken=False,
    )
    node.caches.enable_tracking(session, wanted)
    return OK


def _parse_tracking_options(
    node: Node, arguments: list[bytes]
) -> tuple[int, list[bytes], set[str]]:
    """Return the REDIRECT client id (0 if none), the prefixes and the flags."""
    redirect, prefixes, flags = 0, [], set()
    while arguments:
        option = arguments.pop(0).lower()
        if option == b"redirect" and arguments:
            if redirect:
                raise Error("ERR A client can only redirect to a single other client")
            redirect = integer(arguments.pop(0))
            if redirect not in node.sessions:
                raise Error("ERR The client ID you want redirect to does not exist")
        elif option == b"prefix" and arguments:
            prefixes.append(arguments.pop(0))
        elif option in (b"bcast", b"optin", b"optout", b"noloop"):
            flags.add(option.decode())
        else:
            raise BadSyntax
    return redirect, prefixes, flags


def _check_tracking_conflicts(
    before: TrackingState | None, prefixes: list[bytes], bcast: bool, modes: list[str]
) -> None:
    """Raise `Error` for options that conflict with each other or with the current ones."""
    switch = (
        "ERR You can't switch {} before disabling tracking for this client, and then re-enabling "
        "it with a different mode."
    )
    current_prefixes = () if before is None else before.prefixes
    if prefixes and not bcast:
        raise Error("ERR PREFIX option requires BCAST mode to be enabled")
    if before is not None and bool(current_prefixes) != bcast:
        raise Error(switch.format("BCAST mode on/off"))
    if bcast and modes:
        raise Error("ERR OPTIN and OPTOUT are not compatible with BCAST")
    if len(modes) > 1:
        raise Error("ERR You can't use both OPTIN and OPTOUT")
    if before is not None and before.mode and modes and modes != [before.mode]:
        raise Error(switch.format("OPTIN/OPTOUT mode"))
    if len(current_prefixes) + len(prefixes) > PREFIXES_MAX:
        raise Error(f"ERR a client has at most {PREFIXES_MAX} prefixes")
    for what, pairs in (
        ("an existing", product(prefixes, current_prefixes)),
        ("another provided", combinations(prefixes, 2)),
    ):
        for one, other in pairs:
            if one.startswith(other) or other.startswith(one):
                raise Error(
                    f"ERR Prefix '{quote_for_error(one)}' overlaps with {what} prefix "
                    f"'{quote_for_error(other)}'. Prefixes for a single client must not overlap."
                )


@COMMANDS.command("CLIENT|CACHING", 3, _FLAGS)
@as_command_handler
def _client_caching(node: Node, session: Connection, command: Command) -> bytes:
    """(YES|NO): track the keys of the next command, or do not."""
    tracking, option = session.tracking, command[2].upper()
    if tracking is None:
        raise Error(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN "
            "or OPTOUT mode enabled"
        )
    mode = {b"YES": "optin", b"NO": "optout"}.get(option)
    if mode is None:
        raise BadSyntax
    if tracking.mode != mode:
        raise Error(
            f"ERR CLIENT CACHING {option.decode()} is only valid when tracking is enabled in "
            f"{mode.upper()} mode."
        )
    tracking.turned = True
    tracking.turns_next = session.diverted is None  # inside EXEC, it applies until EXEC ends
    return OK


@COMMANDS.command("CLIENT|GETREDIR", 2, _FLAGS)
def _client_getredir(node: Node, session: Connection, command: Command) -> None:
    """Return the id of the client that receives invalidations; 0 for this client, -1 if off."""
    session.reply(-1 if session.tracking is None else session.tracking.redirect)


@COMMANDS.command("CLIENT|TRACKINGINFO", 2, _FLAGS)
def _client_trackinginfo(node: Node, session: Connection, command: Command) -> None:
    """Return the options of tracking."""
    tracking = session.tracking or TrackingState(redirect=-1)
    flags = (
        "off" if session.tracking is None else "on",
        "bcast" if tracking.prefixes else "",
        tracking.mode,
        {"optin": "caching-yes", "optout": "caching-no"}.get(tracking.mode, "")
        if tracking.turned
        else "",
        "noloop" if tracking.noloop else "",
        "broken_redirect" if tracking.broken else "",
    )
    flag_set = Members(flag.encode() for flag in flags if flag)
    session.reply(
        Map(
            [
                (b"flags", flag_set),
                (b"redirect", tracking.redirect),
                (b"prefixes", sorted(tracking.prefixes)),
            ]
        )
    )
