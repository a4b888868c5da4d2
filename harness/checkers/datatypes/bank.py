"""Checkers for the bank workload: transfers between accounts, and each bank's list of transfers."""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from harness.checkers.datatypes.set import SetAccounting
from harness.checkers.findings import Findings
from harness.checkers.isolation.checker import Levels
from harness.checkers.isolation.levels import forbidden_anomalies
from harness.checkers.linearizability.checker import check_columns, unknown_unless_write_observed
from harness.checkers.verdict import UNKNOWN, Verdict
from harness.history.columns import columns_of
from harness.history.operations import NEMESIS, History, Op, Pair
from harness.history.recorded import Recorded
from harness.history.values.keyed_values import (
    balances_of,
    has_transfer_list,
    key_of,
    listed_transfers,
    transfer_of,
)
from harness.models.bank import Bank
from harness.violations import TYPES
from harness.wording.sentences import format_count

NUMBER_FIELD: Final = "number"  # field of a transfer: its unique number within its bank
TRANSFERS_FIELD = "transfers"  # field of a read: the numbers of the applied transfers


TRANSFERS_REORDERED = TYPES["transfers-reordered"]
WRONG_BALANCE = TYPES["wrong-balance"]
IMPOSSIBLE_BALANCE = TYPES["impossible-balance"]
WRONG_FUNDS_CHECK = TYPES["wrong-funds-check"]


class ListedTransfers:
    """Checks each read's list of applied transfers, and the balances that follow from it.

    The list is checked as a set to which each transfer adds its number: a read must list every
    transfer acknowledged before it exactly once, and no failed transfer. All reads must list the
    transfers in the same order, and return the balances that result from the listed transfers.
    """

    def __init__(self, initial: Mapping[int, int] | None = None) -> None:
        """Set the opening balances by account. If `initial` is None, balances are not checked."""
        self._initial = initial

    def check(self, recorded: Recorded, /) -> Verdict:
        history = History(
            op if op.process == NEMESIS else _as_set_op(op) for op in recorded.history
        )
        as_set = Recorded(history, recorded.record, fenced=recorded.fenced)
        verdict = SetAccounting("transfer ").check(as_set)
        if verdict.valid is False:
            return verdict
        findings = Findings(recorded)
        for ledger in _transfer_lists(recorded, findings):
            ledger.check(self._initial)
        return findings.verdict(verdict.evidence) if findings else verdict


class LedgerIsolation:
    """Checks the lists of transfers against an isolation level, as a list-append history."""

    def __init__(self, level: str) -> None:
        self._level = level

    def check(self, recorded: Recorded, /) -> Verdict:
        pairs = [_as_list_append(p, key_of(p.invoke)) for p in recorded.primary_pairs]
        verdict = Levels(pairs).verdict(self._level)
        if verdict.valid is not True:
            return verdict
        # The lists alone often satisfy a stronger level, which the balances may violate.
        why = f"the lists of transfers in {len(pairs):,} operations satisfy {self._level}"
        return Verdict(valid=True, why=why, evidence={"level": self._level})


class SnapshotBalances:
    """Checks that each operation saw the balances that follow from a prefix of the transfers.

    All transfers of a bank write its list, so a level that forbids lost updates serializes them.
    Weaker levels allow balances that do not match the list, which are then only reported. No level
    allows a balance that no transfer can have written.
    """

    def __init__(self, initial: Mapping[int, int], level: str) -> None:
        self._initial = initial
        self._level = level

    def check(self, recorded: Recorded, /) -> Verdict:
        forbidden = forbidden_anomalies(self._level)
        judged = "lost-update" in forbidden
        findings = Findings(recorded)
        ledgers = [each for each in _transfer_lists(recorded, findings) if each.has_commits]
        for ledger in () if judged else ledgers:
            ledger.check_origins(self._initial, dirty_reads="G1a" not in forbidden)
        if findings:
            return findings.verdict({})
        unordered = sum(not ledger.check_snapshots(self._initial) for ledger in ledgers)
        if findings:
            allowed = "" if judged else f"not snapshot-isolation, but allowed by {self._level}: "
            return replace(findings.verdict({}, allowed), judged=judged)
        if unordered or not ledgers:
            why = "the reads do not show a single order of all acknowledged transfers"
            return Verdict(valid=UNKNOWN, judged=judged, why=why)
        why = f"the balances of {format_count(len(ledgers), 'bank')} match the listed transfers"
        return Verdict(valid=True, judged=judged, why=why)


def ledger_steps(pair: Pair) -> list[tuple[str, Hashable, Any]]:
    """Return an operation's micro-operations on the list of transfers, whose key is the bank."""
    return list(_as_list_append(pair, key_of(pair.invoke)).value)


def _transfer_lists(recorded: Recorded, findings: Findings) -> Iterator[_TransferList]:
    by_bank: dict[Hashable, list[Pair]] = {}
    for p in recorded.primary_pairs:
        by_bank.setdefault(key_of(p.invoke), []).append(p)
    return (_TransferList(bank, pairs, findings) for bank, pairs in by_bank.items())


class _TransferList:
    """The list of applied transfers of one bank.

    Transfers append to the list and reads return it, so it is checked for isolation like a
    list-append history. The longest read gives the order of the transfers.
    """

    def __init__(self, bank: Hashable, pairs: Sequence[Pair], findings: Findings) -> None:
        self._bank = bank
        self._findings = findings
        self._pairs = pairs
        self._reads = [
            p for p in pairs if p.invoke.f == "read" and p.type == "ok" and has_transfer_list(p)
        ]
        self._by_number = {
            transfer_of(p.invoke)[NUMBER_FIELD]: p for p in pairs if p.invoke.f != "read"
        }
        self._longest = max(self._reads, key=lambda p: len(listed_transfers(p)), default=None)

    def check(self, initial: Mapping[int, int] | None) -> None:
        if self._longest is None:
            return
        numbers = listed_transfers(self._longest)
        if any(number not in self._by_number for number in numbers):
            return
        isolation = Levels([_as_list_append(p) for p in self._pairs]).check_level(
            "strict-serializable"
        )
        if isolation.valid is False:
            involved = [p for p in self._pairs if p.invoke.index in isolation.operations]
            rows = [(p, _describe_operation(p)) for p in involved]
            self._findings.report(TRANSFERS_REORDERED, rows, key=self._bank, cycle=isolation.why)
        elif initial is not None:
            self._check_balances([self._by_number[number] for number in numbers], initial)

    @property
    def has_commits(self) -> bool:
        return any(p.type == "ok" for p in self._pairs)

    def check_snapshots(self, initial: Mapping[int, int]) -> bool:
        """Check balances and refusals, allowing stale reads. Return False if the reads do not
        determine the order of the transfers."""
        if self._longest is None:
            return False
        numbers = listed_transfers(self._longest)
        completed = {n: p for n, p in self._by_number.items() if p.type == "ok"}
        moved = {n for n, p in completed.items() if transfer_of(p)["amount"]}
        lists = (listed_transfers(p) for p in self._reads)
        if not moved <= {*numbers} <= self._by_number.keys() or any(
            each != numbers[: len(each)] for each in lists
        ):
            return False
        transfers = [self._by_number[number] for number in numbers]
        states = self._check_balances(transfers, initial)
        for p, after in zip(transfers, states[1:], strict=True):
            if after[str(transfer_of(p.invoke)["from"])] < 0:
                self._report_decision(p, refused=False)
        for number, p in completed.items():
            if number not in moved and not any(_explains_refusal(each, p) for each in states):
                self._report_decision(p, refused=True)
        return True

    def check_origins(self, initial: Mapping[int, int], *, dirty_reads: bool) -> None:
        """Check that some transfers lead to each returned balance, allowing lost updates."""
        transfers = [p for p in self._by_number.values() if dirty_reads or p.type != "fail"]
        possible = {str(k): _possible_balances(k, n, transfers) for k, n in initial.items()}
        for p in self._pairs:
            for account, balance in _returned_balances(p).items():
                if account in possible and balance not in possible[account]:
                    self._findings.report(
                        IMPOSSIBLE_BALANCE,
                        [(p, _describe_operation(p))],
                        key=self._bank,
                        wrong=p,
                        value=balance,
                        account=account,
                    )

    def _report_decision(self, pair: Pair, *, refused: bool) -> None:
        rows = [(pair, _describe_operation(pair))]
        self._findings.report(WRONG_FUNDS_CHECK, rows, key=self._bank, wrong=pair, refused=refused)

    def _check_balances(
        self, transfers: Sequence[Pair], initial: Mapping[int, int]
    ) -> list[dict[str, int]]:
        """Replay the transfers in their listed order, and compare every returned balance.

        Return the balances after each prefix of the transfers.
        """
        balances = {str(account): balance for account, balance in initial.items()}
        balances_after = [dict(balances)]
        for p in transfers:
            request = transfer_of(p.invoke)
            accounts = str(request["from"]), str(request["to"])
            balances[accounts[0]] -= request["amount"]
            balances[accounts[1]] += request["amount"]
            balances_after.append(dict(balances))
            returned = transfer_of(p).get("balances") if p.type == "ok" else None
            if returned is not None:
                self._compare_balances(p, dict(zip(accounts, returned, strict=True)), balances)
        for read in self._reads:
            seen = balances_of(read)
            self._compare_balances(read, seen, balances_after[len(listed_transfers(read))])
        return balances_after

    def _compare_balances(
        self, pair: Pair, seen: Mapping[str, int], expected: Mapping[str, int]
    ) -> None:
        for account, balance in seen.items():
            if balance != expected[account]:
                self._findings.report(
                    WRONG_BALANCE,
                    [(pair, _describe_operation(pair))],
                    key=self._bank,
                    wrong=pair,
                    value=balance,
                    account=account,
                    expected=expected[account],
                )


def _returned_balances(pair: Pair) -> dict[str, int]:
    """Return the balances in the reply to a read or a transfer, by account."""
    if pair.type != "ok":
        return {}
    request, reply = transfer_of(pair.invoke), transfer_of(pair)
    if pair.invoke.f == "read":
        return balances_of(pair)
    accounts = str(request["from"]), str(request["to"])
    return dict(zip(accounts, reply.get("balances") or (), strict=False))


def _possible_balances(account: int, initial: int, transfers: Sequence[Pair]) -> set[int]:
    """Return a superset of the balances that an account can have had if updates may be lost.

    A transfer that returned its balance is a step between two known values. Any subset of the other
    transfers may have been applied before or after each such step.
    """
    steps: dict[int, list[int]] = {}
    offsets = {0}
    for p in transfers:
        request = transfer_of(p.invoke)
        change = request["amount"] * ((request["to"] == account) - (request["from"] == account))
        if not change or (p.type == "ok" and not transfer_of(p)["amount"]):
            continue
        if (after := _returned_balances(p).get(str(account))) is None:
            offsets |= {each + change for each in offsets}
        else:
            steps.setdefault(after - change, []).append(after)
    possible, pending = set[int](), [initial]
    while pending:
        base = pending.pop()
        for offset in offsets:
            possible.add(base + offset)
            pending += steps.pop(base + offset, ())
    return possible


def _explains_refusal(balances: Mapping[str, int], transfer: Pair) -> bool:
    """Return whether a transfer that moved nothing can have seen these balances."""
    request = transfer_of(transfer.invoke)
    seen = [balances[str(request["from"])], balances[str(request["to"])]]
    return seen[0] < request["amount"] and list(transfer_of(transfer).get("balances", seen)) == seen


def _as_list_append(pair: Pair, key: Hashable = TRANSFERS_FIELD) -> Pair:
    """Return a transfer or a read as a list-append transaction on the list of transfers."""

    def as_transaction(op: Op) -> Op:
        _, value = op.value
        if op.f == "read":
            return replace(op, value=[["r", key, value and value.get(TRANSFERS_FIELD)]])
        moved = value["amount"] > 0
        return replace(op, value=[["append", key, value[NUMBER_FIELD]]] if moved else [])

    return Pair(
        as_transaction(pair.invoke), None if pair.done is None else as_transaction(pair.done)
    )


def _describe_operation(pair: Pair) -> str:
    if pair.invoke.f != "read":
        return f"transfer {transfer_of(pair.invoke)[NUMBER_FIELD]}"
    return f"read {format_count(len(listed_transfers(pair)), 'transfer')}"


def _as_set_op(op: Op) -> Op:
    """Return a transfer as a set `add` of its number, and a read as a read of that set."""
    bank, value = op.value
    if op.f == "read":
        return replace(op, value=[bank, None if value is None else value[TRANSFERS_FIELD]])
    # A transfer that completed with an amount of 0 moved nothing, so it counts as a failed add.
    moved = op.type != "ok" or value["amount"] > 0
    return replace(
        op, f="add", value=[bank, value[NUMBER_FIELD]], type=op.type if moved else "fail"
    )


class LinearizableBank:
    """Checks that transfers and reads of all balances are linearizable.

    A bank's final read shows which transfers took effect, so the search need not try every
    combination of the indeterminate ones. Transfer numbers are removed before the search, so that
    it can treat otherwise equal transfers as interchangeable.
    """

    def __init__(self, initial: Mapping[int, int]) -> None:
        self._model = Bank(initial)

    def check(self, recorded: Recorded, /) -> Verdict:
        took_effect: dict[Hashable, set[int]] = {}
        start = recorded.final_index
        for p in recorded.primary_pairs if start is not None else ():
            if p.invoke.f == "read" and p.type == "ok" and p.invoke.index >= (start or 0):
                bank, seen = p.value
                took_effect[bank] = set(seen.get(TRANSFERS_FIELD, ()))
        # After a loss, the final read also lacks transfers that had taken effect. Without them, the
        # counterexample would blame a correct reply from before the loss.
        for p in recorded.primary_pairs:
            if not _shown_transfers(p) <= took_effect.get(key_of(p.invoke), set()):
                took_effect.pop(key_of(p.invoke), None)
        pairs = []
        for p in recorded.primary_pairs:
            bank, request = key_of(p.invoke), transfer_of(p.invoke)
            indeterminate = p.type == "info" and p.invoke.f != "read" and bank in took_effect
            if not indeterminate or request[NUMBER_FIELD] in took_effect[bank]:
                done = None if p.done is None else _as_model_op(p.done)
                pairs.append(Pair(_as_model_op(p.invoke), done))
        columns = columns_of(pairs, independent=True)
        verdict = check_columns(columns, self._model, lambda: recorded.by_index, recorded=recorded)
        return unknown_unless_write_observed(verdict, columns, self._model)


def _shown_transfers(pair: Pair) -> set[int]:
    """Return the numbers of the transfers that an operation proves to have taken effect."""
    if pair.type != "ok":
        return set()
    if pair.invoke.f == "read":
        return set(listed_transfers(pair)) if has_transfer_list(pair) else set()
    return {transfer_of(pair.invoke)[NUMBER_FIELD]} if transfer_of(pair)["amount"] else set()


def _as_model_op(op: Op) -> Op:
    """Return an operation without the fields that the `Bank` model does not have."""
    bank, value = op.value
    if value is None:
        return op
    fields = {
        name: each for name, each in value.items() if name not in (NUMBER_FIELD, TRANSFERS_FIELD)
    }
    return replace(op, value=[bank, fields])
