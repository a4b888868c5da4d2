"""The workload `log` on etcd's watches."""

import asyncio
import contextlib
from typing import Any

from harness import Op
from targets.etcd.clients import EtcdClient, RequestFailed

POLL_WAIT_S = 0.05


class LogClient(EtcdClient):
    """A log is a range with one key per record, whose position is the revision of its put.

    One watch stays open while the polls continue each other, so it is exposed to faults. Its events
    are returned exactly as they arrive.
    """

    _watcher: asyncio.Task[None] | None = None
    _cursor: list[int | None] | None = None  # the value of the poll that continues the watch

    async def invoke(self, op: Op, /) -> Op:
        key, argument = op.value
        result: Any
        if op.f == "append":
            put = self._rpc.PutRequest(**self._put(f"l{key}/{argument}", argument)["request_put"])
            result = [argument, (await self._call(self._etcd.kvstub.Put, put)).header.revision]
        elif op.f == "read":
            records = sorted(
                [revision, int(each.value)]
                for each in await self._read(f"l{key}/")
                for revision in {each.create_revision, each.mod_revision}  # if a put ran twice
            )
            result = {"start": 0, "records": records}  # compaction removes no current key
        else:
            result = await self._poll(key, argument)
        return op.completed("ok", value=[key, result])

    async def close(self) -> None:
        await self._stop_watching()
        await super().close()

    async def _stop_watching(self) -> None:
        if self._watcher is not None:
            self._watcher.cancel()
            await asyncio.gather(self._watcher, return_exceptions=True)

    async def _poll(self, key: int, after: int | None) -> Any:
        if self._watcher is None or self._cursor != [key, after]:
            await self._stop_watching()
            self._records: list[list[int]] = []
            self._compacted, self._arrived = 0, asyncio.Event()
            self._watcher = asyncio.create_task(self._watch(key, (after or 0) + 1))
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(POLL_WAIT_S):
                await self._arrived.wait()
        if self._watcher.done() and not self._records:
            self._watcher.result()  # raises the error that ended the watch
        records, self._records = self._records, []
        self._arrived.clear()
        self._cursor = [key, records[-1][0] if records else after]
        return {"start": self._compacted, "records": records} if self._compacted else records

    async def _watch(self, key: int, revision: int) -> None:
        """Collect events. If `revision` was compacted, continue at the oldest retained revision."""
        span = self._get(f"l{key}/")["request_range"]
        create = {"key": span["key"], "range_end": span["range_end"]}
        stream = self._rpc.WatchStub(self._etcd.channel).Watch()

        async def watch_from(start: int) -> None:
            request = create | {"start_revision": start}
            await stream.write(self._rpc.WatchRequest(create_request=request))

        try:
            await watch_from(revision)
            async for reply in stream:
                for event in reply.events:
                    self._records.append([event.kv.mod_revision, int(event.kv.value)])
                    self._arrived.set()
                if reply.compact_revision:
                    self._compacted = reply.compact_revision
                    await watch_from(reply.compact_revision)
                elif reply.canceled:
                    raise RequestFailed(f"the watch was cancelled: {reply.cancel_reason}")
        except self._rpc.AioRpcError as e:
            raise RequestFailed(e.details()) from e
        except asyncio.InvalidStateError as e:  # a write to a stream that has just ended
            raise RequestFailed("the watch ended") from e
        finally:
            stream.cancel()
        raise RequestFailed("the watch ended")
