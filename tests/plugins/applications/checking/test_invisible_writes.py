"""Tests which commands can be lost without contradicting any read of a history."""

import pytest

from harness.plugins.applications.checking.invisible_writes import InvisibleWrites
from harness.plugins.applications.checking.operations import by_database
from harness.plugins.applications.models.recorded import RecordedCommands
from tests.support.application.histories import command_history

READS = ["PTTL k", "HPTTL k FIELDS 1 f", "XINFO GROUPS k"]


def is_invisible(command, reads):
    pairs = command_history(*((each.split(), None) for each in reads), f="read").pairs
    (operations,) = by_database(pairs, RecordedCommands.of("redis 8.8.0")).values()
    return InvisibleWrites(operations).includes(command.encode().split())


@pytest.mark.parametrize("command", ["XGROUP DELCONSUMER k g c", "xgroup delconsumer k g é"])
def test_no_read_shows_the_deletion_of_a_consumer(command):
    assert is_invisible(command, READS)


@pytest.mark.parametrize(
    ("command", "needed"),
    [
        ("expire k 100", "PTTL"),
        ("SET k 1 ex 100", "PTTL"),
        ("XACK k g 1-1", "XINFO"),
        ("HEXPIRE k 100 FIELDS 1 f", "HPTTL"),
        ("SET k EX", None),
    ],
)
def test_a_ttl_or_a_consumer_group_needs_its_own_read(command, needed):
    assert not is_invisible(command, READS)
    for omitted in READS:
        reads = [each for each in READS if each != omitted]
        assert is_invisible(command, reads) == (omitted.split()[0] == needed)
