"""A plug-in's event is decoded by its tag, and is never skipped."""

import sys

import pytest

from harness.errors import HistoryError
from harness.history.event_types.plugin_events import GROUP, PluginEvent
from harness.history.events import Events, read, run_event_types
from harness.history.operations import NEMESIS, Op, Pair
from harness.inputs.entry_points import EntryPoint, find_entry_points

ENTRY_POINTS = [each for each in find_entry_points() if each.group == GROUP]


def read_tag(tag: str) -> Events:
    return read([Pair(Op(0, 0, "invoke", NEMESIS, tag, None), Op(1, 0, "info", NEMESIS, tag, {}))])


def test_every_event_of_a_plugin_has_an_entry_point_named_by_its_tag() -> None:
    import harness.plugins.applications.workload
    import harness.plugins.fuzzers.differential.workload

    declared = {each.name: each.load() for each in ENTRY_POINTS}
    defined = {
        kind.NAME: kind
        for name, module in list(sys.modules.items())
        if name.startswith(f"{harness.plugins.__name__}.")
        for kind in vars(module).values()
        if isinstance(kind, type) and issubclass(kind, PluginEvent) and hasattr(kind, "NAME")
    }
    assert declared == defined
    assert declared.items() <= run_event_types().items()


@pytest.mark.parametrize("entry_point", ENTRY_POINTS, ids=lambda each: each.name)
def test_event_of_an_absent_plugin_is_an_error(
    entry_point: EntryPoint, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, entry_point.module, None)
    with pytest.raises(HistoryError, match="needs a plug-in"):
        read_tag(entry_point.name)


def test_event_that_no_plugin_declares_is_skipped() -> None:
    assert read_tag("of-another-tool") == []
    assert len(read_tag("traffic")) == 1
