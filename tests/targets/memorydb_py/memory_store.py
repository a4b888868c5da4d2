"""An in-memory object store whose contents tests can inspect and modify."""

import asyncio


class MemoryStore:
    """An in-memory object store for simulated processes. It never fails.

    Every call takes `LATENCY_S` seconds.
    """

    LATENCY_S = 0.01

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}

    async def names(self) -> list[str]:
        await asyncio.sleep(self.LATENCY_S)
        return sorted(self.objects)

    async def get(self, name: str) -> bytes:
        await asyncio.sleep(self.LATENCY_S)
        if name not in self.objects:
            raise FileNotFoundError(name)
        return self.objects[name]

    async def put(self, name: str, data: bytes) -> None:
        await asyncio.sleep(self.LATENCY_S)
        self.objects[name] = data

    async def delete(self, name: str) -> None:
        await asyncio.sleep(self.LATENCY_S)
        self.objects.pop(name, None)
