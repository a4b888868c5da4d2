"""An application that sends the commands of a JSON file alone, pipelined and in transactions.

It writes only the three keys of `SETUP`, and fails if the server accepts one of the commands.
"""

import json
import os
import socket
import sys
from pathlib import Path
from urllib.parse import urlsplit

from harness.redis.resp import pack, read_reply

SETUP = ["SET", "{t}text", "text"], ["RPUSH", "{t}list", "x"], ["SET", "{t}count", "0"]
WRITE = ["INCR", "{t}count"]


class Connection:
    def __init__(self, host, port):
        self.socket = socket.create_connection((host, port), timeout=30)
        self.replies = self.socket.makefile("rb")

    def send(self, *commands):
        self.socket.sendall(b"".join(pack(map(str.encode, each)) for each in commands))
        return [read_reply(self.replies) for _ in commands]

    def close(self):
        self.replies.close()
        self.socket.close()


def main():
    url, forms = urlsplit(os.environ["REDIS_URL"]), json.loads(Path(sys.argv[1]).read_text())
    connection = Connection(url.hostname, url.port)
    send = connection.send
    send(*SETUP)
    for number, form in enumerate(forms):
        assert send(form)[0].startswith(b"-"), form
        # `error-replies` requires that the server accepts most writes.
        others = [WRITE] if number % 2 else []
        send(form, ["MULTI"], *others, form, ["EXEC"], ["GET", "{t}count"], *[WRITE] * 4)
    send(*[WRITE] * 10 * len(forms))


if __name__ == "__main__":
    main()
