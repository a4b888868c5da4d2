"""Unions, intersections and differences of sorted sets."""

import math
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from harness.redis.resp import BadSyntax, Command, Error
from targets.engine.datatypes.sets import intersection_size, parse_intercard_arguments
from targets.engine.datatypes.sortedsets import members_reply, store_scores
from targets.engine.execution import WRONG_TYPE, Call, Commands
from targets.engine.parsing import floating, integer, quote_for_error
from targets.engine.table import ONE, numkeys_finder
from targets.engine.values import Set, SortedSet, Value

COMMANDS: Commands = Commands()


class SetOperationArguments(NamedTuple):
    """The arguments of ZUNION, ZINTER, ZDIFF and their STORE variants.

    Attributes:
        scores: Whether WITHSCORES was given.
    """

    keys: Sequence[bytes]
    weights: list[float]
    aggregate: Callable[[float, float], float]
    scores: bool
    counts: bool = False  # AGGREGATE COUNT: every member has the score 1


def _sum_scores(a: float, b: float) -> float:
    total = a + b
    # As in Redis, inf + -inf is 0, since a score cannot be NaN.
    return 0.0 if math.isnan(total) else total


def _min_score(target: float, value: float) -> float:
    return value if value < target else target


def _max_score(target: float, value: float) -> float:
    return value if value > target else target


_AGGREGATES: dict[bytes, Callable[[float, float], float]] = {
    b"SUM": _sum_scores,
    b"MIN": _min_score,
    b"MAX": _max_score,
}


def _input_keys(call: Call, cmd: Command, index: int) -> Sequence[bytes]:
    """Return the input keys, after checking their types.

    WRONGTYPE is raised here, because Redis checks the keys before it parses the options.
    """
    count = integer(cmd[index])
    if count < 1:
        name = quote_for_error(cmd[0]).lower()
        raise Error(f"ERR at least 1 input key is needed for '{name}' command")
    if count > len(cmd) - index - 1:
        raise BadSyntax
    keys = cmd[index + 1 : index + 1 + count]
    for key in keys:
        value = call.peek(key)
        if value is not None and not isinstance(value, SortedSet | Set):
            raise Error(WRONG_TYPE)
    return keys


def _parse_set_operation(
    call: Call, cmd: Command, index: int, *, storing: bool, plain: bool = False
) -> SetOperationArguments:
    """Parse the arguments of ZUNION, ZINTER, ZDIFF or a STORE variant.

    Args:
        index: The position of `numkeys`.
        storing: Whether the command stores its result, and so rejects WITHSCORES.
        plain: Whether the command is a difference, which rejects WEIGHTS and AGGREGATE.
    """
    keys = _input_keys(call, cmd, index)
    count = len(keys)
    rest = list(cmd[index + 1 + count :])
    weights, aggregate, scores = [1.0] * count, _AGGREGATES[b"SUM"], False
    counts = False
    choices = {**_AGGREGATES, b"COUNT": _sum_scores} if call.version.since((8, 8)) else _AGGREGATES
    while rest:
        arg = rest.pop(0).upper()
        if arg == b"WEIGHTS" and len(rest) >= count and not plain:
            weights = [floating(w, "ERR weight value is not a float") for w in rest[:count]]
            del rest[:count]
        elif arg == b"AGGREGATE" and rest and rest[0].upper() in choices and not plain:
            counts = rest[0].upper() == b"COUNT"
            aggregate = choices[rest.pop(0).upper()]
        elif arg == b"WITHSCORES" and not storing:
            scores = True
        else:
            raise BadSyntax
    return SetOperationArguments(keys, weights, aggregate, scores, counts)


def scores_of(value: Value | None) -> Mapping[bytes, float | None]:
    """Return an input's scores without copying them. Members of a plain set map to None."""
    if isinstance(value, SortedSet):
        return value.scores
    return value if isinstance(value, Set) else {}


def _weighted_operands(
    call: Call, operation: SetOperationArguments, *, intersect: bool = False
) -> list[dict[bytes, float]]:
    """Return the weighted scores of each input key. Members of a plain set have the score 1.

    The smallest input comes first, as in Redis, because the order affects floating-point sums.

    Args:
        intersect: Whether to visit only the smallest input's members, and to retain a weighted
            score of NaN, which otherwise becomes 0.
    """
    inputs = [scores_of(call.peek(key)) for key in operation.keys]
    smallest = min(inputs, key=len)
    operands = []
    for scores, weight in sorted(
        zip(inputs, operation.weights, strict=True), key=lambda each: len(each[0])
    ):
        visited = {m: scores[m] for m in smallest if m in scores} if intersect else scores
        operands.append(
            {
                m: weight
                if s is None or operation.counts
                else _weighted_score(s, weight, intersect)
                for m, s in visited.items()
            }
        )
    return operands


def _weighted_score(score: float, weight: float, raw: bool) -> float:
    product = score * weight
    return 0.0 if math.isnan(product) and not raw else product


def _union_scores(call: Call, operation: SetOperationArguments) -> dict[bytes, float]:
    result: dict[bytes, float] = {}
    for scores in _weighted_operands(call, operation):
        for member, score in scores.items():
            before = result.get(member)
            result[member] = score if before is None else operation.aggregate(before, score)
    return result


def _intersection_scores(call: Call, operation: SetOperationArguments) -> dict[bytes, float]:
    """Return the aggregated score of each member that is in every input.

    As in Redis, a weighted score that is NaN becomes 0 only in the smallest input.
    """
    first, *others = _weighted_operands(call, operation, intersect=True)
    first = {m: 0.0 if math.isnan(s) else s for m, s in first.items()}
    result = {}
    for member, score in first.items():
        if all(member in scores for scores in others):
            for scores in others:
                score = operation.aggregate(score, scores[member])
            result[member] = score
    return result


def _difference_scores(call: Call, operation: SetOperationArguments) -> dict[bytes, float]:
    first, *others = (scores_of(call.peek(key)) for key in operation.keys)
    return {
        m: 1.0 if s is None else s
        for m, s in first.items()
        if not any(m in scores for scores in others)
    }


def _sorted_members_reply(scores: dict[bytes, float], with_scores: bool) -> Any:
    return members_reply(sorted((score, member) for member, score in scores.items()), with_scores)


@COMMANDS.command("ZUNION", -3, "readonly", movable=numkeys_finder(1))
def _zunion(call: Call, cmd: Command) -> Any:
    operation = _parse_set_operation(call, cmd, 1, storing=False)
    return _sorted_members_reply(_union_scores(call, operation), operation.scores)


@COMMANDS.command("ZINTER", -3, "readonly", movable=numkeys_finder(1))
def _zinter(call: Call, cmd: Command) -> Any:
    operation = _parse_set_operation(call, cmd, 1, storing=False)
    return _sorted_members_reply(_intersection_scores(call, operation), operation.scores)


@COMMANDS.command("ZDIFF", -3, "readonly", movable=numkeys_finder(1))
def _zdiff(call: Call, cmd: Command) -> Any:
    operation = _parse_set_operation(call, cmd, 1, storing=False, plain=True)
    return _sorted_members_reply(_difference_scores(call, operation), operation.scores)


@COMMANDS.command("ZINTERCARD", -3, "readonly", movable=numkeys_finder(1))
def _zintercard(call: Call, cmd: Command) -> Any:
    _input_keys(call, cmd, 1)
    keys, limit = parse_intercard_arguments(cmd, BadSyntax())
    return intersection_size([scores_of(call.peek(key)) for key in keys], limit)


def _destination_and_input_keys(cmd: Command) -> Sequence[bytes]:
    return (cmd[1], *numkeys_finder(2)(cmd))


@COMMANDS.command("ZUNIONSTORE", -4, "write denyoom", ONE, movable=_destination_and_input_keys)
def _zunionstore(call: Call, cmd: Command) -> Any:
    return store_scores(
        call, cmd[1], _union_scores(call, _parse_set_operation(call, cmd, 2, storing=True))
    )


@COMMANDS.command("ZINTERSTORE", -4, "write denyoom", ONE, movable=_destination_and_input_keys)
def _zinterstore(call: Call, cmd: Command) -> Any:
    return store_scores(
        call, cmd[1], _intersection_scores(call, _parse_set_operation(call, cmd, 2, storing=True))
    )


@COMMANDS.command("ZDIFFSTORE", -4, "write denyoom", ONE, movable=_destination_and_input_keys)
def _zdiffstore(call: Call, cmd: Command) -> Any:
    return store_scores(
        call,
        cmd[1],
        _difference_scores(call, _parse_set_operation(call, cmd, 2, storing=True, plain=True)),
    )
