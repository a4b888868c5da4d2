"""The bank model: transfers between accounts preserve the total balance."""

from collections.abc import Mapping, Sequence
from typing import Any

from harness.models.base import ANY, INCONSISTENT, KEEP, unknown_operation
from harness.models.signatures import OBSERVES, Signature, Signatures

TRANSFERS = ("transfer", "transfer-script")

# (account, change of its balance) for the source and the destination of a transfer
_Changes = Sequence[tuple[str, Any]]


class Bank:
    """Bank accounts with transfers that must preserve the total balance. `transfer` {from, to,
    amount} must not make a balance negative. `read` returns {account: balance} for all accounts, or
    [balance] for the accounts 0, 1 and so on. A completed transfer may include the new `balances`
    [from, to], and has the amount 0 if the funds were insufficient. The first read determines the
    initial balances, unless they are set with `initial`. Account names are compared as strings,
    because JSON keys are strings: 0 is the same as "0".

    The state is (True, {(account, balance), ...}) once the balances are known. Before that, it is
    (False, {(account, net change, lowest net change, initial balance), ...}), where the initial
    balance is None until a transfer reveals it.
    """

    signatures: Signatures = {"transfer": Signature(1, ()), "read": OBSERVES}
    recurs = True

    def __init__(self, initial: Any = None) -> None:
        self._initial = None if initial is None else _parse_balances(initial)

    def init(self) -> tuple[bool, frozenset[Any]]:
        return self._initial is not None, self._initial or frozenset()

    def step(self, state: tuple[bool, frozenset[Any]], f: str, value: Any, known: bool) -> Any:
        balances_known, accounts = state
        if f == "read":
            if not known or value is None:
                return state
            snapshot = _parse_balances(value)
            if balances_known:
                return state if snapshot == accounts else INCONSISTENT
            return (True, snapshot) if _is_legal_first_read(accounts, snapshot) else INCONSISTENT
        if f not in TRANSFERS:
            raise unknown_operation("bank", f, "transfer and read")
        transfer = _as_dict(value)
        changes = (
            (str(transfer["from"]), -transfer["amount"]),
            (str(transfer["to"]), transfer["amount"]),
        )
        reported = transfer.get("balances") if known else None
        if balances_known:
            return _apply_transfer(accounts, changes, reported)
        return _track_transfer(accounts, changes, reported)

    def told(self, state: tuple[bool, frozenset[Any]]) -> str:
        balances_known, accounts = state
        known = {
            fields[0]: fields[1]
            if balances_known
            else "unknown"
            if fields[3] is None
            else fields[3] + fields[1]
            for fields in accounts
        }
        order = sorted(known, key=lambda account: (len(account), account))
        return ", ".join(f"{account}: {known[account]}" for account in order) or "nothing"

    def reads(self, f: str, value: Any) -> bool:
        return f == "read"

    def versions(self, f: str, value: Any, known: bool) -> tuple[Any, Any] | None:
        return (ANY, KEEP) if f == "read" and (not known or value is None) else None


def _apply_transfer(
    accounts: frozenset[Any], changes: _Changes, reported: Sequence[Any] | None
) -> Any:
    """Return the state after a transfer between known balances, or INCONSISTENT.

    No account may be overdrawn, and the new balances must equal the `reported` ones, if any.
    """
    after = dict(accounts)
    for account, delta in changes:
        after[account] = balance = after.get(account, 0) + delta
        if balance < 0:
            return INCONSISTENT
    if reported:
        for (account, _), balance in zip(changes, reported, strict=True):
            if balance is not None and after[account] != balance:
                return INCONSISTENT
    return True, frozenset(after.items())


def _track_transfer(
    accounts: frozenset[Any], changes: _Changes, reported: Sequence[Any] | None
) -> Any:
    """Return the state after a transfer that precedes the first read, or INCONSISTENT.

    The balances are unknown, so the state tracks each account's net change and the lowest value of
    that change. A `reported` balance reveals the initial balance, which must be the same each time,
    and large enough that the account was never overdrawn.
    """
    tracked = {fields[0]: fields for fields in accounts}
    for (account, delta), balance in zip(changes, reported or (None, None), strict=True):
        _, change, lowest_change, initial = tracked.get(account, (account, 0, 0, None))
        change += delta
        if balance is not None:
            implied_initial = balance - change
            if initial not in (None, implied_initial):
                return INCONSISTENT
            initial = implied_initial
        lowest_change = min(lowest_change, change)
        if initial is not None and initial + lowest_change < 0:
            return INCONSISTENT
        tracked[account] = (account, change, lowest_change, initial)
    return False, frozenset(tracked.values())


def _is_legal_first_read(accounts: frozenset[Any], snapshot: frozenset[Any]) -> bool:
    """Return whether the first read fits the transfers that `_track_transfer` has tracked.

    The read implies each initial balance: the balance that it returned, minus the net change. That
    must equal an initial balance that a transfer revealed, and no account may ever have been
    overdrawn.
    """
    seen = dict(snapshot)
    initial = {account: seen.get(account, 0) - change for account, change, _, _ in accounts}
    if any(revealed not in (None, initial[account]) for account, _, _, revealed in accounts):
        return False
    lowest_balances = {account: initial[account] + lowest for account, _, lowest, _ in accounts}
    is_overdrawn = min((seen | lowest_balances).values(), default=0) < 0
    return not is_overdrawn


def _parse_balances(value: Any) -> frozenset[Any]:
    listed = isinstance(value, tuple | list) and not all(isinstance(v, tuple | list) for v in value)
    accounts = enumerate(value) if listed else _as_dict(value).items()
    # The reads of the workload `bank` also list the transfers, which are not an account.
    return frozenset(
        (str(account), balance)
        for account, balance in accounts
        if account != "transfers" or not isinstance(balance, tuple)
    )


def _as_dict(value: Any) -> dict[Any, Any]:
    return dict(value.items() if isinstance(value, Mapping) else value)
