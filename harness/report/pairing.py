"""Finds the tests that correspond to each other in two folders of runs.

Names alone are not enough. Tests that differ only in their options may share a name in one folder
and have labels in the other, and a name may spell a workload or a fault differently. A test without
a namesake is therefore matched by the options that its runs stored.
"""

from collections import Counter
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from harness.results import Run
from harness.results.listing import Entry
from harness.results.stored_options import StoredOptions, portable, read_options


class Test(NamedTuple):
    """The runs that differ only in their seed."""

    runs: Sequence[Entry]

    @property
    def name(self) -> str:
        return self.runs[0].test


def _tests(found: Sequence[Entry]) -> list[Test]:
    """Group runs into tests by target, workload, nemesis and variant, sorted in that order."""
    by_name: dict[tuple[str, str, str, str], list[Entry]] = {}
    for each in found:
        key = each.target, each.workload, each.nemesis, each.variant
        by_name.setdefault(key, []).append(each)
    return [Test(runs) for _, runs in sorted(by_name.items())]


class Pair(NamedTuple):
    """A test's results in both folders. A side is None if its folder lacks the test."""

    name: str
    old: Test | None
    new: Test | None


@dataclass(eq=False)
class _Group:
    """The runs of a test that have the same options.

    Attributes:
        options: None if the runs stored no options, for example because they could not start.
        portable_options: The same options, as `portable` returns them.
        partners: The corresponding groups in the other folder.
    """

    test: Test
    runs: list[Entry]
    options: StoredOptions | None
    portable_options: StoredOptions | None = None
    partners: list[_Group] = field(default_factory=list, repr=False)

    @property
    def is_labelled(self) -> bool:
        return bool(self.runs[0].variant)

    @property
    def capacity(self) -> int:
        """The number of tests that the group may contain.

        Tests that differ only in something that is not stored, such as a password, repeat seeds.
        """
        return 1 if self.is_labelled else max(Counter(run.seed for run in self.runs).values())


def pair_tests(
    before: Path, old_runs: Sequence[Entry], after: Path, new_runs: Sequence[Entry]
) -> list[Pair]:
    """Pair the tests of two folders, given their `entries`. The pairs are sorted by name."""
    old, new = _tests(old_runs), _tests(new_runs)
    if len(old) == len(new) == 1:  # compare two single tests even if their names differ
        return [Pair(new[0].name, old[0], new[0])]
    pairs = _take_equal(old, new, key=lambda test: (test.name, _combination(test)))
    if old and new:
        pairs += _take_by_options(before, old, after, new)
    pairs += _take_equal(old, new, key=lambda test: test.name)
    pairs += [Pair(test.name, test, None) for test in old]
    pairs += [Pair(test.name, None, test) for test in new]
    return sorted(pairs, key=lambda pair: pair.name)


def _combination(test: Test) -> tuple[str, str, str]:
    first = test.runs[0]
    return first.target, first.workload, first.nemesis


def _take_equal(old: list[Test], new: list[Test], key: Callable[[Test], Hashable]) -> list[Pair]:
    """Remove the tests with equal keys from both lists, and return them as pairs."""
    pairs = []
    for test in list(new):
        partner = next((each for each in old if key(each) == key(test)), None)
        if partner is not None:
            pairs.append(Pair(test.name, partner, test))
            old.remove(partner)
            new.remove(test)
    return pairs


def _take_by_options(before: Path, old: list[Test], after: Path, new: list[Test]) -> list[Pair]:
    """Remove the tests with matching options from both lists, and return them as pairs.

    If only some groups of a test have a partner, each of its other groups is a pair with one side.
    """
    old_groups, new_groups = _groups(before, old), _groups(after, new)
    # Closer matches come first, so that a vague match cannot take another group's partner.
    for matches in (_have_equal_options, _have_compatible_options, _may_be_the_same_test):
        _link(old_groups, new_groups, matches, may_share=False)
        _link(old_groups, new_groups, matches, may_share=True)
    pairs = []
    for group in old_groups:
        if group.partners:
            together = group.partners[0].partners
            if group is together[0]:
                pairs.append(_pair_of(together, group.partners))
    for group in _take_linked_tests(old, old_groups):
        pairs.append(Pair(_partial_name(group), Test(group.runs), None))
    for group in _take_linked_tests(new, new_groups):
        pairs.append(Pair(_partial_name(group), None, Test(group.runs)))
    return pairs


def _groups(folder: Path, unpaired: Sequence[Test]) -> list[_Group]:
    """Return the groups of the tests, in the order in which a matrix numbers equal labels."""
    groups = [group for test in unpaired for group in _split(folder, test)]
    for group in groups:
        if group.options is not None:
            related = [g for g in groups if _combination(g.test) == _combination(group.test)]
            others = [each.options for each in related if each.options is not None]
            group.portable_options = portable(group.options, others)

    def order(group: _Group) -> tuple[list[tuple[str, str]], int, str]:
        values = sorted(group.options.values.items()) if group.options else []
        label = group.runs[0].variant
        return values, len(label), label  # `#9` precedes `#10`

    return sorted(groups, key=order)


def _split(folder: Path, test: Test) -> list[_Group]:
    """Group a test's runs by their options. A test with a label is always one group."""
    options = [read_options(Run(folder / run.path)) if run.path else None for run in test.runs]
    if test.runs[0].variant:
        return [_Group(test, list(test.runs), next(filter(None, options), None))]
    groups: dict[Hashable, _Group] = {}
    without_options = []
    for run, stored in zip(test.runs, options, strict=True):
        if stored is None:
            without_options.append(run)
        else:
            key = frozenset(stored.values.items())
            groups.setdefault(key, _Group(test, [], stored)).runs.append(run)
    rest = _Group(test, [], None)
    for run in without_options:  # a matrix runs each seed of a test once
        lacking = (g for g in groups.values() if all(each.seed != run.seed for each in g.runs))
        next(lacking, rest).runs.append(run)
    return [group for group in (*groups.values(), rest) if group.runs]


def _link(
    old: Sequence[_Group],
    new: Sequence[_Group],
    matches: Callable[[_Group, _Group], bool],
    *,
    may_share: bool,
) -> None:
    """Make partners of matching groups. With `may_share`, a group takes up to its capacity."""
    for one in old:
        for other in new:
            is_free = not one.partners and not other.partners
            if may_share:
                is_free = _can_share(one, other) or _can_share(other, one)
            if is_free and _can_be_renamed(one, other) and matches(one, other):
                one.partners.append(other)
                other.partners.append(one)


def _can_share(group: _Group, newcomer: _Group) -> bool:
    """Return whether a group can take a further partner, so that each pair has one shared side."""
    is_shared_side = all(partner.partners == [group] for partner in group.partners)
    return is_shared_side and len(group.partners) < group.capacity and not newcomer.partners


def _can_be_renamed(one: _Group, other: _Group) -> bool:
    """Return whether a release can be the reason why two groups have different names."""
    if one.options is None or other.options is None:
        return one.is_labelled != other.is_labelled
    both_labelled = one.is_labelled and other.is_labelled
    return not both_labelled or one.options.version != other.options.version


def _have_equal_options(one: _Group, other: _Group) -> bool:
    if one.options is None or other.options is None:
        return False
    return one.options.values == other.options.values


def _have_compatible_options(one: _Group, other: _Group) -> bool:
    if one.portable_options is None or other.portable_options is None:
        return False
    return one.portable_options.matches(other.portable_options)


def _may_be_the_same_test(one: _Group, other: _Group) -> bool:
    """Return whether a group without options has the other's target, workload and faults."""
    lacks_options = one.options is None or other.options is None
    return lacks_options and _combination(one.test) == _combination(other.test)


def _pair_of(old: Sequence[_Group], new: Sequence[_Group]) -> Pair:
    """Return the pair of linked groups. Labels name it, since they tell similar tests apart."""
    named = old if old[0].is_labelled and not new[0].is_labelled else new
    return Pair(
        name=" and ".join(dict.fromkeys(group.runs[0].test for group in named)),
        old=Test([run for group in old for run in group.runs]),
        new=Test([run for group in new for run in group.runs]),
    )


def _take_linked_tests(unpaired: list[Test], groups: Sequence[_Group]) -> list[_Group]:
    """Remove the tests in which a group has a partner, and return their groups that have none."""
    linked = [group.test for group in groups if group.partners]
    unpaired[:] = [test for test in unpaired if test not in linked]
    return [group for group in groups if group.test in linked and not group.partners]


def _partial_name(group: _Group) -> str:
    """Name a part of a test by its first run's folder, because its options may be secret."""
    first = group.runs[0]
    return f"{first.test} (as in {first.path})" if first.path else first.test
