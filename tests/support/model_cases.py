"""Test cases for every model: a generator of random operations and a result function each.

A generator takes a random source and the operation's index, and returns (f, value). A result
function takes f, the value, and the model's state before and after the operation.
"""

import random
from typing import Any

from harness.history.columns import DIFFERED
from harness.models.bank import Bank
from harness.models.containers import FifoQueue, PriorityQueue, Stack
from harness.models.counter import Counter
from harness.models.fields import Hash, SortedSet
from harness.models.list_append import ListAppend
from harness.models.list_queue import ListQueue
from harness.models.mutex import Mutex, OwnedLock, ReentrantLock
from harness.models.register import CasRegister, Register
from harness.models.semaphore import Semaphore
from harness.models.set import GrowSet, Set
from harness.models.text import Text
from harness.models.transactions import Transactions
from harness.models.unique_ids import UniqueIds
from harness.models.unordered_queue import UnorderedQueue
from harness.models.versioned_register import VersionedRegister


def random_register_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("read", None) if rng.random() < 0.5 else ("write", rng.randrange(3))


def random_unique_register_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("read", None) if rng.random() < 0.5 else ("write", i + 1)


def random_cas_op(rng: random.Random, i: int) -> tuple[str, Any]:
    if rng.random() < 0.4:
        return "cas", (rng.choice([None, 0, 1, 2]), rng.randrange(3))
    return random_register_op(rng, i)


def random_unique_cas_op(rng: random.Random, i: int) -> tuple[str, Any]:
    if rng.random() < 0.4:
        return "cas", (rng.choice([None, *range(1, i + 1)]), i + 1)
    return random_unique_register_op(rng, i)


def random_versioned_op(rng: random.Random, i: int) -> tuple[str, Any]:
    if rng.random() < 0.4:
        return "read", None
    return "write", (rng.choice([None, None, rng.randrange(i // 2 + 1)]), rng.choice("abc"))


def random_list_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("read", None) if rng.random() < 0.5 else ("append", i)


def random_set_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("read", None) if rng.random() < 0.5 else ("add", rng.randrange(4))


def random_counter_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("read", None) if rng.random() < 0.4 else ("add", rng.choice([1, 1, 2, -1]))


def random_unit_counter_op(rng: random.Random, i: int) -> tuple[str, Any]:
    """Return a counter read, or an add that always has the same amount."""
    return ("read", None) if rng.random() < 0.3 else ("add", -2)


def random_register_txn(rng: random.Random, i: int) -> tuple[str, Any]:
    """Return a transaction on two registers, often one that reads or writes both."""
    if rng.random() < 0.4:
        return "read", (("r", 0, None), ("r", 1, None))
    if rng.random() < 0.3:
        return "txn", (("w", 0, i), ("w", 1, i))
    count = rng.randint(1, 3)
    steps = [(rng.choice("rw"), rng.randrange(2), rng.randrange(2)) for _ in range(count)]
    return "txn", tuple((w, k, v if w == "w" else None) for w, k, v in steps)


def random_queue_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("dequeue", None) if rng.random() < 0.5 else ("enqueue", rng.randrange(3))


def random_unique_queue_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("dequeue", None) if rng.random() < 0.5 else ("enqueue", i + 1)


def queue_result(f: str, value: Any, before: Any, after: Any) -> Any:
    return (before[0] if before else None) if f == "dequeue" else value


def random_list_queue_op(rng: random.Random, i: int) -> tuple[str, Any]:
    """Return a push of a unique value, a pop or a read."""
    return rng.choice([("pop", None), ("push", i + 1), ("push", i + 1), ("read", None)])


def random_repeating_list_queue_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return rng.choice([("pop", None), ("push", rng.randrange(2)), ("read", None)])


def list_queue_result(f: str, value: Any, before: Any, after: Any) -> Any:
    if f == "push":
        return (value, len(after))
    return after if f == "read" else before[0] if before else None


def random_stack_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("pop", None) if rng.random() < 0.5 else ("push", rng.randrange(3))


def random_unique_stack_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("pop", None) if rng.random() < 0.5 else ("push", i + 1)


def stack_result(f: str, value: Any, before: Any, after: Any) -> Any:
    return (before[-1] if before else None) if f == "pop" else value


def random_priority_queue_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("remove-min", None) if rng.random() < 0.5 else ("insert", rng.randrange(3))


def random_unique_priority_queue_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return ("remove-min", None) if rng.random() < 0.5 else ("insert", (rng.randrange(3), i))


def priority_queue_result(f: str, value: Any, before: Any, after: Any) -> Any:
    return (before[0] if before else None) if f == "remove-min" else value


def random_full_set_op(rng: random.Random, i: int) -> tuple[str, Any]:
    f = rng.choice(["add", "remove", "contains", "contains", "read"])
    return f, None if f == "read" else rng.randrange(2)


def random_membership_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return rng.choice(["add", "remove", "contains", "contains"]), rng.randrange(2)


def set_op_result(f: str, value: Any, before: Any, after: Any) -> Any:
    if f == "read":
        return tuple(sorted(after))
    return (value, value in before if f == "contains" else before != after)


def random_unique_set_op(rng: random.Random, i: int) -> tuple[str, Any]:
    """Return an operation on a set in which each element is added and removed at most once."""
    often = ["add"] * 5 + ["read"] * 4 + ["size"] * 2
    f = rng.choice([*often, "remove", "contains", "any"])
    element = i if f == "add" else i - 1 if f == "remove" else rng.randrange(min(i + 1, 3))
    return f, element if f in ("add", "remove", "contains") else None


def random_growing_set_op(rng: random.Random, i: int) -> tuple[str, Any]:
    """Return an operation on a set to which each element is added at most once."""
    f = rng.choice(["add", "add", "read", "contains"])
    return f, None if f == "read" else i if f == "add" else rng.randrange(i + 1)


def unique_set_result(f: str, value: Any, before: Any, after: Any) -> Any:
    if f in ("size", "any"):
        return len(after) if f == "size" else max(after, default=None)
    return set_op_result(f, value, before, after)


def random_hash_op(rng: random.Random, i: int) -> tuple[str, Any]:
    f = rng.choice(["set", "get", "get", "delete", "read"])
    field = rng.choice("ab")
    return f, None if f == "read" else (field, rng.randrange(2)) if f == "set" else field


def random_hash_field_op(rng: random.Random, i: int) -> tuple[str, Any]:
    f, value = random_hash_op(rng, i)
    return ("get", "a") if f == "read" else (f, value)


def hash_result(f: str, value: Any, before: Any, after: Any) -> Any:
    if f == "read":
        return tuple(sorted(after))
    if f in ("get", "score"):
        return (value, dict(before).get(value))
    if f == "pop-min":
        return min(before, key=lambda pair: (pair[1], pair[0]), default=None)
    field = value[0] if f in ("set", "add") else value
    existed = field in dict(before)
    return (*value, not existed) if f in ("set", "add") else (value, existed)


def random_sorted_set_op(rng: random.Random, i: int) -> tuple[str, Any]:
    f = rng.choice(["add", "add", "score", "remove", "pop-min", "read"])
    member = rng.choice("ab")
    if f in ("pop-min", "read"):
        return f, None
    return f, (member, rng.randrange(2)) if f == "add" else member


def random_list_txn(rng: random.Random, i: int) -> tuple[str, Any]:
    """Return a transaction on two lists and a register."""
    steps = []
    for step in range(rng.randint(1, 3)):
        key = rng.choice("xyz")
        writes = ("w", key, i) if key == "z" else ("append", key, 10 * i + step)
        steps.append(("r", key, None) if rng.random() < 0.5 else writes)
    return ("read" if all(what == "r" for what, _, _ in steps) else "txn"), tuple(steps)


def list_txn_result(f: str, value: Any, before: Any, after: Any) -> Any:
    contents, seen = dict(before), []
    for what, key, each in value:
        if what == "append":
            contents[key] = (*contents.get(key, ()), each)
        elif what == "w":
            contents[key] = each
        seen.append((what, key, contents.get(key) if what == "r" else each))
    return tuple(seen)


def random_bank_op(rng: random.Random, i: int) -> tuple[str, Any]:
    if rng.random() < 0.5:
        return "read", None
    start = rng.randrange(2)
    return "transfer", (("amount", rng.randint(1, 3)), ("from", start), ("to", 1 - start))


def bank_result(f: str, value: Any, before: Any, after: Any) -> Any:
    if f != "read":
        return value
    known, accounts = before
    if known:
        return tuple(sorted(accounts))
    changed = {account: change for account, change, *_ in accounts}
    return tuple((a, 3 + changed.get(a, 0)) for a in "01")


def random_lock_op(rng: random.Random, i: int) -> tuple[str, Any]:
    """Return an acquire or a release. The operation's value is one of three owners."""
    return rng.choice(["acquire", "release"]), rng.randrange(3)


def random_semaphore_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return rng.choice(["acquire", "acquire", "release"]), rng.choice([None, 1, 2])


def random_id_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return "generate", rng.randrange(20)


def unordered_queue_result(f: str, value: Any, before: Any, after: Any) -> Any:
    """Return the operation's result. A `dequeue` returns the smallest remaining element.

    The model's state records only how many elements were removed, so the removed elements are taken
    to be the smallest ones.
    """
    if f == "enqueue":
        return value
    inside, removed = before
    elements = sorted(v for v, count in inside for _ in range(count))
    return elements[removed] if removed < len(elements) else None


def random_string_op(rng: random.Random, i: int) -> tuple[str, Any]:
    return rng.choice([("get", None), ("put", f"{i % 3}"), ("append", f"{i % 2}")])


def string_result(f: str, value: Any, before: Any, after: Any) -> Any:
    return before if f == "get" else value


def default_result(f: str, value: Any, before: Any, after: Any) -> Any:
    """Return the operation's result, for the models that have no result function of their own."""
    if f in ("txn", "read") and value is not None:
        registers, seen = {0: None, 1: None, **dict(before)}, []
        for what, register, each in value:
            if what == "w":
                registers[register] = each
            seen.append((what, register, registers[register]))
        return tuple(seen)
    if f == "read":
        return tuple(sorted(after)) if isinstance(after, frozenset) else after
    if f == "cas":
        return (*value, before)
    if f == "append":
        return (value, len(after))
    if f == "add" and isinstance(after, int):
        return (value, after)
    return value


def result_without_cas_value(f: str, value: Any, before: Any, after: Any) -> Any:
    """Return the result, without the value that a failed compare-and-set saw."""
    if f == "cas" and before != value[0]:
        return (*value, DIFFERED)
    return default_result(f, value, before, after)


# Maps a case name to (model, operation generator, result function).
MODEL_CASES = {
    "register": (Register(), random_register_op, default_result),
    "unique-register": (Register(), random_unique_register_op, default_result),
    "cas-register": (CasRegister(), random_cas_op, default_result),
    "cas-register-that-keeps-to-itself": (CasRegister(), random_cas_op, result_without_cas_value),
    "unique-cas-register": (CasRegister(), random_unique_cas_op, default_result),
    "unique-cas-register-that-keeps-to-itself": (
        CasRegister(),
        random_unique_cas_op,
        result_without_cas_value,
    ),
    "versioned-register": (VersionedRegister(), random_versioned_op, default_result),
    "list": (ListAppend(), random_list_op, default_result),
    "growing-set": (GrowSet(), random_set_op, default_result),
    "growing-set-of-unique-elements": (Set(), random_growing_set_op, set_op_result),
    "set": (Set(), random_full_set_op, set_op_result),
    "set-that-is-added-to": (Set(), random_set_op, set_op_result),
    "set-of-members": (Set(), random_membership_op, set_op_result),
    "set-of-unique-elements": (Set(), random_unique_set_op, unique_set_result),
    "hash": (Hash(), random_hash_op, hash_result),
    "hash-of-fields": (Hash(), random_hash_field_op, hash_result),
    "sorted-set": (SortedSet(), random_sorted_set_op, hash_result),
    "counter": (Counter(), random_counter_op, default_result),
    "unit-counter": (Counter(), random_unit_counter_op, default_result),
    "multi-register": (Transactions(registers=range(2)), random_register_txn, default_result),
    "fifo-queue": (FifoQueue(), random_queue_op, queue_result),
    "unique-fifo-queue": (FifoQueue(), random_unique_queue_op, queue_result),
    "list-queue": (ListQueue(), random_list_queue_op, list_queue_result),
    "repeating-list-queue": (ListQueue(), random_repeating_list_queue_op, list_queue_result),
    "stack": (Stack(), random_stack_op, stack_result),
    "unique-stack": (Stack(), random_unique_stack_op, stack_result),
    "priority-queue": (PriorityQueue(), random_priority_queue_op, priority_queue_result),
    "unique-priority-queue": (
        PriorityQueue(),
        random_unique_priority_queue_op,
        priority_queue_result,
    ),
    "transactions": (Transactions(), random_list_txn, list_txn_result),
    "bank": (Bank(), random_bank_op, bank_result),
    "mutex": (Mutex(), random_lock_op, default_result),
    "lock": (OwnedLock(), random_lock_op, default_result),
    "reentrant-lock": (ReentrantLock(), random_lock_op, default_result),
    "semaphore": (Semaphore(2), random_semaphore_op, default_result),
    "unique-ids": (UniqueIds(), random_id_op, default_result),
    "unordered-queue": (UnorderedQueue(), random_unique_queue_op, unordered_queue_result),
    "repeating-unordered-queue": (UnorderedQueue(), random_queue_op, unordered_queue_result),
    "text": (Text(), random_string_op, string_result),
}
