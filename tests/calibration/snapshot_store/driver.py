"""The driver of the store in `server.py`. It sends each request once."""

from __future__ import annotations

import json
import socket
import sys
from typing import Any


class Client:
    def open(self, settings: dict[str, Any]) -> None:
        address = settings["host"], settings["port"]
        self.stream = socket.create_connection(address, settings["timeout_ms"] / 1000).makefile(
            "rw"
        )

    def call(self, f: str, key: int, argument: int | None) -> Any:
        print(json.dumps([f, key, argument]), file=self.stream, flush=True)
        if not (line := self.stream.readline()).endswith("\n"):
            raise ConnectionError("the server closed the connection")
        return json.loads(line)


def main() -> None:
    client = Client()
    for request in map(json.loads, sys.stdin):
        f, value = request["f"], request["value"]
        reply: dict[str, Any] = {"type": "ok"}
        try:
            if f == "open":
                client.open(value)
            else:
                reply["value"] = [value[0], client.call(f, *value)]
        except OSError as error:
            reply = {"error": str(error)}
        print(json.dumps({"id": request["id"], **reply}), flush=True)


if __name__ == "__main__":
    main()
