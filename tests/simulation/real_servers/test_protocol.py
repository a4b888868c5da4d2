"""The driver's protocol.py and the library's protocol.h define the same messages."""

import subprocess
from pathlib import Path

import pytest

from harness.native._core import SEND_BUFFER_BYTES
from harness.simulation.lockstep import protocol
from harness.simulation.lockstep.protocol import Kind, Message
from tests.conftest import ROOT
from tests.simulation.real_servers.binaries import compile_c

HEADER = ROOT / "harness/native/lockstep/protocol.h"
ADDRESS = ("10.0.0.2", 6379)
# The fields of each kind of message, in the order in which the driver passes or reads their values.
FIELDS = {
    Kind.START: ("start.seed", "start.ip", "start.pid"),
    Kind.RUN: ("run.monotonic_ns", "run.wall_ns", "run.cpu"),
    Kind.ACCEPTED: ("addresses.local", "addresses.peer"),
    Kind.CONNECTED: ("addresses.local", "addresses.peer"),
    Kind.END_OF_STREAM: (),
    Kind.FAILED: ("number",),
    Kind.WRITABLE: ("flag",),
    Kind.SIGNAL: ("number",),
    Kind.SHORTEN_READS: (),
    Kind.DATA: ("size",),
    Kind.LISTEN: ("addresses.local",),
    Kind.CONNECT: ("addresses.local", "addresses.peer"),
    Kind.CONSUMED: ("size",),
    Kind.UNREAD: ("flag",),
    Kind.KEEPALIVE: ("option.level", "option.name", "option.value"),
    Kind.CLOSE: ("flag",),
    Kind.WAIT: ("wait.deadline_ns", "wait.charged_ns", "wait.computing_ns"),
    Kind.EXIT: (),
    Kind.ESCAPE: ("size",),
}


@pytest.mark.build
def test_both_sides_encode_every_message_alike(tmp_path: Path) -> None:
    """The compiler also fails if the header has a kind that the driver lacks."""
    statements, expected = [], b""
    for kind in Kind:
        values = [2**40 + position for position, _ in enumerate(FIELDS[kind])]
        fields = "".join(f", .{f} = {v}" for f, v in zip(FIELDS[kind], values, strict=True))
        statements.append(f"put((struct Message){{.kind = {kind.name}, .socket = -7{fields}}});")
        expected += protocol.encode(kind, -7, *values)
    source = tmp_path / "messages.c"
    source.write_text(f"""
        #include <stdio.h>
        #include "{HEADER}"
        _Static_assert(SOCKET_BUFFER_BYTES == {protocol.SOCKET_BUFFER_BYTES}, "buffer");
        _Static_assert(TURN_SEND_BYTES == {SEND_BUFFER_BYTES}, "send buffer");
        _Static_assert(INT64_MAX == {protocol.NEVER}, "no deadline");
        _Static_assert((0x0A000002L << PORT_BITS | 6379) == {protocol.pack_address(ADDRESS)}, "ip");
        static void put(struct Message message) {{
          switch ((enum MessageKind)message.kind) {{
            {" ".join(f"case {kind.name}:" for kind in Kind)}
            fwrite(&message, sizeof message, 1, stdout);
          }}
        }}
        int main(void) {{ {" ".join(statements)} }}
    """)
    program = compile_c(tmp_path / "messages", "-Werror=switch", source)
    assert subprocess.run([program], capture_output=True, check=True).stdout == expected


def test_messages_are_decoded_wherever_the_stream_is_split() -> None:
    stream = protocol.encode(Kind.DATA, 3, 5) + b"hello" + protocol.encode(Kind.WAIT, 0, 7, 8, 9)
    expected = [Message(Kind.DATA, 3, [5, 0, 0], b"hello"), Message(Kind.WAIT, 0, [7, 8, 9], b"")]
    for split in range(len(stream)):
        messages: list[Message] = []
        rest = protocol.decode(stream[:split], messages)
        assert not protocol.is_whole_turn(messages)
        assert protocol.decode(rest + stream[split:], messages) == b""
        assert messages == expected
        assert protocol.is_whole_turn(messages)


def test_an_address_survives_packing() -> None:
    assert protocol.unpack_address(protocol.pack_address(ADDRESS)) == ADDRESS
