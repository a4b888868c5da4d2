"""Transfers between accounts, and the list of those that took effect."""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence

from msgspec.structs import replace

from harness.checkers.datatypes.set import SetAccounting
from harness.checkers.findings import Findings
from harness.checkers.isolation.checker import Levels
from harness.checkers.linearizability.checker import check_columns, if_observed
from harness.checkers.verdict import Verdict
from harness.history.columns import columns_of
from harness.history.operations import NEMESIS, History, Op, Pair
from harness.history.recorded import Recorded
from harness.history.sentences import counted
from harness.models.bank import Bank
from harness.violations import TYPES

NUMBER = "number"  # of a transfer, in its bank
TRANSFERS = "transfers"  # the numbers that a read returns beside the balances


ORDER = TYPES["transfers-reordered"]
BALANCES = TYPES["wrong-balance"]


class ListedTransfers:
    """The claim that a read lists every transfer that was acknowledged before it, once, and none
    that failed: the list is checked as a set, to which a transfer adds its number. All reads list
    them in one order, and the balances are those after the listed ones."""

    def __init__(self, initial: Mapping[int, int] | None = None) -> None:
        """`initial`: the first balances; None: balances are not compared with the list."""
        self._initial = initial

    def check(self, recorded: Recorded, /) -> Verdict:
        history = History(op if op.process == NEMESIS else _listed(op) for op in recorded.history)
        verdict = SetAccounting("transfer ").check(Recorded(history, fenced=recorded.fenced))
        if verdict.valid is False:
            return verdict
        findings = Findings(recorded)
        by_bank: dict[Hashable, list[Pair]] = {}
        for p in recorded.primary_pairs:
            by_bank.setdefault(p.invoke.value[0], []).append(p)
        for bank, pairs in by_bank.items():
            _TransferList(bank, pairs, findings).check(self._initial)
        return findings.verdict(verdict.evidence) if findings else verdict


class _TransferList:
    """The list of the transfers of one bank: transactions append to it, or read it. So their
    isolation is judged as that of others, and the longest read tells the order of all."""

    def __init__(self, bank: Hashable, pairs: Sequence[Pair], findings: Findings) -> None:
        self._bank = bank
        self._findings = findings
        self._pairs = pairs
        self._reads = [p for p in pairs if p.invoke.f == "read" and p.type == "ok"
                       and TRANSFERS in p.value[1]]  # fmt: skip
        self._asked = {p.invoke.value[1][NUMBER]: p for p in pairs if p.invoke.f != "read"}
        self._longest = max(self._reads, key=lambda p: len(p.value[1][TRANSFERS]), default=None)

    def check(self, initial: Mapping[int, int] | None) -> None:
        if self._longest is None:
            return
        numbers = self._longest.value[1][TRANSFERS]
        if any(number not in self._asked for number in numbers):
            return
        judged = Levels([_of_list(p) for p in self._pairs]).judge("strict-serializable")
        if judged.valid is False:
            involved = [p for p in self._pairs if p.invoke.index in judged.operations]
            rows = [(p, _name(p)) for p in involved]
            self._findings.report(ORDER, rows, key=self._bank, cycle=judged.why)
        elif initial is not None:
            self._check_balances([self._asked[number] for number in numbers], initial)

    def _check_balances(self, transfers: Sequence[Pair], initial: Mapping[int, int]) -> None:
        balances = {str(account): balance for account, balance in initial.items()}
        after = [dict(balances)]
        for p in transfers:
            asked = p.invoke.value[1]
            accounts = str(asked["from"]), str(asked["to"])
            balances[accounts[0]] -= asked["amount"]
            balances[accounts[1]] += asked["amount"]
            after.append(dict(balances))
            told = p.value[1].get("balances") if p.type == "ok" else None
            if told is not None:
                self._compare(p, dict(zip(accounts, told, strict=True)), balances)
        for read in self._reads:
            seen = {name: n for name, n in read.value[1].items() if name != TRANSFERS}
            self._compare(read, seen, after[len(read.value[1][TRANSFERS])])

    def _compare(self, pair: Pair, seen: Mapping[str, int], right: Mapping[str, int]) -> None:
        for account, balance in seen.items():
            if balance != right[account]:
                self._findings.report(
                    BALANCES, [(pair, _name(pair))], key=self._bank, wrong=pair, value=balance,
                    account=account, expected=right[account],
                )  # fmt: skip


def _of_list(pair: Pair) -> Pair:
    """Return what a transfer or a read did to the list of transfers, as a transaction."""

    def steps(op: Op) -> Op:
        _, value = op.value
        if op.f == "read":
            return replace(op, value=[["r", TRANSFERS, value and value.get(TRANSFERS)]])
        moved = value["amount"] > 0
        return replace(op, value=[["append", TRANSFERS, value[NUMBER]]] if moved else [])

    return Pair(steps(pair.invoke), None if pair.done is None else steps(pair.done))


def _name(pair: Pair) -> str:
    if pair.invoke.f != "read":
        return f"transfer {pair.invoke.value[1][NUMBER]}"
    return f"read {counted(len(pair.value[1][TRANSFERS]), 'transfer')}"


def _listed(op: Op) -> Op:
    """Return a transfer as an add of its number, and a read as one of the numbers."""
    bank, value = op.value
    if op.f == "read":
        return replace(op, value=[bank, None if value is None else value[TRANSFERS]])
    moved = op.type != "ok" or value["amount"] > 0
    return replace(op, f="add", value=[bank, value[NUMBER]], type=op.type if moved else "fail")


class LinearizableBank:
    """The claim that transfers and reads of all balances are linearizable.

    The last read of a bank tells which transfers took effect, so that those of unknown outcome need
    not be tried in every combination. The numbers are left out of the search: transfers that are
    equal otherwise are alike.
    """

    def __init__(self, initial: Mapping[int, int]) -> None:
        self._model = Bank(initial)

    def check(self, recorded: Recorded, /) -> Verdict:
        took_effect: dict[Hashable, set[int]] = {}
        start = recorded.final_index
        for p in recorded.primary_pairs if start is not None else ():
            if p.invoke.f == "read" and p.type == "ok" and p.invoke.index >= (start or 0):
                bank, seen = p.value
                took_effect[bank] = set(seen.get(TRANSFERS, ()))
        pairs = []
        for p in recorded.primary_pairs:
            bank, asked = p.invoke.value
            unsure = p.type == "info" and p.invoke.f != "read" and bank in took_effect
            if not unsure or asked[NUMBER] in took_effect[bank]:
                done = None if p.done is None else _plain(p.done)
                pairs.append(Pair(_plain(p.invoke), done))
        columns = columns_of(pairs, independent=True)
        verdict = check_columns(columns, self._model, lambda: recorded.by_index)
        return if_observed(verdict, columns, self._model)


def _plain(op: Op) -> Op:
    """Return an operation as the model knows it."""
    bank, value = op.value
    if value is None:
        return op
    fields = {name: each for name, each in value.items() if name not in (NUMBER, TRANSFERS)}
    return replace(op, value=[bank, fields])
