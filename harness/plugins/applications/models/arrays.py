"""The array commands of Redis 8.8, for the model of recorded application traffic.

An array has sparse values by index, and a cursor at which ARINSERT and ARRING write.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final

from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.execution import Call, Commands
from targets.engine.parsing import integer
from targets.engine.table import ONE
from targets.engine.values import Array

COMMANDS: Commands = Commands()

_CURSOR: Final = b"cursor"  # the field that stores the cursor; absent while the cursor is 0
_MAX_INDEX: Final = 2**64 - 2
_MAX_RANGE: Final = 1_000_000  # positions in a reply to ARGETRANGE


def _parse_index(arg: bytes) -> int:
    if not arg.isdigit() or len(arg) > 20 or int(arg) > _MAX_INDEX:
        raise BadSyntax
    return int(arg)


def _field_for_index(index: int) -> bytes:
    if index > _MAX_INDEX:
        raise BadSyntax
    return b"%d" % index


def _get_array(call: Call, key: bytes) -> Array:
    """Return the array at a key, or a new, unstored array if the key is absent."""
    found: Array | None = call.lookup_typed(key, Array)
    return Array() if found is None else found


def _used_indexes(array: Array) -> list[int]:
    return sorted(int(field) for field in array if field != _CURSOR)


def _value_count(array: Array) -> int:
    return len(array) - (_CURSOR in array)


def _get_cursor(array: Array) -> int:
    return int(array.get(_CURSOR, 0))


def _set_cursor(array: Array, index: int) -> None:
    if index:
        array[_CURSOR] = b"%d" % index
    else:
        array.pop(_CURSOR, None)


def _argument_pairs(args: Sequence[bytes]) -> Iterable[tuple[bytes, bytes]]:
    if len(args) % 2:
        raise BadSyntax
    return zip(args[::2], args[1::2], strict=True)


def _store_values(call: Call, key: bytes, values: Iterable[tuple[int, bytes]]) -> int:
    """Store values by index; return how many positions were empty."""
    fields = {_field_for_index(index): value for index, value in values}
    array = _get_array(call, key)
    before = len(array)
    array.update(fields)
    call.put(key, array)
    return len(array) - before


def _delete_indexes(call: Call, key: bytes, indexes: Iterable[int]) -> int:
    array = _get_array(call, key)
    deleted = sum(array.pop(_field_for_index(index), None) is not None for index in indexes)
    if deleted and not _value_count(array):
        call.remove(key)
    elif deleted:
        call.touch(key)
    return deleted


@COMMANDS.command("ARSET", -4, "write denyoom fast", ONE)
def _arset(call: Call, cmd: Command) -> Any:
    return _store_values(call, cmd[1], enumerate(cmd[3:], _parse_index(cmd[2])))


@COMMANDS.command("ARMSET", -4, "write denyoom fast", ONE)
def _armset(call: Call, cmd: Command) -> Any:
    return _store_values(
        call, cmd[1], [(_parse_index(index), value) for index, value in _argument_pairs(cmd[2:])]
    )


@COMMANDS.command("ARDEL", -3, "write fast", ONE)
def _ardel(call: Call, cmd: Command) -> Any:
    return _delete_indexes(call, cmd[1], [*map(_parse_index, cmd[2:])])


@COMMANDS.command("ARDELRANGE", -4, "write", ONE)
def _ardelrange(call: Call, cmd: Command) -> Any:
    ranges = [sorted(map(_parse_index, bounds)) for bounds in _argument_pairs(cmd[2:])]
    used = _used_indexes(_get_array(call, cmd[1]))
    return _delete_indexes(
        call, cmd[1], [i for i in used if any(low <= i <= high for low, high in ranges)]
    )


@COMMANDS.command("ARINSERT", -3, "write denyoom fast", ONE)
def _arinsert(call: Call, cmd: Command) -> Any:
    first = _get_cursor(_get_array(call, cmd[1]))
    _store_values(call, cmd[1], enumerate(cmd[2:], first))
    last = first + len(cmd) - 3
    _set_cursor(_get_array(call, cmd[1]), last + 1)
    return last


@COMMANDS.command("ARSEEK", 3, "write fast", ONE)
def _arseek(call: Call, cmd: Command) -> Any:
    index, array = _parse_index(cmd[2]), _get_array(call, cmd[1])
    if not array:
        return 0
    _set_cursor(array, index)
    call.touch(cmd[1])
    return 1


@COMMANDS.command("ARRING", -4, "write denyoom", ONE)
def _arring(call: Call, cmd: Command) -> Any:
    size = integer(cmd[2])
    if size <= 0:
        raise Error("ERR size must be positive")
    array = _get_array(call, cmd[1])
    _resize_ring(array, size)
    for value in cmd[3:]:
        index = _get_cursor(array) % size
        array[_field_for_index(index)] = value
        _set_cursor(array, index + 1)
    call.put(cmd[1], array)
    return _get_cursor(array) - 1


def _resize_ring(array: Array, size: int) -> None:
    """Move the newest values of a ring buffer to its start when its size changes.

    This happens if the ring shrinks, or if it grows after it has wrapped around. Values are
    retained from the newest backwards, up to the first empty position.
    """
    length, cursor = max(map(int, array.keys() - {_CURSOR}), default=-1) + 1, _get_cursor(array)
    if size == length or (size > length and not 0 < cursor < length):
        return
    newest: list[bytes] = []
    while len(newest) < min(size, length):
        value = array.get(_field_for_index((cursor - 1 - len(newest)) % length))
        if value is None:
            break
        newest.append(value)
    array.clear()
    array.update({_field_for_index(index): value for index, value in enumerate(reversed(newest))})
    _set_cursor(array, len(newest))


@COMMANDS.command("ARGET", 3, "readonly fast", ONE)
def _arget(call: Call, cmd: Command) -> Any:
    return _armget(call, cmd)[0]


@COMMANDS.command("ARMGET", -3, "readonly fast", ONE)
def _armget(call: Call, cmd: Command) -> Any:
    array = _get_array(call, cmd[1])
    return [array.get(_field_for_index(_parse_index(arg))) for arg in cmd[2:]]


@COMMANDS.command("ARGETRANGE", 4, "readonly", ONE)
def _argetrange(call: Call, cmd: Command) -> Any:
    start, end = map(_parse_index, cmd[2:])
    if abs(end - start) >= _MAX_RANGE:
        raise BadSyntax
    array, step = _get_array(call, cmd[1]), 1 if start <= end else -1
    return [array.get(_field_for_index(index)) for index in range(start, end + step, step)]


@COMMANDS.command("ARSCAN", -4, "readonly", ONE)
def _arscan(call: Call, cmd: Command) -> Any:
    start, end = map(_parse_index, cmd[2:4])
    if len(cmd) > 4 and (len(cmd) != 6 or cmd[4].upper() != b"LIMIT" or integer(cmd[5]) <= 0):
        raise BadSyntax
    array = _get_array(call, cmd[1])
    found = [index for index in _used_indexes(array) if min(start, end) <= index <= max(start, end)]
    found = found if start <= end else found[::-1]
    limit = integer(cmd[5]) if len(cmd) > 4 else None
    return [[index, array[_field_for_index(index)]] for index in found[:limit]]


@COMMANDS.command("ARLEN", 2, "readonly fast", ONE)
def _arlen(call: Call, cmd: Command) -> Any:
    return max(_used_indexes(_get_array(call, cmd[1])), default=-1) + 1


@COMMANDS.command("ARCOUNT", 2, "readonly fast", ONE)
def _arcount(call: Call, cmd: Command) -> Any:
    return _value_count(_get_array(call, cmd[1]))


@COMMANDS.command("ARNEXT", 2, "readonly fast", ONE)
def _arnext(call: Call, cmd: Command) -> Any:
    cursor = _get_cursor(_get_array(call, cmd[1]))
    return cursor if cursor <= _MAX_INDEX else None
