"""The workloads' operations as requests of etcd's gRPC API."""

from collections.abc import Sequence
from typing import Any

from harness import Client, Op

Message = dict[str, Any]  # the fields of a protobuf message

# By default, gRPC retries, obeys proxy variables and shares connections between channels.
CHANNEL = {
    "grpc.enable_retries": 0,
    "grpc.enable_http_proxy": 0,
    "grpc.use_local_subchannel_pool": 1,
}
# Errors that prove that a request had no effect.
REJECTIONS = ("etcdserver: too many requests", "etcdserver: requested lease not found")


class RequestFailed(OSError):
    """A gRPC error, without the debugging text that would hide its cause in the history."""


class EtcdClient(Client):
    """A connection to one member, and builders for the steps of transactions."""

    async def open(self) -> None:
        import aetcd  # optional, and not needed to list targets or to check stored runs

        self._rpc = aetcd.rpc
        self._etcd = aetcd.Client(*self.address, options=CHANNEL)
        await self._etcd.connect()
        # Channels connect lazily, which would make every write to a dead member indeterminate.
        await self._call(
            self._etcd.kvstub.Range, self._rpc.RangeRequest(key=self._key(""), serializable=True)
        )

    async def close(self) -> None:
        await self._etcd.close()

    def is_definite(self, error: Exception, /) -> bool:
        return str(error) in REJECTIONS

    async def _call(self, method: Any, request: Any) -> Any:
        try:
            return await method(request)
        except self._rpc.AioRpcError as e:
            raise RequestFailed(e.details()) from e

    async def _txn(
        self, *steps: Message, when: Sequence[Message] = (), otherwise: Sequence[Message] = ()
    ) -> tuple[bool, list[Any]]:
        """Return whether the comparisons in `when` held, and the entries that each step read."""
        request = self._rpc.TxnRequest(compare=when, success=steps, failure=otherwise)
        reply = await self._call(self._etcd.kvstub.Txn, request)
        return reply.succeeded, [each.response_range.kvs for each in reply.responses]

    async def _read(self, name: str) -> Any:
        request = self._rpc.RangeRequest(**self._get(name)["request_range"])
        return (await self._call(self._etcd.kvstub.Range, request)).kvs

    def _key(self, name: str) -> bytes:
        return f"{self.options.prefix}{name}".encode()

    def _get(self, name: str) -> Message:
        """Return a step that reads a key, or all keys below a name that ends with a slash."""
        key, local = self._key(name), self.options.options.get("reads") == "serializable"
        end = key[:-1] + b"0" if name.endswith("/") else b""  # "0" follows "/" in ASCII
        return {"request_range": {"key": key, "range_end": end, "serializable": local}}

    def _put(self, name: str, value: int, lease: int = 0) -> Message:
        return {"request_put": {"key": self._key(name), "value": b"%d" % value, "lease": lease}}

    def _equals(self, name: str, value: int) -> Message:
        return {"key": self._key(name), "target": "VALUE", "value": b"%d" % value}


def _value(entries: Any) -> int | None:
    return int(entries[0].value) if entries else None


def _elements(entries: Any) -> list[int]:
    """Return the values in the order of their writes. A put that ran twice appears twice."""
    ordered = sorted((each.create_revision, int(each.value), each.version) for each in entries)
    return [value for _, value, version in ordered for _ in range(version)]


class RegisterClient(EtcdClient):
    """A register is a key. A compare-and-set that does not match returns the current value."""

    async def invoke(self, op: Op, /) -> Op:
        key, value = op.value
        name = f"r{key}"
        if op.f == "read":
            value = _value(await self._read(name))
        elif op.f == "write":
            await self._txn(self._put(name, value))
        else:
            old, new = value
            matched, (found,) = await self._txn(
                self._put(name, new), when=[self._equals(name, old)], otherwise=[self._get(name)]
            )
            value = [old, new, old if matched else _value(found)]
        return op.completed("ok", value=[key, value])


class SetClient(EtcdClient):
    """A set is a range with one key per element."""

    async def invoke(self, op: Op, /) -> Op:
        key, element = op.value
        if op.f == "read":
            return op.completed("ok", value=[key, sorted(_elements(await self._read(f"s{key}/")))])
        name = f"s{key}/{element}"
        if op.f == "contains":
            return op.completed("ok", value=[key, [element, bool(await self._read(name))]])
        _, (before, _) = await self._txn(self._get(name), self._put(name, element))
        return op.completed("ok", value=[key, [element, not before]])


class TransactionClient(EtcdClient):
    """A list is a range with one key per element, so that appends need no read and never abort."""

    async def invoke(self, op: Op, /) -> Op:
        group, steps = op.value
        lists = self.options.workload == "list-append"
        requests, unsent = {}, dict[int, int]()
        for i, (kind, key, value) in enumerate(steps):
            name = f"a{group}.{key}/{'' if kind == 'r' else value}" if lists else f"w{group}.{key}"
            if kind == "w" and ["w", key] in (later[:2] for later in steps[i + 1 :]):
                unsent[key] = value  # etcd rejects a transaction that puts a key twice
            elif kind == "r" and key in unsent:
                steps[i][2] = unsent[key]
            else:
                unsent.pop(key, None)
                requests[i] = self._get(name) if kind == "r" else self._put(name, value)
        _, results = await self._txn(*requests.values())
        for i, entries in zip(requests, results, strict=True):
            if steps[i][0] == "r":
                steps[i][2] = _elements(entries) if lists else _value(entries)
        return op.completed("ok", value=[group, steps])


class LockClient(EtcdClient):
    """A lock is a key with a lease. Its fencing token is the version of a second key."""

    async def invoke(self, op: Op, /) -> Op:
        lock, value = op.value
        name, counter = f"k{lock}", f"k{lock}token"
        if op.f == "read":
            entries = await self._read(counter)
            return op.completed("ok", value=[lock, entries[0].version if entries else 0])
        if op.f == "release":
            delete = {"request_delete_range": {"key": self._key(name)}}
            held, _ = await self._txn(delete, when=[self._equals(name, value)])
            return op.completed("ok", value=[lock, [value, held]])
        # A TTL starts at the grant, and the checker counts from the invocation. A lease must
        # therefore not be reused from an earlier operation.
        grant = self._rpc.LeaseGrantRequest(TTL=-(-self.options.parameters["lease_ms"] // 1000))
        owner, lease = value[0], await self._call(self._etcd.leasestub.LeaseGrant, grant)
        steps = self._put(name, owner, lease.ID), self._put(counter, owner), self._get(counter)
        free = {"key": self._key(name), "target": "VERSION", "version": 0}
        granted, read = await self._txn(*steps, when=[free])
        return op.completed("ok", value=[lock, [owner, read[-1][0].version if granted else None]])
