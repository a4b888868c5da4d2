"""The types of the requests and results of workloads whose values are [key, request or result].

The decoders do not validate, because checkers report a value of another type as a violation.
A `Pair` yields its result if it is ok, and its request otherwise.
"""

from typing import NamedTuple, NotRequired, TypedDict

from harness.history.operations import Op, Pair

# Only a result has the balances. Its amount is 0 if the transfer was refused.
Transfer = TypedDict(
    "Transfer",
    {"from": int, "to": int, "amount": int, "number": int, "balances": NotRequired[list[int]]},
)


class Acquisition(NamedTuple):
    """An attempt to acquire a lock. It has a token only if it succeeded."""

    owner: int
    token: int | None


class Removal(NamedTuple):
    """The result of releasing an owner's lock or of acknowledging a stream entry."""

    subject: int
    removed: bool


class Membership(NamedTuple):
    element: int
    present: bool


class EntryClaim(NamedTuple):
    """An attempt to assign a pending stream entry to a consumer."""

    entry: int
    consumer: str
    claimed: bool | None = None


class PendingEntry(NamedTuple):
    """The state of a stream entry. It has a consumer and a count only while it is pending."""

    entry: int
    consumer: str | None = None
    deliveries: int | None = None


class MicroOperation(NamedTuple):
    """One read or write of a transaction."""

    kind: str
    key: str | int
    value: int | list[int] | None


def key_of(op: Op | Pair) -> int:
    key: int = op.value[0]
    return key


def number_of(op: Op | Pair) -> int:
    """Return a number that is always present, such as the element or the TTL of a request."""
    number: int = op.value[1]
    return number


def optional_number_of(op: Op | Pair) -> int | None:
    """Return the result of a pop or of a read of one number; None if it found nothing."""
    number: int | None = op.value[1]
    return number


def elements_of(read: Op | Pair) -> list[int]:
    """Return the result of a successful read of a collection."""
    elements: list[int] = read.value[1]
    return elements


def register_value_of(op: Op | Pair) -> int | list[int | None] | None:
    """Return the number that was read or written, or the numbers of a compare-and-set."""
    value: int | list[int | None] | None = op.value[1]
    return value


def micro_operations_of(op: Op | Pair) -> list[MicroOperation]:
    return [MicroOperation(*step) for step in op.value[1]]


def transfer_of(op: Op | Pair) -> Transfer:
    transfer: Transfer = op.value[1]
    return transfer


def has_transfer_list(read: Op | Pair) -> bool:
    return "transfers" in (read.value[1] or ())


def listed_transfers(read: Op | Pair) -> list[int]:
    numbers: list[int] = read.value[1]["transfers"]
    return numbers


def balances_of(read: Op | Pair) -> dict[str, int]:
    return {account: n for account, n in read.value[1].items() if account != "transfers"}


def acquisition_of(op: Op | Pair) -> Acquisition:
    return Acquisition(*op.value[1])


def removal_of(op: Op | Pair) -> Removal:
    return Removal(*op.value[1])


def membership_of(op: Op | Pair) -> Membership:
    return Membership(*op.value[1])


def entry_claim_of(op: Op | Pair) -> EntryClaim:
    return EntryClaim(*op.value[1])


def pending_entry_of(op: Op | Pair) -> PendingEntry:
    return PendingEntry(*op.value[1])


def entries_by_consumer(read: Op | Pair) -> list[tuple[str, list[int]]]:
    return [(consumer, entries) for consumer, entries in read.value[1]]


def payload_of(op: Op | Pair) -> object:
    """Return a request or result whose type varies, and which the caller must narrow."""
    return op.value[1]
