"""Tests the comparison of AOF lengths across rewrites."""

import pytest

from harness.plugins.applications.recording.aof_lengths import AofLengths, NodeStart
from harness.plugins.applications.recording.positions import EpochLog
from harness.redis.info import parse_info_fields


def info(size, base, rewrites=0, in_progress=0):
    return (
        f"\naof_enabled:1\r\naof_current_size:{size}\r\naof_base_size:{base}\r\n"
        f"aof_buffer_length:0\r\naof_rewrites:{rewrites}\r\n"
        f"aof_rewrite_in_progress:{in_progress}\r\nexpired_keys:0\r\nevicted_keys:0\r\n"
    ).encode()


REWRITING = [info(900, 0), info(950, 0, 1, 1)]
REWRITTEN = [*REWRITING, info(300, 250, 1)]
CASES = {
    "original": ([info(900, 0)], [info(989, 89)], True),
    "original, truncated": ([info(900, 0)], [info(950, 89)], False),
    "rewritten": (REWRITTEN, [info(300, 200)], True),
    "rewritten, with an unanswered write": (REWRITTEN, [info(330, 200)], True),
    "rewritten, truncated": (REWRITTEN, [info(270, 200)], False),
    "killed in a rewrite": (REWRITING, [info(1039, 89)], True),
    "rewrite ended unobserved": (REWRITING, [info(2000, 200)], False),
    "successor rewrites later": (REWRITTEN, [info(300, 200), info(100, 100, 1)], True),
    "successor rewrote unobserved": (REWRITTEN, [info(400, 400, 1)], False),
    "statistics reset": ([*REWRITTEN, info(400, 250)], [info(300, 200)], False),
}


@pytest.mark.parametrize(("old", "new", "is_whole"), CASES.values(), ids=CASES)
def test_only_lengths_of_the_same_files_prove_a_complete_reload(old, new, is_whole):
    lengths = AofLengths()
    for run_id, replies in ("old", old), ("new", new):
        # The harness's samples and the application's probes are not processed in time order.
        for time, reply in reversed(list(enumerate(replies))):
            lengths.observe(run_id, parse_info_fields(reply), time)
    assert lengths.has_reloaded("old", "new") is is_whole


@pytest.mark.parametrize(
    ("loaded", "is_whole"),
    [
        ([], False),
        ([300], True),
        ([320], True),
        ([290], False),
        ([None], False),
        # A process that nobody observed has lengthened the file.
        ([290, 320], False),
        ([None, 320], False),
    ],
)
def test_the_files_show_what_a_process_loaded_before_it_deleted_expired_keys(loaded, is_whole):
    log = EpochLog({"n1": "s1"})
    log.aof.starts += [NodeStart("n2", 5, 0), NodeStart("n1", 15, 0)]
    log.aof.starts += [NodeStart("n1", 5, length) for length in loaded]
    after_expiry = info(340, 89).replace(b"expired_keys:0", b"expired_keys:1")
    for time, fields in (0, info(300, 89)), (10, after_expiry):
        head = f"\nrole:master\r\nrun_id:p{time}\r\nmaster_replid:h{time}\r"
        log.observe("n1", head.encode() + fields, time)
    assert log.in_history_time(int)[-1].has_whole_aof is is_whole


@pytest.mark.parametrize("event", [None, "write", "demotion"])
def test_a_stray_primary_matters_only_if_the_node_may_have_replicated_from_it(event):
    log = EpochLog({"n1": "s1", "n2": "s1"})

    def observe(node, time, role="master"):
        head = f"\nrole:{role}\r\nrun_id:p{time}\r\nmaster_replid:h{time}\r"
        return log.observe(node, head.encode() + info(300, 89), time)

    observe("n1", 0, "slave")
    log.note_write(observe("n1", 1), "n1")
    stray = observe("n2", 2)
    if event == "write":
        log.note_write(stray, "n2")
    elif event == "demotion":
        observe("n1", 3, "slave")
    observe("n1", 4)
    assert log.in_history_time(int)[-1].has_whole_aof is (event is None)
