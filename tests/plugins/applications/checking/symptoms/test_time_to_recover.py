"""The outages that callers saw, and the part of them that came after the database was back."""

import pytest

from tests.plugins.applications.checking.symptoms.scenario import (
    NULL,
    READONLY,
    Scenario,
    every,
    ns,
)


def killed(folder):
    run = Scenario(folder)
    connection = run.connect(0)
    run.calls(every(0.1, 0.1, 2), connection, "SET a 1")
    run.fault("kill", 2, 4, drops=[connection])
    return run


def test_the_backoff_after_the_restart_is_the_clients_share(tmp_path):
    run = killed(tmp_path)
    run.refuse([2.1, 2.3, 2.7, 3.5])
    run.call(5.1, run.connect(5.1), "SET a 1")
    assert run.verdicts(6)["time-to-recover"].why == (
        "callers recovered, and waited 1.1 s after the database was back; they saw refused "
        "connections from 2.1 s"
    )


def test_idle_time_is_not_an_outage(tmp_path):
    run = killed(tmp_path)
    run.refuse([2.1, 2.6])
    run.call(20, run.connect(20), "SET a 1")
    assert run.verdicts(21)["time-to-recover"].evidence["longest_s"] == pytest.approx(0.5)


def test_reads_and_other_shards_do_not_end_an_outage_of_writes(tmp_path):
    run = killed(tmp_path)
    connection = run.connect(4)
    run.calls(every(0.1, 4, 9), connection, "SET a 1", READONLY)
    run.calls(every(0.1, 4.05, 9), connection, "GET a", NULL)
    run.calls(every(0.1, 4.05, 9), run.connect(4, "n4"), "SET b 1")
    (outage,) = run.activity().outages
    assert (outage.since, outage.until, outage.recovered) == (ns(4), ns(8.901), None)
    assert "callers had not recovered, and waited 4.9 s" in run.verdicts(9)["time-to-recover"].why


def test_a_late_reply_is_an_outage_unless_the_command_blocks(tmp_path):
    run = Scenario(tmp_path)
    connection = run.connect(0)
    run.call(1, connection, "BLPOP q 3", NULL, takes=3)
    run.call(5, connection, "WAIT 1 2000", b":0\r\n", takes=2)
    run.call(8, connection, "SET a 1", takes=2)
    run.refuse(every(0.1, 11, 15), "n2")
    run.refuse(every(0.1, 11, 15), "sentinel1")
    assert [(each.since, each.until) for each in run.activity().outages] == [(ns(8), ns(10))]


def test_a_command_that_hangs_while_others_succeed_is_one_outage(tmp_path):
    run = killed(tmp_path)
    hung = run.connect(4)
    run.call(4.1, hung, "SET a 1", None)
    run.calls(every(0.3, 5, 11), run.connect(5), "SET a 1")
    run.close(11, hung)
    assert [(each.since, each.until) for each in run.activity().outages] == [(ns(4.1), ns(5.001))]
