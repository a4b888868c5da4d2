"""What clients of `rw-register` and `list-append` send finds servers that break transactions."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest

from harness import Spec, campaign
from harness.clients import WrongReply
from harness.results import Run
from harness.workloads.transaction_pipelines import in_pipeline
from targets.engine.protocol import Outcome
from targets.engine.resp import Error
from targets.memorydb_py.node.execution import Execution
from targets.servers.transactions import Transactions
from tests.support.drawn import Executed


def run(folder: Path, workload: str, seed: int = 1) -> campaign.Results:
    spec = Spec(target="memorydb", environment="simulated", workload=workload, seed=seed, rate=200,
                concurrency=10, time_limit_s=3)  # fmt: skip
    return campaign.run(spec, Run(folder / "run"))


def failed_scripts_are_not_logged(right: Callable[..., int]) -> Callable[..., int]:
    def settle(execution: Execution, session: Any, outcome: Outcome) -> int:
        if isinstance(outcome.reply, Error):
            outcome.effects = []
        return right(execution, session, outcome)

    return settle


def nothing_is_logged_after_an_error(right: Callable[..., None]) -> Callable[..., None]:
    def add(whole: Outcome, other: Outcome) -> None:
        whole.reply = whole.reply or isinstance(other.reply, Error)
        if whole.reply is not True:
            right(whole, other)

    return add


def only_the_first_key_is_watched(right: Callable[..., None]) -> Callable[..., None]:
    def watch(transactions: Transactions, session: Any, keys: Sequence[bytes], ms: int) -> None:
        if not session.watched:
            right(transactions, session, list(keys)[:1], ms)

    return watch


def keys_stay_watched_after_discard(right: Callable[..., None]) -> Callable[..., None]:
    def discard(transactions: Transactions, session: Any) -> Any:
        watched, session.watched = session.watched, {}
        reply = right(transactions, session)
        session.watched = watched
        return reply

    return discard


def a_rename_is_no_change(right: Callable[..., None]) -> Callable[..., None]:
    def touch(transactions: Transactions, keys: Any) -> None:
        names = list(keys)
        if len(names) == 1 or not any(name.endswith(b"-") for name in names):
            right(transactions, names)

    return touch


def any_write_ends_every_watch(right: Callable[..., None]) -> Callable[..., None]:
    def touch(transactions: Transactions, keys: Any) -> None:
        right(transactions, list(transactions.watchers))

    return touch


@pytest.mark.parametrize(
    ("broken", "owner", "method", "claim"),
    [
        (failed_scripts_are_not_logged, Execution, "settle", "log-audit"),
        (nothing_is_logged_after_an_error, Outcome, "add", "log-audit"),
        (only_the_first_key_is_watched, Transactions, "watch", "linearizable"),
        (keys_stay_watched_after_discard, Transactions, "discard", "replies"),
        (a_rename_is_no_change, Transactions, "touch", "linearizable"),
        (any_write_ends_every_watch, Transactions, "touch", "aborts"),
    ],
    ids=lambda value: getattr(value, "__name__", ""),
)
def test_a_server_that_breaks_a_rule_of_transactions_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, broken: Any, owner: Any, method: str,
    claim: str,
) -> None:  # fmt: skip
    monkeypatch.setattr(owner, method, broken(getattr(owner, method)))
    # One run in four of this length notices a key that is not watched.
    runs = (run(tmp_path / str(seed), "rw-register", seed) for seed in range(1, 21))
    assert any(results.claims[claim].valid is False for results in runs)


class Mixed(Executed):
    """A connection on which two replies change places. `first`: the earlier one, from the end."""

    def __init__(self, first: int | None) -> None:
        super().__init__()
        self._first = first

    def _answer(self, command: tuple[bytes, ...]) -> Any:
        known = {b"ECHO": lambda: command[1].decode(), b"PING": lambda: "PONG"}
        if command[0] == b"BLPOP":
            return None
        return known[command[0]]() if command[0] in known else super()._answer(command)

    async def calls(self, *commands: Sequence[Any]) -> list[Any]:
        found = await super().calls(*commands)
        if self._first is not None:
            i = len(found) - self._first
            found[i], found[i + 1] = found[i + 1], found[i]
        return found


def test_replies_in_the_order_of_a_pipeline_are_right() -> None:
    sent = in_pipeline(Mixed(None), "own", [("SET", "k", "1")], keeps=True)  # type: ignore[arg-type]
    assert asyncio.run(sent) == ["OK"]


@pytest.mark.parametrize("first", [2, 3, 4, 6, 7, 8, 9, 10, 12])
def test_replies_in_another_order_than_the_commands_of_a_pipeline_are_wrong(first: int) -> None:
    sent = in_pipeline(Mixed(first), "own", [("SET", "k", "1")], keeps=True)  # type: ignore[arg-type]
    with pytest.raises(WrongReply):
        asyncio.run(sent)
