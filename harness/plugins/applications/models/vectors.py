"""The vector set commands of Redis 8, for the model of recorded application traffic.

A vector set has elements, each with a vector and optional attributes. The search graph is not
modelled.

A `VectorSet` has the field `format` for its dimension and options, `v` + element for each vector as
it was sent, and `a` + element for each element's attributes.
"""

import math
import struct
from collections.abc import Sequence
from typing import Any, Final

from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.execution import Call, Commands
from targets.engine.models.protocol import Keyspace, SentCommand
from targets.engine.parsing import floating, integer
from targets.engine.table import ONE
from targets.engine.values import VectorSet

COMMANDS: Commands = Commands()

_FORMAT: Final = b"format"
_VECTOR: Final = b"v"
_ATTRIBUTES: Final = b"a"
_QUANTIZATIONS: Final = (b"NOQUANT", b"Q8", b"BIN")
# Relative to the largest component. Q8 quantization has 127 steps for each sign.
_TOLERANCE: Final = 0.01
# Outside this range, normalizing a vector in 32-bit floats destroys its components.
_MAGNITUDES: Final = (1e-15, 1e15)


def _vector_set_or_empty(call: Call, key: bytes) -> VectorSet:
    """Return the vector set at a key, or a new, unstored set if the key is absent."""
    found: VectorSet | None = call.lookup_typed(key, VectorSet)
    return VectorSet() if found is None else found


def _sorted_elements(vectors: VectorSet) -> list[bytes]:
    return sorted(field[1:] for field in vectors if field[:1] == _VECTOR)


def _take_vector(args: list[bytes]) -> list[float]:
    """Parse a vector in FP32 or VALUES notation, and remove it from the start of `args`."""
    kind, size = args.pop(0).upper(), args.pop(0)
    if kind == b"FP32" and size and len(size) % 4 == 0:
        return list(struct.unpack(f"<{len(size) // 4}f", size))
    if kind != b"VALUES" or integer(size) <= 0:
        raise BadSyntax
    return [floating(args.pop(0)) for _ in range(integer(size))]


def _parse_vadd_arguments(args: list[bytes]) -> tuple[bytes, list[float], dict[bytes, bytes]]:
    """Return the element, the vector and the options of VADD."""
    options = {b"REDUCE": b"0", b"quantization": b"Q8", b"M": b"16"}
    try:
        if args[0].upper() == b"REDUCE":
            options[b"REDUCE"], args = args[1], args[2:]
        vector, element = _take_vector(args), args.pop(0)
        while args:
            arg = args.pop(0).upper()
            if arg in _QUANTIZATIONS:
                options[b"quantization"] = arg
            elif arg in (b"EF", b"M", b"SETATTR"):
                options[arg] = args.pop(0)
            elif arg != b"CAS":
                raise BadSyntax
    except IndexError:
        raise BadSyntax from None
    if integer(options[b"M"]) < 4 or integer(options.get(b"EF", b"1")) <= 0:
        raise BadSyntax
    return element, vector, options


@COMMANDS.command("VADD", -5, "write denyoom", ONE)
def _vadd(call: Call, cmd: Command) -> Any:
    element, vector, options = _parse_vadd_arguments(list(cmd[2:]))
    vectors = _vector_set_or_empty(call, cmd[1])
    numbers = integer(options[b"REDUCE"]), integer(options[b"M"]), len(vector)
    layout = [options[b"quantization"], *(b"%d" % number for number in numbers)]
    stored_layout = vectors.get(_FORMAT, b" ".join(layout)).split()
    if stored_layout[0] != layout[0]:
        raise Error("ERR asked quantization mismatch with existing vector set")
    if stored_layout[2] != layout[2]:
        raise Error("ERR asked M value mismatch with existing vector set")
    if stored_layout != layout:
        raise BadSyntax
    is_new = _VECTOR + element not in vectors
    vectors[_FORMAT] = b" ".join(layout)
    vectors[_VECTOR + element] = struct.pack(f"<{len(vector)}d", *vector)
    if b"SETATTR" in options:
        _set_attributes(vectors, element, options[b"SETATTR"])
    call.put(cmd[1], vectors)
    return int(is_new)


def _set_attributes(vectors: VectorSet, element: bytes, attributes: bytes) -> None:
    if attributes:
        vectors[_ATTRIBUTES + element] = attributes
    else:
        vectors.pop(_ATTRIBUTES + element, None)


@COMMANDS.command("VSETATTR", 4, "write fast", ONE)
def _vsetattr(call: Call, cmd: Command) -> Any:
    vectors = _vector_set_or_empty(call, cmd[1])
    if _VECTOR + cmd[2] not in vectors:
        return 0
    _set_attributes(vectors, cmd[2], cmd[3])
    call.touch(cmd[1])
    return 1


@COMMANDS.command("VREM", 3, "write", ONE)
def _vrem(call: Call, cmd: Command) -> Any:
    vectors = _vector_set_or_empty(call, cmd[1])
    if vectors.pop(_VECTOR + cmd[2], None) is None:
        return 0
    vectors.pop(_ATTRIBUTES + cmd[2], None)
    call.touch(cmd[1])
    # Only the format field is left, so the set is empty.
    if len(vectors) == 1:
        call.remove(cmd[1])
    return 1


@COMMANDS.command("VCARD", 2, "readonly fast", ONE)
def _vcard(call: Call, cmd: Command) -> Any:
    return len(_sorted_elements(_vector_set_or_empty(call, cmd[1])))


@COMMANDS.command("VISMEMBER", 3, "readonly", ONE)
def _vismember(call: Call, cmd: Command) -> Any:
    return int(_VECTOR + cmd[2] in _vector_set_or_empty(call, cmd[1]))


@COMMANDS.command("VGETATTR", 3, "readonly fast", ONE)
def _vgetattr(call: Call, cmd: Command) -> Any:
    return _vector_set_or_empty(call, cmd[1]).get(_ATTRIBUTES + cmd[2])


@COMMANDS.command("VRANGE", -4, "readonly", ONE)
def _vrange(call: Call, cmd: Command) -> Any:
    if cmd[2:] != (b"-", b"+"):  # other ranges are not checked
        raise BadSyntax
    return _sorted_elements(_vector_set_or_empty(call, cmd[1]))


@COMMANDS.command("VEMB", -3, "readonly fast", ONE)
def _vemb(call: Call, cmd: Command) -> Any:
    """Return the vector as it was sent, or only its signs with BIN quantization."""
    vectors = _vector_set_or_empty(call, cmd[1])
    packed = vectors.get(_VECTOR + cmd[2])
    if packed is None:
        return None
    quantization, reduced, *_ = vectors[_FORMAT].split()
    vector: Sequence[float] = struct.unpack(f"<{len(packed) // 8}d", packed)
    if len(cmd) > 3 or reduced != b"0" or not all(map(_has_safe_magnitude, vector)):
        raise BadSyntax  # the projection of REDUCE is random
    if quantization == b"BIN":
        vector = [1 if each > 0 else -1 for each in vector]
    return [repr(each).encode() for each in vector]


def _has_safe_magnitude(component: float) -> bool:
    return component == 0 or _MAGNITUDES[0] < abs(component) < _MAGNITUDES[1]


def _vectors_are_close(expected: Any, seen: Any) -> bool:
    if type(expected) is not tuple or type(seen) is not tuple or len(expected) != len(seen):
        return bool(expected == seen)
    try:
        pairs = [(float(a), float(b)) for a, b in zip(expected, seen, strict=True)]
    except TypeError, ValueError:
        return False
    tolerance = _TOLERANCE * max(abs(a) for a, _ in pairs)
    return all(math.isclose(a, b, abs_tol=tolerance) for a, b in pairs)


def _check_vector(keyspace: Keyspace, sent: SentCommand) -> bool:
    return keyspace.check(sent, _vectors_are_close)


def _check_attributes(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check VGETATTR.

    Empty attributes are returned as nil or as an empty string, depending on the command that set
    them.
    """
    return keyspace.check(sent, lambda expected, seen: expected == (None if seen == "" else seen))


def _check_vector_write(keyspace: Keyspace, sent: SentCommand) -> bool:
    """Check a vector set write without invalidating WATCHes.

    Vector sets are a Redis module, which decides for itself whether a write invalidates a WATCH.
    """
    return keyspace.check(sent, may_change_nothing=True)


VECTOR_RULES: Final = {
    "VEMB": _check_vector,
    "VGETATTR": _check_attributes,
    **dict.fromkeys(("VADD", "VREM", "VSETATTR"), _check_vector_write),
}
