"""A running database with faults, for tests of one's own.

with Database(Spec(target="redis"), folder) as database:
    client = redis.Redis(*database.address(database.primary()))
    with database.fault("partition-primary"):
        client.set("a", 1)

It runs in a process of its own (`server`), as the tests may have imported a package
`targets` of theirs, beside which ours can't be imported.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import subprocess
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType
from typing import Any

import msgspec

from harness import errors
from harness.errors import EnvironmentFailed
from harness.host import Address
from harness.inputs.search_path import python_command, with_users_path
from harness.spec import Spec


class Database:
    """A target that runs until the `with` block ends. Its methods can be called from any thread.
    They raise `HarnessError`."""

    def __init__(self, spec: Spec, folder: Path, *, password: str | None = None) -> None:
        """`spec`: its target, environment, nodes, binary and options count. `folder`: for logs and
        data. `password`: of the servers."""
        self._nodes: Sequence[str] = ()
        self._numbers = itertools.count()
        self._answers: dict[int, Future[Any]] = {}
        self._lock = threading.Lock()
        self._process = subprocess.Popen(
            python_command("harness.testing.server"), stdin=subprocess.PIPE,
            stdout=subprocess.PIPE, text=True, encoding="utf-8", start_new_session=True,
            env=with_users_path(),
        )  # fmt: skip
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        try:
            told = msgspec.to_builtins(spec)
            self._ask("make", spec=told, folder=str(folder.absolute()), password=password)
        except BaseException:
            self._end()
            raise

    def __enter__(self) -> Database:
        try:
            self._nodes = self._ask("start")
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        code = self._end()
        if code and error is None:
            raise EnvironmentFailed(
                "the database did not shut down cleanly: the process that manages it exited with "
                f"code {code}"
            )

    def _end(self) -> int:
        """End the process, which stops the target first; return its exit code."""
        assert self._process.stdin is not None
        with contextlib.suppress(OSError):
            self._process.stdin.close()
        self._reader.join()
        return self._process.wait()

    def _read(self) -> None:
        assert self._process.stdout is not None
        with self._process.stdout as output:
            for line in output:
                answer = json.loads(line)
                future = self._answers.pop(answer["id"])
                if "error" in answer:
                    name, message = answer["error"]
                    future.set_exception(getattr(errors, name)(message))
                else:
                    future.set_result(answer["ok"])
        with self._lock:
            left, self._answers = self._answers, {}
        for future in left.values():
            future.set_exception(
                EnvironmentFailed("the process that manages the database has exited")
            )

    def _ask(self, do: str, **given: Any) -> Any:
        assert self._process.stdin is not None
        future: Future[Any] = Future()
        number = next(self._numbers)
        request = json.dumps({"id": number, "do": do, "with": given})
        with self._lock:
            self._answers[number] = future
            try:
                self._process.stdin.write(request + "\n")
                self._process.stdin.flush()
            except (OSError, ValueError) as e:
                raise EnvironmentFailed("the process that manages the database has exited") from e
        return future.result()

    @property
    def nodes(self) -> Sequence[str]:
        """The names of the nodes, such as n1."""
        return self._nodes

    def primary(self, shard: str = "s1") -> str | None:
        """Return the primary of a shard, as clients are told; None while none is known."""
        found: str | None = self._ask("primary", shard=shard)
        return found

    def address(self, node: str) -> Address:
        """Return the address at which a client reaches a node; partitions cut it, too."""
        host, port = self._ask("address", node=node)
        return host, port

    @contextmanager
    def fault(self, name: str, **arguments: Any) -> Iterator[dict[str, Any]]:
        """Inject a fault, and heal it at the end of the `with` block. `arguments`: of the fault,
        see docs/faults.md; those that are left out are drawn. Yields what was done; on healing,
        `effect` is added to it. Raises `UsageError` if it is not possible here, or now, or does not
        take these arguments."""
        number, told = self._ask("inject", name=name, arguments=arguments)
        try:
            yield told
        finally:
            told["effect"] = self._ask("heal", number=number)
            self._ask("settle")
