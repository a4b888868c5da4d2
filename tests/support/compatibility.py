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


def split(line: str) -> tuple[str, str, bool]:
    """Split a line of an API listing into (name, signature, whether it is required)."""
    bare = line.removesuffix(REQUIRED)
    name, paren, rest = bare.partition("(")
    return name, paren + rest, bare != line


def missing(listed: Iterable[str], now: Mapping[str, str]) -> list[str]:
    """Describe each way in which the current API breaks users of the `listed` API.

    Args:
        listed: The lines of the earlier API listing.
        now: The lines of the current API listing, by name.
    """
    wrong = []
    known = {split(each)[0]: each for each in listed}
    for name, each in known.items():
        _, call, must = split(each)
        if name not in now:
            wrong.append(f"{name} is gone")
            continue
        _, today, must_now = split(now[name])
        if must_now and not must:
            wrong.append(f"{name} is required")
        if call:
            wrong += [f"{name}: {each}" for each in signature_incompatibility(call, today)]
    return wrong + [f"{name} is new, and required" for name in newly_required(known, now)]


def newly_required(known: Collection[str], now: Mapping[str, str]) -> list[str]:
    """Return the required members that were added to an existing interface."""
    holders = {_parent_name(name) for name in known}
    return [name for name, each in now.items()
            if split(each)[2] and name not in known and _parent_name(name) in holders]  # fmt: skip


def _parent_name(name: str) -> str:
    """Return the protocol, command, struct or file that a name belongs to."""
    return re.sub(r"[. ][^. ]+$", "", name)


def signature_incompatibility(old: str, new: str) -> list[str]:
    """Return why a call that matches the old signature may not match the new signature."""
    if not new:
        return ["it can't be called"]
    a, b = _arguments(old), _arguments(new)
    wrong = []
    for place, name in enumerate(a.by_place):
        other = b.by_place[place] if place < len(b.by_place) else None
        if other is None and not b.rest:
            wrong.append(f"{name} can't be given by its place")
        elif other is not None and name in a.by_name and other != name:
            wrong.append(f"{other} stands where {name} was")
    for name in a.by_name:
        if name not in b.by_name and not b.others:
            wrong.append(f"there is no {name}")
    if (a.rest and not b.rest) or (a.others and not b.others):
        wrong.append("any number of arguments can't be given")
    wrong += [f"{name} is required" for name in b.required if name not in a.required]
    return wrong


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


def _arguments(call: str) -> _CallSignature:
    (made,) = ast.parse(f"def f{call}: ...").body
    assert isinstance(made, ast.FunctionDef)
    given = made.args
    places = [*given.posonlyargs, *given.args]
    necessary = places[: len(places) - len(given.defaults)]
    necessary += [a for a, d in zip(given.kwonlyargs, given.kw_defaults, strict=True) if d is None]
    hidden = {a.arg for a in given.posonlyargs}
    return _CallSignature(
        by_place=[a.arg for a in places],
        by_name=[a.arg for a in (*given.args, *given.kwonlyargs)],
        # An argument that callers cannot name is identified by its position.
        required=[str(places.index(a)) if a.arg in hidden else a.arg for a in necessary],
        rest=given.vararg is not None,
        others=given.kwarg is not None,
    )
