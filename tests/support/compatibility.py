"""Checks that a public API listing from `tests.support.surface` is backward compatible.

Each line of a listing has a name and, for a callable, its signature. The line ends in `(required)`
if every implementation of the protocol, call of the command or stored file must have the item.
Additions are compatible unless they are required.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Collection, Iterable, Mapping

import msgspec

REQUIRED = " (required)"


def parse_surface_line(line: str) -> tuple[str, str, bool]:
    """Split a line of an API listing into (name, signature, whether it is required)."""
    bare = line.removesuffix(REQUIRED)
    name, paren, rest = bare.partition("(")
    return name, paren + rest, bare != line


def find_incompatibilities(listed: Iterable[str], now: Mapping[str, str]) -> list[str]:
    """Describe each way in which the current API breaks users of the `listed` API.

    Args:
        listed: The lines of the earlier API listing.
        now: The lines of the current API listing, by name.
    """
    problems = []
    known = {parse_surface_line(each)[0]: each for each in listed}
    for name, each in known.items():
        _, call, was_required = parse_surface_line(each)
        if name not in now:
            problems.append(f"{name} is gone")
            continue
        _, current_call, is_required = parse_surface_line(now[name])
        if is_required and not was_required:
            problems.append(f"{name} is required")
        if call:
            problems += [
                f"{name}: {each}" for each in signature_incompatibility(call, current_call)
            ]
    return problems + [f"{name} is new, and required" for name in newly_required(known, now)]


def newly_required(known: Collection[str], now: Mapping[str, str]) -> list[str]:
    """Return the required members that were added to an existing interface."""
    known_parents = {_parent_name(name) for name in known}
    return [
        name
        for name, each in now.items()
        if parse_surface_line(each)[2] and name not in known and _parent_name(name) in known_parents
    ]


def _parent_name(name: str) -> str:
    """Return the protocol, command, struct or file that a name belongs to."""
    return re.sub(r"[. ][^. ]+$", "", name)


def signature_incompatibility(old: str, new: str) -> list[str]:
    """Return why a call that matches the old signature may not match the new signature."""
    if not new:
        return ["it can't be called"]
    a, b = _parse_signature(old), _parse_signature(new)
    problems = []
    for position, name in enumerate(a.by_place):
        other = b.by_place[position] if position < len(b.by_place) else None
        if other is None and not b.rest:
            problems.append(f"{name} can't be given by its place")
        elif other is not None and name in a.by_name and other != name:
            problems.append(f"{other} stands where {name} was")
    for name in a.by_name:
        if name not in b.by_name and not b.others:
            problems.append(f"there is no {name}")
    if (a.rest and not b.rest) or (a.others and not b.others):
        problems.append("any number of arguments can't be given")
    problems += [f"{name} is required" for name in b.required if name not in a.required]
    return problems


class _CallSignature(msgspec.Struct):
    """The arguments that a callable accepts.

    Attributes:
        by_place: The parameters that can be passed by position, in order.
        by_name: The parameters that can be passed by keyword.
        required: The parameters without a default.
        rest: Whether the callable accepts `*args`.
        others: Whether the callable accepts `**kwargs`.
    """

    by_place: list[str]
    by_name: list[str]
    required: list[str]
    rest: bool
    others: bool


def _parse_signature(call: str) -> _CallSignature:
    (function,) = ast.parse(f"def f{call}: ...").body
    assert isinstance(function, ast.FunctionDef)
    parameters = function.args
    positional = [*parameters.posonlyargs, *parameters.args]
    necessary = positional[: len(positional) - len(parameters.defaults)]
    necessary += [
        a for a, d in zip(parameters.kwonlyargs, parameters.kw_defaults, strict=True) if d is None
    ]
    positional_only = {a.arg for a in parameters.posonlyargs}
    return _CallSignature(
        by_place=[a.arg for a in positional],
        by_name=[a.arg for a in (*parameters.args, *parameters.kwonlyargs)],
        # An argument that callers cannot name is identified by its position.
        required=[
            str(positional.index(a)) if a.arg in positional_only else a.arg for a in necessary
        ],
        rest=parameters.vararg is not None,
        others=parameters.kwarg is not None,
    )
