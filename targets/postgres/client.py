"""Runs the operations of the transactional workloads as SQL transactions.

psycopg is imported on demand, because it is optional and slow to import.
"""

import asyncio
import contextlib
import os
import socket
from typing import Any

from harness import Client, Op

USER = "harness"
# A register or an account is a list with one element.
SCHEMA = "CREATE TABLE items (grp int, k int, v int[], PRIMARY KEY (grp, k))"
UPSERT = "INSERT INTO items VALUES (%s, %s, ARRAY[%s]) ON CONFLICT (grp, k) DO UPDATE SET v ="
WRITES = {"w": f"{UPSERT} excluded.v", "append": f"{UPSERT} items.v || excluded.v"}
LEDGER = -1  # the key of a bank's list of transfers
THINK_S = 0.003  # after each step, so that transactions overlap even at a low --rate


class _WithoutVariables:
    """Hides the shell's PG* variables while any session is connecting.

    libpq cannot ignore them, and no connection parameter overrides PGSERVICE or PGTZ.
    """

    def __init__(self) -> None:
        self._connecting = 0
        self._hidden: dict[str, str] = {}

    def __enter__(self) -> None:
        self._connecting += 1
        self._hidden |= {k: os.environ.pop(k) for k in list(os.environ) if k.startswith("PG")}

    def __exit__(self, *_: object) -> None:
        self._connecting -= 1
        if not self._connecting:
            os.environ.update(self._hidden)
            self._hidden.clear()


_WITHOUT_VARIABLES = _WithoutVariables()


class Session(Client):
    """A connection that never sends a cancel request."""

    async def open(self, role: str = "primary") -> None:
        import psycopg

        with _WITHOUT_VARIABLES:
            self._connection = await psycopg.AsyncConnection.connect(
                hostaddr=self.address[0],
                port=self.address[1],
                dbname="postgres",
                user=USER,
                password=self.options.credentials.password,
                sslmode="disable",
                gssencmode="disable",
                options="-c client_min_messages=warning",
                target_session_attrs=role,
                autocommit=True,
            )
        self._warnings: list[str | None] = []
        self._connection.add_notice_handler(
            lambda note: self._warnings.append(note.message_primary)
        )

    async def close(self) -> None:
        await self._connection.close()

    async def query(self, sql: str, *arguments: Any) -> Any:
        """Execute a statement, and return the first value of its result, if any.

        psycopg cancels the statement of a cancelled task. A cancelled COMMIT stops waiting for the
        standbys, which exposes an unreplicated transaction. So a timeout only disconnects.
        """
        import psycopg

        statement = asyncio.create_task(self._connection.execute(sql, arguments or None))
        try:
            await asyncio.wait([statement])  # does not pass a cancellation on
        except asyncio.CancelledError:
            statement.add_done_callback(lambda task: task.cancelled() or task.exception())
            with (
                contextlib.suppress(OSError, psycopg.Error),
                socket.socket(fileno=os.dup(self._connection.fileno())) as duplicate,
            ):
                duplicate.shutdown(socket.SHUT_RDWR)
            await asyncio.wait([statement])
            raise
        cursor = statement.result()
        row = await cursor.fetchone() if cursor.description else None
        return row and row[0]


class TransactionClient(Session):
    """The client for `list-append` and `rw-register`."""

    async def invoke(self, op: Op, /) -> Op:
        import psycopg

        self._committing = False
        level = self.options.options.get("isolation", "serializable").replace("-", " ")
        try:
            await self.query(f"BEGIN ISOLATION LEVEL {level}")
            result = await self._perform(*op.value)
            self._warnings.clear()
            self._committing = True
            await self.query("COMMIT")
        except (psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected) as e:
            if not self._committing:
                await self.query("ROLLBACK")
            return op.completed("fail", error=e.diag.message_primary)
        if self._warnings:  # COMMIT reports success even if its wait for the standbys was cancelled
            return op.completed("info", error=self._warnings[0])
        return op.completed("ok", value=[op.value[0], result])

    def is_definite(self, error: Exception, /) -> bool:
        return not self._committing

    async def _perform(self, group: int, steps: Any, /) -> Any:
        return [[kind, k, await self._step(group, kind, k, value)] for kind, k, value in steps]

    async def _step(self, group: int, kind: str, k: int, value: Any = None) -> Any:
        """Execute a micro-operation, and return its value. A missing register reads as `value`."""
        if kind == "r":
            found = await self.query("SELECT v FROM items WHERE grp = %s AND k = %s", group, k)
            is_list = k == LEDGER or self.options.workload == "list-append"
            value = (found or []) if is_list else (found or [value])[0]
        else:
            await self.query(WRITES[kind], group, k, value)
        await asyncio.sleep(THINK_S)
        return value


class BankClient(TransactionClient):
    """The client for `bank`. It takes no explicit locks, so it relies on the isolation level."""

    async def _perform(self, bank: int, transfer: Any, /) -> Any:
        initial, count = (self.options.parameters[p] for p in ("initial_balance", "accounts"))
        accounts = (transfer["from"], transfer["to"]) if transfer else range(count)
        seen = {str(k): await self._step(bank, "r", k, initial) for k in accounts}
        if transfer is None:
            return {**seen, "transfers": await self._step(bank, "r", LEDGER)}
        source, destination = seen.values()
        amount = transfer["amount"] if source >= transfer["amount"] else 0
        balances = [source - amount, destination + amount]
        if amount:
            await self._step(bank, "append", LEDGER, transfer["number"])
            for k, balance in zip(accounts, balances, strict=True):
                await self._step(bank, "w", k, balance)
        return {**transfer, "amount": amount, "balances": balances}
