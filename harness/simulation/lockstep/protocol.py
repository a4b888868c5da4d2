"""The messages between a server and its driver. harness/native/lockstep/protocol.h defines them."""

import struct
from enum import IntEnum
from ipaddress import IPv4Address
from typing import Final

import msgspec

from harness.host import Address

SOCKET_BUFFER_BYTES: Final = 256 << 10
NEVER: Final = 2**63 - 1
_PORT_BITS: Final = 16
_HEADER: Final = struct.Struct("iiqqq")


class Kind(IntEnum):
    START = 0
    RUN = 1
    ACCEPTED = 2
    CONNECTED = 3
    END_OF_STREAM = 4
    FAILED = 5
    WRITABLE = 6
    SIGNAL = 7
    SHORTEN_READS = 8
    DATA = 9
    LISTEN = 10
    CONNECT = 11
    CONSUMED = 12
    UNREAD = 13
    KEEPALIVE = 14
    CLOSE = 15
    WAIT = 16
    EXIT = 17
    ESCAPE = 18


_WITH_PAYLOAD: Final = frozenset({Kind.DATA, Kind.ESCAPE})
_ENDING_A_TURN: Final = frozenset({Kind.WAIT, Kind.EXIT, Kind.ESCAPE})


class Message(msgspec.Struct, gc=False):
    """A message from a server. The meaning of `values` depends on the kind; see protocol.h."""

    kind: int
    socket: int
    values: list[int]
    payload: bytes


def encode(kind: Kind, socket: int = 0, first: int = 0, second: int = 0, third: int = 0) -> bytes:
    """Return a message to a server, without its payload."""
    return _HEADER.pack(kind, socket, first, second, third)


def decode(data: bytes, messages: list[Message]) -> bytes:
    """Append the complete messages in `data` to a list, and return the remaining bytes."""
    offset = 0
    while len(data) - offset >= _HEADER.size:
        kind, socket, *values = _HEADER.unpack_from(data, offset)
        begin = offset + _HEADER.size
        end = begin + values[0] if kind in _WITH_PAYLOAD else begin
        if end > len(data):
            break
        messages.append(Message(kind, socket, values, data[begin:end]))
        offset = end
    return data[offset:]


def is_whole_turn(messages: list[Message]) -> bool:
    return bool(messages) and messages[-1].kind in _ENDING_A_TURN


def pack_ip(ip: str) -> int:
    return int(IPv4Address(ip))


def pack_address(address: Address) -> int:
    ip, port = address
    return pack_ip(ip) << _PORT_BITS | port


def unpack_address(packed: int) -> Address:
    ip, port = divmod(packed, 1 << _PORT_BITS)
    return str(IPv4Address(ip)), port
