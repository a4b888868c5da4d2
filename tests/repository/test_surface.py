"""The public API of every release, and every addition since then, remains available."""

from __future__ import annotations

import hashlib

import msgspec
import pytest

from harness.history.record import Results
from tests.support import surface
from tests.support.compatibility import (
    find_incompatibilities,
    parse_surface_line,
    signature_incompatibility,
)
from tests.support.surface import (
    REMOVALS_SECTION,
    Lines,
    breaking_changes,
    parse_surface,
    struct_field_paths,
    updated_surface,
)

LISTED = parse_surface(surface.SURFACE_FILE.read_text())
REMOVAL_ADVICE = "keep it working (see harness/compat), or list it under [gone] in surface.txt"
# SHA-256 prefixes of the files in released/. They detect an accidental edit or deletion, for
# example by a repository-wide rename.
RELEASES = {
    "d120ed1": "f8641cadf076",
    "8f14c01": "2452d4bde74f",
    "c9740fa9": "8338e1cabcc9",
    "f63831ef": "ba8d60ec540b",
    "eff13469": "3a9982bf6a09",
    "02fa604a": "cf7d1e0ed8bc",
    "0c0fb45c": "edc6fe9bb706",
    "9d3ae770": "2b1d4af343b1",
}


@pytest.mark.system
def test_no_public_interface_was_removed_or_broken() -> None:
    now = surface.current_surface()
    lists = surface.releases() | {"any commit": surface.accumulated_surface()}
    lost = [
        f"{name}: {each}" for name, lines in lists.items() for each in breaking_changes(lines, now)
    ]
    assert not lost, "\n".join([*lost, REMOVAL_ADVICE])


def test_the_surface_of_a_release_never_changes() -> None:
    files = surface.RELEASED.iterdir()
    assert {f.stem: hashlib.sha256(f.read_bytes()).hexdigest()[:12] for f in files} == RELEASES
    with pytest.raises(FileExistsError):
        surface.write_release_surface("d120ed1", {})


def test_the_loss_of_any_kind_of_item_is_reported() -> None:
    released = surface.releases()["c9740fa9"]
    for section, lines in released.items():
        # Python names are resolved by importing them, so they are tested separately below
        if section != "names":
            name = parse_surface_line(lines[0])[0]
            assert f"[{section}] {name} is gone" in breaking_changes(
                {section: lines}, {section: lines[1:]}
            )
    for name in ("harness.Missing", "harness.Spec.missing"):
        assert breaking_changes({"names": [name]}, {}) == [f"[names] {name} is gone"]


def test_the_type_of_a_fixture_is_public() -> None:
    assert "harness.testing.database.Database" in surface.fixture_types()


def test_accepted_removals_have_a_reason_and_are_not_listed_as_present() -> None:
    present = {
        parse_surface_line(each)[0]
        for section, lines in LISTED.items()
        if section != REMOVALS_SECTION
        for each in lines
    }
    for each in LISTED[REMOVALS_SECTION]:
        name, _, why = each.partition(": ")
        assert name not in present
        assert len(why.split()) > 3, f"{name}: say why"


@pytest.mark.parametrize(
    ("old", "new", "problems"),
    [
        ("(a, b=...)", "(a, b=..., c=...)", []),
        ("(a)", "(a, *, b=..., **others)", []),
        ("(a, b)", "(a, b=...)", []),
        ("(a, /)", "(other, /)", []),
        ("(*, a=...)", "(**others)", []),
        ("(a, b=...)", "(a)", ["b can't be given by its place", "there is no b"]),
        ("(a)", "(a, b)", ["b is required"]),
        ("(a)", "(a, *, b)", ["b is required"]),
        ("(a=...)", "(a)", ["a is required"]),
        ("(a, b)", "(b, a)", ["b stands where a was", "a stands where b was"]),
        ("(a=...)", "(*, a=...)", ["a can't be given by its place"]),
        ("(*, a=...)", "(*, b=...)", ["there is no a"]),
        ("(*words)", "()", ["any number of arguments can't be given"]),
        ("(a)", "", ["it can't be called"]),
    ],
)
def test_signature_is_compatible_unless_arguments_are_removed_or_required(
    old: str, new: str, problems: list[str]
) -> None:
    assert signature_incompatibility(old, new) == problems


def test_additions_are_compatible_unless_required() -> None:
    listed = ["run", "run --seed", "P.one() (required)"]
    now = {"run": "run", "run --seed": "run --seed", "P.one": "P.one() (required)"}
    assert find_incompatibilities(listed, now) == []
    assert (
        find_incompatibilities(
            listed, now | {"run --more": "run --more", "new RUN": "new RUN (required)"}
        )
        == []
    )
    assert find_incompatibilities(listed, now | {"run RUN": "run RUN (required)"}) == [
        "run RUN is new, and required"
    ]
    assert find_incompatibilities(listed, now | {"P.two": "P.two() (required)"}) == [
        "P.two is new, and required"
    ]
    assert find_incompatibilities(listed, now | {"run --seed": "run --seed (required)"}) == [
        "run --seed is required"
    ]
    del now["run --seed"]
    assert find_incompatibilities(listed, now) == ["run --seed is gone"]


def test_a_field_that_is_renamed_or_required_is_noticed() -> None:
    def fields_of(kind: type) -> dict[str, str]:
        return {
            parse_surface_line(each)[0]: each for each in struct_field_paths("results.json", kind)
        }

    class Renamed(msgspec.Struct):
        result: bool

    class More(Results, kw_only=True):
        detail: str

    listed = list(fields_of(Results).values())
    assert "results.json.claims.*.evidence" in listed
    assert "results.json.valid is gone" in find_incompatibilities(listed, fields_of(Renamed))
    assert find_incompatibilities(listed, fields_of(More)) == [
        "results.json.detail is new, and required"
    ]


def test_updating_the_surface_list_adds_entries_and_never_removes_any() -> None:
    old: Lines = {"commands": ["run", "run --old", "run --seed"], REMOVALS_SECTION: ["x: why"]}
    less: Lines = {"commands": ["new", "run", "run --seed (required)", "run RUN (required)"]}
    assert updated_surface(old, less) == {
        "commands": ["new", "run", "run --old", "run --seed"],
        REMOVALS_SECTION: ["x: why"],
    }
