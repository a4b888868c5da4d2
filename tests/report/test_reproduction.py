"""The page of a minimized run lets a reader reproduce the failure with plain servers."""

import re
import shutil
import subprocess
from collections import defaultdict
from pathlib import Path

import pytest
from msgspec.structs import replace

from harness import pipeline
from harness.history.fault_timeline import FaultSpan
from harness.judging.failures import failures
from harness.nemesis.disk import FullDisk
from harness.nemesis.partition import Partition
from harness.nemesis.process import Restart
from harness.redis.bindings.literal_commands import literal_commands
from harness.report.reproduction import reproduction_page
from targets.replicated.config.syntax import Directive, split_arguments
from targets.replicated.plain_servers import _FUNCTIONS
from tests.support.conditions import closed_port, wait_until
from tests.support.exploration import soak
from tests.support.scripted_runs import fault, operation, partition, simulate

ADD = operation(0.4, 0, "add", [0, 7])
# An isolated primary acknowledges a write, and is then replaced. Key 0 is in the slots of n3.
LOSSES = {
    "redis": [partition("one", 0.2, 1.0, "n1", ["n2", "n3"]), fault("failover", 0.7, 0.9, to="n3")],
    "sentinel": [fault("partition-primary", 0.2, 5.0)],
    "cluster": [partition("one", 0.2, 5.0, "n3", ["n1", "n2", "n4", "n5", "n6"])],
}


def page_of(folder: Path, *faults, **options) -> str:
    """Return the page of a scripted run, which is as small as a minimized one."""
    options = {"operations": [ADD], "workload": "set", "seed": 1, **options}
    run = simulate(folder, *faults, time_limit_s=faults[0].until_s + 0.5, **options).run
    run.write_record(replace(run.read_record(), minimized=True))
    checked = pipeline.judge(run)
    return reproduction_page(checked, failures(checked.results, checked.recorded)[0])


def save_blocks(page: str, folder: Path) -> list[str]:
    blocks = dict(re.findall(r"(?m)^`(\S+)`:\n\n((?:    .*\n|\n)+)", page))
    for name, block in blocks.items():
        (folder / name).write_text(re.sub(r"(?m)^    ", "", block))
    return list(blocks)


def assert_starts(file: Path, *mode: str) -> None:
    """Start a server that listens only on a Unix socket."""
    log, own = file.with_suffix(".log"), ["--port", "0", "--unixsocket", "socket"]
    with log.open("w") as output:
        command = ["redis-server", str(file), *mode, *own]
        server = subprocess.Popen(command, cwd=file.parent, stdout=output, stderr=output)
    try:
        ready = re.compile(r"(?i)ready to accept|\+monitor")
        wait_until(lambda: server.poll() is not None or ready.search(log.read_text()))
        assert server.poll() is None, log.read_text()
    finally:
        server.kill()
        server.wait()


def run_script(folder: Path) -> str:
    probe = "unshare --map-root-user --net --pid --fork iptables -S"
    if subprocess.run(probe, shell=True, capture_output=True, check=False).returncode:
        pytest.skip("needs iptables in a private network namespace")
    command = ["bash", "reproduce.sh"]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout


@pytest.mark.real
@pytest.mark.simulated_servers
@pytest.mark.parametrize("follows_script", [False, soak(True)])
@pytest.mark.parametrize("target", LOSSES)
def test_plain_servers_accept_the_page(target, follows_script, tmp_path):
    page = page_of(tmp_path / "results", *LOSSES[target], target=target)
    files = save_blocks(page, tmp_path)
    assert files == ["redis.conf", *["sentinel.conf"] * (target == "sentinel"), "reproduce.sh"]
    assert "MISSING" not in page
    assert 1 <= len(re.findall(r" s  \w+  \d+:[MSX] ", page)) <= 6, "only the events' log lines"
    if follows_script:
        output = run_script(tmp_path)
        assert re.search(r"(?s)SADD \S+ 7_? → \(integer\) 1.*→ \(empty array\)", output)
        return
    subprocess.run(["bash", "-n", tmp_path / "reproduce.sh"], check=True)
    assert_starts(tmp_path / "redis.conf")
    if target == "sentinel":
        file = tmp_path / "sentinel.conf"
        with closed_port() as port:  # the Sentinel must not contact a server of this machine
            file.write_text(file.read_text().replace(" 127.0.0.11 6379 ", f" 127.0.0.1 {port} "))
            assert_starts(file, "--sentinel")


@pytest.mark.simulated_servers
@pytest.mark.parametrize(
    ("workload", "written", "nemesis", "lines"),
    [
        ("set", ADD, "cut-and-kill", ["stop KILL n1", "iptables -D", "start n1"]),
        ("set", ADD, "pause-and-kill", ["signal STOP n2", "stop KILL n1", "signal CONT n2"]),
        ("queue", operation(0.4, 0, "push", [0, 7]), "restart", ["'RPUSH k0 -1'", "'LRANGE k0"]),
        ("lock", operation(0.4, 0, "acquire", [0, [7, None]]), "restart", ["2 k0 k0:token 7"]),
    ],
)
def test_a_script_has_every_step(workload, written, nemesis, lines, tmp_path):
    waits = {"behind_ms": 50, "silent_ms": 100} if nemesis == "pause-and-kill" else {}
    kill = fault(nemesis, 0.5, 1.0, victim="primary", **waits)
    page = page_of(tmp_path, kill, target="redis", workload=workload, operations=[written])
    assert "incomplete" not in page
    assert re.search(".*".join(["(?s)# The steps", *map(re.escape, lines)]), page)


@pytest.mark.skipif(not shutil.which("setsid"), reason="needs setsid")
def test_a_scripted_kill_leaves_no_child(tmp_path):
    """An orphaned child of BGSAVE could replace the restarted server's snapshot."""
    functions = _FUNCTIONS.format_map(defaultdict(str))
    # The child holds the pipe of the standard output, so it would print before `run` returns.
    daemon = "setsid sh -c '(sleep 5; echo orphan) & echo $$ >n1/pid; wait' &"
    steps = f"mkdir n1; {daemon} until [ -s n1/pid ]; do sleep 0.01; done; stop KILL n1"
    command = ["bash", "-c", f"{functions}\n{steps}"]
    assert subprocess.run(command, cwd=tmp_path, capture_output=True, check=True).stdout == b""


@pytest.mark.simulated_servers
def test_a_users_text_stays_in_a_block(tmp_path):
    options = {"syslog-ident": "'`<b>$(x) y'"}
    page = page_of(tmp_path, *LOSSES["redis"], target="redis", options=options)
    assert [line for line in page.splitlines() if "<b>" in line] == [
        '    syslog-ident "`<b>$(x) y"'
    ]


@pytest.mark.parametrize(
    ("definition", "details", "inject"),
    [
        (Partition, {"grudge": {"n2": ["n1"]}}, ["iptables -A INPUT -s $n1 -d $n2 -j DROP"]),
        (
            Partition,
            {"grudge": {"n2/bus": ["n1/bus"], "n3/bus": ["n1/bus"]}},
            ["iptables -A INPUT -s $n1 -d $n2,$n3 -p tcp -m multiport --ports $bus_port -j DROP"],
        ),
        (
            Restart,
            {"nodes": ["n1", "n2"]},
            ["stop KILL n1", "stop KILL n2", "start n1", "start n2"],
        ),
    ],
)
def test_a_fault_has_its_commands(definition, details, inject):
    span = FaultSpan(fault=definition.name, began=0, injected=0, details=details)
    assert definition.commands_by_hand(span).inject == inject


@pytest.mark.parametrize(
    ("call", "hint"), [("write", "fill it"), ("fork", "=clone"), ("pipe", "=pipe")]
)
def test_only_a_lack_of_space_is_scripted(call, hint):
    span = FaultSpan(fault="full-disk", began=0, injected=0, details={"node": "n1", "fails": call})
    assert hint in FullDisk.hint_by_hand(span)
    assert ("strace" in FullDisk.hint_by_hand(span)) is (call != "write")
    assert (FullDisk.commands_by_hand(span) is None) is (call != "write")


@pytest.mark.simulated_servers
@pytest.mark.parametrize("size", [0, 300])
def test_the_page_has_the_padding_of_values(size, tmp_path):
    page = page_of(tmp_path, *LOSSES["redis"], target="redis", value_size=size)
    assert ("padded each value to 300 bytes" in page) is bool(size)
    assert ("'SADD k0 7'$(printf %299s " in page) is bool(size)


@pytest.mark.parametrize(
    ("labels", "commands"),
    [
        (["SET k 1 in MULTI", "WAIT 1 500"], ["MULTI", "SET k 1", "EXEC", "WAIT 1 500"]),
        (["WATCH k, GET k", "UNWATCH"], ["WATCH k", "GET k", "UNWATCH"]),
        (["MULTI … EXEC", "RPUSH k/1 2"], ["MULTI", "RPUSH k/1 2", "EXEC"]),
        (["EVAL cas k 1 2"], None),
        (['EVAL "for a, b in c" 0'], ['EVAL "for a, b in c" 0']),
        (["SET k 1", "WAIT"], None),
        (["GET each account of k"], None),
        ([], None),
    ],
)
def test_only_complete_labels_become_commands(labels, commands):
    assert literal_commands(labels, None) == commands


@pytest.mark.parametrize("text", ["~app:*", "", "a b", "it's", '"\\', "#", "é\n\udcff"])
def test_a_readable_directive_keeps_its_arguments(text):
    line = Directive("", "user", ("+@all", text)).readable
    assert line.startswith("user +@all ")
    assert split_arguments(line.encode()) == ["user", "+@all", text]
