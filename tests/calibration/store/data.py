"""The store's state machine, which executes the workloads' abstract operations."""

import copy

INITIAL = {"register": None, "counter": 0, "set": [], "queue": [], "list-append": [[], [], []]}


class Aborted(Exception):
    """The operation had no effect."""


def is_read(op):
    return op["f"] in ("read", "contains")


def value_for(data, op):
    """Return a copy of the value of an operation's key."""
    return copy.deepcopy(data.get(op["key"], INITIAL[op["workload"]]))


def execute(data, op):
    """Apply an operation to `data`, and return the reply."""
    try:
        data[op["key"]], result = _step(value_for(data, op), op)
    except Aborted:
        return {"type": "fail"}
    return {"type": "ok", "value": [op["key"], result]}


def _step(value, op):
    """Return the key's next value and the operation's result."""
    argument = op["argument"]
    match op["workload"], op["f"]:
        case "list-append", _:
            return value, [_transaction_step(value, *step) for step in argument]
        case _, "read":
            return value, value
        case "register", "write":
            return argument, argument
        case "register", "cas":
            if value is None or value != argument[0]:
                raise Aborted
            return argument[1], argument
        case "counter", "add":
            return value + argument, [argument, value + argument]
        case "set", "add":
            return sorted({*value, argument}), [argument, argument not in value]
        case "set", "contains":
            return value, [argument, argument in value]
        case "queue", "push":
            return [*value, argument], argument
        case "queue", "pop":
            return value[1:], value[0] if value else None
    raise ValueError(f"unknown operation: {op}")


def _transaction_step(lists, f, key, element):
    if f == "r":
        return [f, key, list(lists[key])]
    lists[key].append(element)
    return [f, key, element]
