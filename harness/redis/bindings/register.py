"""Redis commands for the workload `register`.

They add compare-and-set by WATCH, and batches of keys that are written only once (`cold_keys`).
On servers that the harness starts, a separate reader also samples the replicas.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from harness.checkers.verdict import Checker
from harness.generators import Generator
from harness.history.operations import Op, Pair
from harness.history.table import depends_only_on_key
from harness.history.values.exchanges import Exchange
from harness.history.values.keyed_values import key_of
from harness.history.values.routine_failures import WATCH_ABORT
from harness.redis.bindings import cold_keys, log_claims
from harness.redis.bindings.literal_commands import eval_command
from harness.redis.bindings.read_variants import VARIANT_COMMANDS, describe_read, send_read
from harness.redis.checkers.log_audit import auditable_from_columns
from harness.redis.client import Form, RedisConnection, replies, transaction, with_role
from harness.redis.requirements import WATCHING, UsesCommands
from harness.workloads.base import BulkLoad, WorkloadOptions
from harness.workloads.register import Register

_CAS = """
local seen = redis.call('GET', KEYS[1])
if seen == ARGV[1] then redis.call('SET', KEYS[1], ARGV[2]) end
return seen
"""


class RedisRegister(Register, UsesCommands):
    """Runs `register` on Redis, with GET, SET and compare-and-set.

    A compare-and-set uses either a Lua script (`cas`) or WATCH (`cas-watch`).
    """

    other_cas = "cas-watch"
    minimum: Mapping[str, int] = {**Register.minimum, "cas-watch": 5}
    forms: Mapping[str, Form] = {"cas": "plain-script", "cas-watch": "exec"}
    blind: frozenset[str] = frozenset()
    protected: frozenset[str] = frozenset()
    required_commands = "GET SET"
    optional_commands = {"compare-and-set by script": "EVAL", "compare-and-set by WATCH": WATCHING}
    commands_by_kind = {"cas": "EVAL", "cas-watch": WATCHING, **VARIANT_COMMANDS}

    def __init__(self, options: WorkloadOptions) -> None:
        super().__init__(options)
        self._values = options.values
        self._cold_keys = cold_keys.ColdKeys(options)
        self._last_written_key: int | None = None
        if "log" in options.promises:  # other servers reply to every kind of read immediately
            self.read_variants = tuple(VARIANT_COMMANDS)
            self.optional_commands = dict(self.optional_commands) | {
                f"reads by {how}": commands for how, commands in VARIANT_COMMANDS.items()
            }

    def bulk_load(self) -> BulkLoad:
        return self._cold_keys.bulk_load()

    def generator(self) -> Generator:
        return self._cold_keys.mix_into(self.supported(super().generator()))

    def substitute(self, op: Op) -> Op:
        if self.can_send(op.f):
            return super().substitute(op)
        for other in filter(self.can_send, ("cas", "cas-watch")):
            return replace(op, f=other)
        key, (_, new) = op.value
        return replace(op, f="write", value=[key, new])

    def protocol_claims(self) -> dict[str, Checker]:
        return log_claims(self, self.options)

    def on_send(self, op: Op) -> None:
        super().on_send(op)
        if op.f != "read":
            self._last_written_key = key_of(op)

    def replica_read(self) -> Op | None:
        """Return a GET of the key with the latest write, which a replica most likely lacks."""
        # A subclass may store other data, and the owner of attached servers expects no such reads.
        if type(self) is not RedisRegister or not self.options.owned:
            return None
        key = self._last_written_key
        if key is None or key >= cold_keys.FIRST_BATCH:
            return None
        return Op(-1, 0, "invoke", 0, "read", [key, None])

    def wrote(self, op: Op) -> bool:
        return bool(self.effects(op))

    @auditable_from_columns
    def effects(self, op: Op) -> list[tuple[str, ...]]:
        """Return the SET that an operation leaves in the transaction log, as a list.

        The list is empty for a read, and for a compare-and-set that saw another value.
        """
        key, value = op.value
        if key >= cold_keys.FIRST_BATCH:
            return [] if op.f == "read" else [self._cold_keys.last_write(key)]
        if op.f == "read" or (op.f != "write" and len(value) == 3 and value[2] != value[0]):
            return []
        written = value if op.f == "write" else value[1]
        return [("SET", f"{self.options.prefix}r{key}", str(written))]

    @auditable_from_columns
    def shown(self, op: Op) -> list[tuple[str, ...]]:
        """Return the logged SET whose value an operation observed, if any, as a list."""
        key, value = op.value
        if key >= cold_keys.FIRST_BATCH:
            return [self._cold_keys.last_write(key)] if op.f == "read" and value is not None else []
        seen = value if op.f == "read" else value[2] if op.f != "write" else None
        return [] if seen is None else [("SET", f"{self.options.prefix}r{key}", str(seen))]

    @depends_only_on_key
    def keys_of(self, op: Op) -> list[str]:
        key = key_of(op)
        return (
            self._cold_keys.names(key)
            if key >= cold_keys.FIRST_BATCH
            else [f"{self.options.prefix}r{key}"]
        )

    def exchanges(self, pair: Pair, key: str) -> list[Exchange]:
        f, (number, value) = pair.invoke.f, pair.value
        if number >= cold_keys.FIRST_BATCH:
            if f == "write":
                return [Exchange(f"SET each key of batch {key} (recorded as {value})", "OK")]
            return [
                Exchange(
                    f"GET each key of batch {key}", "all exist" if value else "at least one nil"
                )
            ]
        if f in ("read", "write"):
            return [
                Exchange(describe_read(pair.invoke.how, key), value)
                if f == "read"
                else Exchange(f"SET {key} {value}", "OK")
            ]
        old, new, seen = (*value, value[0])[:3]
        if f == "cas":
            sent = eval_command(_CAS, [key], old, new)
            return [Exchange(f"EVAL cas {key} {old} {new}", seen, literal=(sent,))]
        swap = Exchange(f"MULTI, SET {key} {new}, EXEC", "[OK]")
        return [
            Exchange(f"WATCH {key}, GET {key}", seen),
            swap if seen == old else Exchange("UNWATCH"),
        ]

    async def apply(self, connection: RedisConnection, op: Op, /) -> Op:
        key, value = op.value
        if key >= cold_keys.FIRST_BATCH:
            return await self._cold_keys.apply(connection, op)
        name, values = f"{self.options.prefix}r{key}", self._values
        if op.f == "write":
            replies.ok("SET", await connection.call("SET", name, values.stored(value)))
            return op.completed("ok")
        if op.f == "read":
            reply, role = await send_read(connection, op.how, name)
            return op.completed("ok", value=[key, values.number("GET", reply)], role=role)
        if op.f == "cas":
            reply, role = await with_role(
                connection, "EVAL", _CAS, 1, name, *map(values.stored, value)
            )
            seen = values.number("EVAL", reply)
            # The swap succeeded, so the node was a primary at that time, whatever ROLE reported.
            if seen == value[0]:
                role = None
            return op.completed("ok", value=[key, [*value, seen]], role=role)
        return await self._cas_by_watch(connection, op, name)

    async def _cas_by_watch(self, connection: RedisConnection, op: Op, name: str) -> Op:
        key, (old, new) = op.value
        replies.ok("WATCH", await connection.call("WATCH", name))
        try:
            reply, role = await with_role(connection, "GET", name)
            seen = self._values.number("GET", reply)
        except Exception:
            await connection.close()  # the WATCH would abort the connection's next transaction
            raise
        if seen != old:
            replies.ok("UNWATCH", await connection.call("UNWATCH"))
            return op.completed("ok", value=[key, [old, new, seen]], role=role)
        result, _ = await transaction(connection, ("SET", name, self._values.stored(new)))
        if result is None:
            return op.completed("fail", error=WATCH_ABORT)
        replies.ok("SET", result[0])
        return op.completed("ok", value=[key, [old, new, old]])
