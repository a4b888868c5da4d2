"""A server with two ports, which connects to another server on request.

    python relay.py NAME HOST CLIENT_PORT PEER_PORT

To an empty line it replies with its name and the name of the port. To `HOST PORT SECONDS` it
replies with the reply of that address, or with `timeout`.
"""

import asyncio
import sys
from functools import partial


async def request(host, port, line=""):
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        writer.write(f"{line}\n".encode())
        return (await reader.readline()).decode().strip()
    finally:
        writer.close()


async def handle(reply, reader, writer):
    if fields := (await reader.readline()).decode().split():
        try:
            reply = await asyncio.wait_for(request(*fields[:2]), float(fields[2]))
        except TimeoutError:
            reply = "timeout"
    writer.write(f"{reply}\n".encode())
    writer.close()


async def serve(name, host, client_port, peer_port, simulated_host=None):
    for port, number in (("peer", peer_port), ("client", client_port)):
        server = await asyncio.start_server(partial(handle, f"{name} {port}"), host, int(number))
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(*sys.argv[1:]))
