"""Geospatial commands, on sorted sets whose scores are geohashes.

A search scans the geohash boxes around the shape, but not the same boxes as Redis. This has two
visible effects. Without ASC or DESC, results are in score order here and in box order in Redis. And
a search radius close to the earth's radius finds every member here, but not in Redis.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import chain
from typing import Any, Final

from harness.redis import known_bugs
from harness.redis.resp import NIL_ARRAY, BadSyntax, Command, Error, Formatted, number_text
from targets.engine.datatypes import geohash
from targets.engine.execution import Call, Commands
from targets.engine.parsing import floating, integer
from targets.engine.table import ONE
from targets.engine.values import SortedSet

COMMANDS: Commands = Commands()

UNITS: Final = {b"M": 1.0, b"KM": 1000.0, b"FT": 0.3048, b"MI": 1609.34}
NO_MEMBER = "ERR could not decode requested zset member"


def _parse_position(longitude: bytes, latitude: bytes) -> tuple[float, float]:
    x, y = floating(longitude), floating(latitude)
    if abs(x) > geohash.LONGITUDE_MAX or abs(y) > geohash.LATITUDE_MAX:
        raise Error(f"ERR invalid longitude,latitude pair {x:.6f},{y:.6f}")
    return x, y


def _parse_unit_metres(call: Call, arg: bytes) -> float:
    any_case = call.version.since((7, 0), (0, 0))  # 6.2 accepts only lower case
    metres = UNITS.get(arg.upper())
    if metres is None or (not any_case and not arg.islower()):
        raise Error("ERR unsupported unit provided. please use M, KM, FT, MI")
    return metres


def _sorted_set_or_empty(call: Call, key: bytes) -> SortedSet:
    value = call.lookup_typed(key, SortedSet)
    return SortedSet() if value is None else value


def _member_position(value: SortedSet, member: bytes) -> tuple[float, float] | None:
    score = value.scores.get(member)
    return None if score is None else geohash.decode(geohash.from_score(score))


def _format_coordinate(call: Call, number: float) -> Formatted:
    if call.version.since((8, 0)):
        return Formatted(number_text(number, shortest=True))
    text = f"{number:.17f}".rstrip("0").rstrip(".")
    return Formatted((text if text not in ("-0", "") else "0").encode())


def _format_distance(distance: float) -> bytes:
    return b"%.4f" % distance


@COMMANDS.command("GEOADD", -5, "write denyoom", ONE)
def _geoadd(call: Call, cmd: Command) -> Any:
    i = 2
    while i < len(cmd) and cmd[i].upper() in (b"NX", b"XX", b"CH"):
        i += 1
    options = {arg.upper() for arg in cmd[2:i]}
    if (len(cmd) - i) % 3 or len(cmd) == i or options >= {b"NX", b"XX"}:
        raise BadSyntax
    triples = [cmd[k : k + 3] for k in range(i, len(cmd), 3)]
    scores = [float(geohash.encode(*_parse_position(x, y))) for x, y, _ in triples]
    value = call.lookup_typed(cmd[1], SortedSet)
    stored = value is not None
    value = SortedSet() if value is None else value
    added = changed = 0
    for score, (_, _, member) in zip(scores, triples, strict=True):
        before = value.scores.get(member)
        if (b"NX" in options and before is not None) or (b"XX" in options and before is None):
            continue
        added += before is None
        changed += before is not None and before != score
        value.set(member, score)
    if added or changed:
        call.put(cmd[1], value)
        args = [w for s, t in zip(scores, triples, strict=True) for w in (number_text(s), t[2])]
        call.propagate_instead((b"ZADD", cmd[1], *cmd[2:i], *args))
    elif stored:
        call.propagate_instead()
    return added + changed if b"CH" in options else added


@COMMANDS.command("GEOPOS", -2, "readonly", ONE)
def _geopos(call: Call, cmd: Command) -> Any:
    value = _sorted_set_or_empty(call, cmd[1])
    positions = [_member_position(value, member) for member in cmd[2:]]
    return [
        NIL_ARRAY if position is None else [_format_coordinate(call, number) for number in position]
        for position in positions
    ]


@COMMANDS.command("GEOHASH", -2, "readonly", ONE)
def _geohash(call: Call, cmd: Command) -> Any:
    value = _sorted_set_or_empty(call, cmd[1])
    return [
        geohash.to_base32(geohash.from_score(value.scores[member]))
        if member in value.scores
        else None
        for member in cmd[2:]
    ]


@COMMANDS.command("GEODIST", -4, "readonly", ONE)
def _geodist(call: Call, cmd: Command) -> Any:
    if len(cmd) > 5:
        raise BadSyntax
    metres = _parse_unit_metres(call, cmd[4]) if len(cmd) == 5 else 1.0
    value = _sorted_set_or_empty(call, cmd[1])
    one, other = (_member_position(value, member) for member in cmd[2:4])
    if one is None or other is None:
        return None
    return _format_distance(geohash.distance(*one, *other) / metres)


# --- searches


@dataclass(slots=True)
class _SearchQuery:
    """The arguments of a search in `source`. Lengths are in metres.

    Attributes:
        member: The member at the centre, for FROMMEMBER.
        width, height: The size of a box. A search has either a box or a `radius`.
        metres: The length of the unit that the client chose.
    """

    source: SortedSet | None
    center: tuple[float, float] | None = None
    member: bytes | None = None
    radius: float | None = None
    width: float | None = None
    height: float = 0.0
    metres: float = 1.0
    with_dist: bool = False
    with_hash: bool = False
    with_coord: bool = False
    count: int = 0
    any: bool = False
    order: bytes | None = None
    store: bytes | None = None
    store_dist: bool = False


def _parse_length(arg: bytes, what: str) -> float:
    return floating(arg, f"ERR need numeric {what}")


def _parse_radius(call: Call, s: _SearchQuery, arg: bytes, unit: bytes) -> None:
    radius = _parse_length(arg, "radius")
    if radius < 0:
        raise Error("ERR radius cannot be negative")
    s.metres = _parse_unit_metres(call, unit)
    s.radius = radius * s.metres


def _parse_search_options(
    call: Call, s: _SearchQuery, args: list[bytes], *, searching: bool, storing: bool, reading: bool
) -> None:
    """Parse the trailing options into `s`.

    Args:
        searching: The command is GEOSEARCH, whose options include the shape.
        storing: The command is GEOSEARCHSTORE.
        reading: The command is a read-only variant, without STORE.
    """
    while args:
        arg = args.pop(0).upper()
        if arg in (b"WITHDIST", b"WITHHASH", b"WITHCOORD"):
            s.with_dist |= arg == b"WITHDIST"
            s.with_hash |= arg == b"WITHHASH"
            s.with_coord |= arg == b"WITHCOORD"
        elif arg in (b"ASC", b"DESC"):
            s.order = arg
        elif arg == b"ANY":
            s.any = True
        elif arg == b"COUNT" and args:
            s.count = integer(args.pop(0))
            if s.count <= 0:
                raise Error("ERR COUNT must be > 0")
        elif not searching and not reading and arg in (b"STORE", b"STOREDIST") and args:
            s.store, s.store_dist = args.pop(0), arg == b"STOREDIST"
        elif storing and arg == b"STOREDIST":
            s.store_dist = True
        elif searching:
            _parse_center_or_shape(call, s, arg, args)
        else:
            raise BadSyntax


def _parse_center_or_shape(call: Call, s: _SearchQuery, arg: bytes, args: list[bytes]) -> None:
    center = s.center is not None or s.member is not None
    shape = s.radius is not None or s.width is not None
    if arg == b"FROMMEMBER" and args and not center:
        _center_on_member(s, args.pop(0))
    elif arg == b"FROMLONLAT" and len(args) >= 2 and not center:
        s.center = _parse_position(args.pop(0), args.pop(0))
    elif arg == b"BYRADIUS" and len(args) >= 2 and not shape:
        _parse_radius(call, s, args.pop(0), args.pop(0))
    elif arg == b"BYBOX" and len(args) >= 3 and not shape:
        width = _parse_length(args.pop(0), "width")
        height = _parse_length(args.pop(0), "height")
        if width < 0 or height < 0:
            raise Error("ERR height or width cannot be negative")
        s.metres = _parse_unit_metres(call, args.pop(0))
        s.width, s.height = width * s.metres, height * s.metres
    else:
        raise BadSyntax


def _distance_if_inside(
    s: _SearchQuery, x: float, y: float, position: tuple[float, float]
) -> float | None:
    """Return a position's distance from the centre; None if it is outside the shape."""
    if s.width is not None:
        if geohash.latitude_distance(position[1], y) > s.height / 2:
            return None
        if geohash.distance(position[0], position[1], x, position[1]) > s.width / 2:
            return None
        return geohash.distance(x, y, *position)
    distance = geohash.distance(x, y, *position)
    return distance if s.radius is not None and distance <= s.radius else None


def _candidates(s: _SearchQuery, value: SortedSet) -> tuple[int, Iterator[tuple[float, bytes]]]:
    """Return the number of members near the shape, and their (score, member) in score order."""
    assert s.center is not None
    radius, order = s.radius or 0.0, value.order
    east, north = (radius, radius) if s.width is None else (s.width / 2, s.height / 2)
    spans = [
        (order.bisect_left((low, b"")), order.bisect_left((high, b"")))
        for low, high in geohash.covering_ranges(*s.center, east, north)
    ]
    members = chain.from_iterable(order.islice(start, end) for start, end in spans)
    return sum(end - start for start, end in spans), members


def preview_search(call: Call, cmd: Command) -> tuple[Iterator[bool], int, int]:
    """Parse any search command for a cost estimate; raises `Error`.

    Returns whether each candidate matches (lazily), the number of matches at which the search
    stops (0 for never), and the number of candidates.
    """
    name = cmd[0].upper()
    if name.startswith(b"GEORADIUS"):
        s = _parse_georadius(call, cmd, reading=name.endswith(b"_RO"), by_member=b"MEMBER" in name)
    else:
        s = _parse_geosearch(call, cmd, storing=name.endswith(b"STORE"))
    if s.source is None or s.center is None:
        return iter(()), 0, 0
    (x, y), (count, members) = s.center, _candidates(s, s.source)
    positions = (geohash.decode(geohash.from_score(score)) for score, _ in members)
    matches = (_distance_if_inside(s, x, y, each) is not None for each in positions)
    return matches, s.count if s.any else 0, count


def _find_matches(
    call: Call, s: _SearchQuery, value: SortedSet
) -> list[tuple[float, float, bytes]]:
    """Return (distance in metres, score, member) for each match, in the requested order."""
    assert s.center is not None
    x, y = s.center
    found = []
    _, members = _candidates(s, value)
    for score, member in members:
        position = geohash.decode(geohash.from_score(score))
        if x == geohash.LONGITUDE_MAX and position[0] < 0 and call.has_bug(known_bugs.DATE_LINE):
            continue  # Redis does not wrap around from the last cell to the first
        distance = _distance_if_inside(s, x, y, position)
        if distance is not None:
            found.append((distance, score, member))
            if s.any and len(found) == s.count:
                break
    # COUNT without ANY returns the nearest members, so it implies ASC.
    if s.order is not None or (s.count and not s.any):
        found.sort(key=lambda each: each[0], reverse=s.order == b"DESC")
    return found[: s.count] if s.count else found


def _center_on_member(s: _SearchQuery, member: bytes) -> None:
    """Centre the search on a member, which is looked up immediately if the key exists."""
    s.member = member
    if s.source is not None:
        s.center = _member_position(s.source, member)
        if s.center is None:
            raise Error(NO_MEMBER)


def _run_search(call: Call, s: _SearchQuery) -> Any:
    """Run the search, and return or store the results."""
    if s.any and not s.count:
        raise Error("ERR the ANY argument requires COUNT argument")
    with_details = s.with_dist or s.with_hash or s.with_coord
    if s.store is not None and with_details:
        raise Error(
            "ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and "
            "WITHCOORD options"
        )
    found = [] if s.source is None else _find_matches(call, s, s.source)
    if s.store is not None:
        return _store_results(call, s, found)
    return [_result_entry(call, s, *each) for each in found]


def _result_entry(call: Call, s: _SearchQuery, distance: float, score: float, member: bytes) -> Any:
    entry: list[Any] = [member]
    if s.with_dist:
        entry.append(_format_distance(distance / s.metres))
    if s.with_hash:
        entry.append(geohash.from_score(score))
    if s.with_coord:
        position = geohash.decode(geohash.from_score(score))
        entry.append([_format_coordinate(call, number) for number in position])
    return entry if len(entry) > 1 else member


def _store_results(call: Call, s: _SearchQuery, found: list[tuple[float, float, bytes]]) -> int:
    assert s.store is not None
    if not found:
        if call.remove(s.store):
            call.propagate_instead((b"DEL", s.store))
        return 0
    result = SortedSet()
    for distance, score, member in found:
        result.set(member, distance / s.metres if s.store_dist else score)
    call.peek(s.store)
    call.put(s.store, result, keep_ttl=False)
    args = [arg for score, member in result.order for arg in (number_text(score), member)]
    call.propagate_instead((b"DEL", s.store), (b"ZADD", s.store, *args))
    return len(found)


def _parse_georadius(call: Call, cmd: Command, *, reading: bool, by_member: bool) -> _SearchQuery:
    value = call.lookup_typed(cmd[1], SortedSet)
    s = _SearchQuery(value)
    rest = 3 if by_member else 4
    if by_member and value is not None:
        _center_on_member(s, cmd[2])
    if not by_member:
        s.center = _parse_position(cmd[2], cmd[3])
    # For a missing key, Redis does not parse the radius.
    if not by_member or value is not None:
        _parse_radius(call, s, cmd[rest], cmd[rest + 1])
    _parse_search_options(
        call, s, list(cmd[rest + 2 :]), searching=False, storing=False, reading=reading
    )
    return s


def _make_georadius_command(*, reading: bool, by_member: bool) -> Callable[[Call, Command], Any]:
    def run(call: Call, cmd: Command) -> Any:
        return _run_search(call, _parse_georadius(call, cmd, reading=reading, by_member=by_member))

    return run


def _find_store_key(args: Sequence[bytes], *, reading: bool) -> bytes | None:
    """Return the destination key of GEORADIUS, or None."""
    found = None
    for i, arg in enumerate(args[:-1]):
        if not reading and arg.upper() in (b"STORE", b"STOREDIST"):
            found = args[i + 1]
    return found


def _georadius_key_finder(by_member: bool) -> Callable[[Command], Sequence[bytes]]:
    def keys(cmd: Command) -> Sequence[bytes]:
        stored = _find_store_key(cmd[5 if by_member else 6 :], reading=False)
        return [cmd[1]] if stored is None else [cmd[1], stored]

    return keys


COMMANDS.command("GEORADIUS", -6, "write denyoom", ONE, _georadius_key_finder(False))(
    _make_georadius_command(reading=False, by_member=False)
)
COMMANDS.command("GEORADIUS_RO", -6, "readonly", ONE)(
    _make_georadius_command(reading=True, by_member=False)
)
COMMANDS.command("GEORADIUSBYMEMBER", -5, "write denyoom", ONE, _georadius_key_finder(True))(
    _make_georadius_command(reading=False, by_member=True)
)
COMMANDS.command("GEORADIUSBYMEMBER_RO", -5, "readonly", ONE)(
    _make_georadius_command(reading=True, by_member=True)
)


def _parse_geosearch(call: Call, cmd: Command, *, storing: bool) -> _SearchQuery:
    store = cmd[1] if storing else None
    key, *args = cmd[1 + storing :]
    s = _SearchQuery(call.lookup_typed(key, SortedSet))
    _parse_search_options(call, s, args, searching=True, storing=storing, reading=False)
    s.store = store
    if s.center is None and s.member is None:
        raise Error("ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for GEOSEARCH")
    if s.radius is None and s.width is None:
        raise Error("ERR exactly one of BYRADIUS and BYBOX can be specified for GEOSEARCH")
    if store is not None and (s.with_dist or s.with_hash or s.with_coord):
        raise Error(
            "ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
        )
    return s


@COMMANDS.command("GEOSEARCH", -7, "readonly", ONE)
def _geosearch(call: Call, cmd: Command) -> Any:
    return _run_search(call, _parse_geosearch(call, cmd, storing=False))


@COMMANDS.command("GEOSEARCHSTORE", -8, "write denyoom", (1, 2, 1))
def _geosearchstore(call: Call, cmd: Command) -> Any:
    return _run_search(call, _parse_geosearch(call, cmd, storing=True))
