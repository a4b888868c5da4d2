"""Regenerates the bundled command table, harness/redis/command_table.json, from real servers.

Usage: python tools/command_table.py SERVER_BINARY ...

The bundled table describes Redis 7.0.15, Redis 8.8.0 and Valkey 9.1.0.
"""

import socket
import subprocess
import sys
import tempfile
import time

import msgspec

from harness.redis.command_table import BUNDLED_FILE, CommandFacts, CommandTable
from harness.redis.resp import decode, pack, read_reply


def query_commands(binary: str) -> object:
    """Start a server, and return its reply to COMMAND."""
    with tempfile.TemporaryDirectory() as folder, socket.socket(socket.AF_UNIX) as client:
        path = f"{folder}/socket"
        command = [binary, "--port", "0", "--unixsocket", path, "--dir", folder]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
            try:
                while client.connect_ex(path) and server.poll() is None:
                    time.sleep(0.01)
                client.sendall(pack([b"COMMAND"]))
                with client.makefile("rb") as replies:
                    return decode(read_reply(replies))
            finally:
                server.kill()


def format_table(table: CommandTable) -> bytes:
    """Return a table as JSON, with one line for all commands that have the same facts."""
    groups: dict[CommandFacts, list[str]] = {}
    for name in sorted(table):
        groups.setdefault(table[name], []).append(name)
    rows = [(facts, " ".join(names)) for facts, names in groups.items()]
    lines = sorted(msgspec.json.encode(row, order="deterministic") for row in rows)
    return b"[\n" + b",\n".join(lines) + b"\n]\n"


if __name__ == "__main__":
    merged = CommandTable()
    for each in sys.argv[1:] or sys.exit(__doc__):
        merged = merged.with_reply(query_commands(each))
    BUNDLED_FILE.write_bytes(format_table(merged))
