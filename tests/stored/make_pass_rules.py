"""Write `pass-rules-RELEASE.tar.xz`: runs with the options that decide whether a run passes.

    python -m tests.stored.make_pass_rules eff13469 path/to/its/bin/harness

Each sample is a folder with a run, and with the run's exit code in the file `exit-code`.
"""

import json
import shlex
import sys
import tempfile
from pathlib import Path

from tests.stored.make_runs import ARCHIVED_FILES, execute, write_archive

INPUT_FILES = {
    "known.toml": '[[known]]\nclaim = "set"\n[[known]]\nclaim = "linearizable"\n',
    "partial.toml": '[[known]]\nclaim = "set"\n',
    "restart.json": '[{"at_s": 1, "fault": "kill", "arguments": {"victim": "n1"}, "until_s": 1.5}]',
    "drop.json": '[{"at_s": 1, "until_s": 2, "fault": "command", "arguments": '
    '{"action": "drop-reply", "command": "incr", "percent": 50, "delay_ms": 10}}]',
    "background.json": '[{"at_s": 0.5, "until_s": 3, "fault": "server-failover", "arguments": '
    '{"background": true}}, {"at_s": 0.501, "until_s": 1.5, "fault": "kill", "arguments": '
    '{"victim": "n3"}}]',
    "failovers.json": json.dumps(
        [
            {"at_s": at_s, "until_s": until_s, "fault": "server-failover", "arguments": {"to": to}}
            for at_s, until_s, to in ((0.2, 0.7, "n2"), (0.8, 1.3, "n1"), (1.4, 1.9, "n2"))
        ]
    ),
    "after-snapshot.json": '[{"at_s": 2, "fault": "kill", "arguments": {"victim": "n1"}, '
    '"until_s": 2.5}]',
    "compose.yml": "services:\n  redis:\n    image: redis:7\n"
    "    command: redis-server --save 1 1\n",
    "redis.conf": "appendonly yes\nappendfsync always\n",
    "lossy.conf": "appendonly no\nport 7000\n",
    "retry.sh": "for i in $(seq 30); do\n"
    'until redis-cli -u "$REDIS_URL" INCR n; do :; done; sleep 0.1; done\n',
    "app.sh": 'for i in $(seq 30); do redis-cli -u "$REDIS_URL" SET k:$i $i; sleep 0.1; done\n'
    'exit "$1"\n',
}
SIMULATED = "--env simulated --target redis-model --rate 40 --concurrency 4"
FAILOVER = f"{SIMULATED} --time-limit 4 --nemesis partition,failover"
LOSS = f"{FAILOVER} --workload set"
APPLICATION = "--target redis --nodes 1 --application 'sh app.sh 0'"
FAILING_APPLICATION = "--target redis --nodes 1 --application 'sh app.sh 1'"
RESTART = f"{APPLICATION} --plan restart.json"
RETRIES = "--target redis --nodes 1 --application 'sh retry.sh' --plan drop.json"
SAMPLES = {
    "wait-one": f"{LOSS} --write-concern wait=1",
    "wait-all": f"{LOSS} --write-concern wait=2",
    "wait-all-register": f"{FAILOVER} --write-concern wait=2",
    "max-loss-met": f"{LOSS} --max-loss 10s",
    "max-loss-exceeded": f"{LOSS} --max-loss 1ms",
    "serializable": f"{FAILOVER} --workload list-append --consistency serializable",
    "read-committed": f"{FAILOVER} --workload rw-register --consistency read-committed",
    "baseline": f"{LOSS} --baseline known.toml",
    "partial-baseline": f"{LOSS} --baseline partial.toml",
    "expect-invalid": f"{LOSS} --expect invalid",
    "max-p99": f"{SIMULATED} --time-limit 2 --max-p99 0.001ms",
    "require-ok": f"{SIMULATED} --time-limit 2 --require-ok 10000",
    "application-fails": FAILING_APPLICATION,
    "application-must-pass": f"{FAILING_APPLICATION} --application-must-pass",
    "may-lose": f"{RESTART} --may-lose 'k:*'",
    "must-keep": f"{RESTART} --may-lose 'k:*' --must-keep k:1",
    "warning": f"{RETRIES} --application-must-pass",
    "fail-on": f"{RETRIES} --fail-on sent-again",
}
SAMPLES_SINCE_0_6 = {
    "gate-passes": f"{LOSS} --gate crashes",
    "gate-fails": f"{FAILOVER} --write-concern wait=2 --gate linearizable --time-limit 15",
    "gate-unknown": f"{SIMULATED} --time-limit 2 --gate linearizable --require-ok 10000",
    "gate-baseline": f"{LOSS} --gate set --baseline partial.toml",
    "gate-application": f"{FAILING_APPLICATION} --gate application",
    "expect-invalid-unmet": f"{SIMULATED} --time-limit 4 --expect invalid",
    "allow-unknown": f"{SIMULATED} --time-limit 2 --require-ok 10000 --allow-unknown",
    "config": f"{RESTART} --config redis.conf --variant durable --application-must-pass",
}
SAMPLES_SINCE_0_7 = {
    "config-findings": f"{RESTART} --config lossy.conf",
    "secret": f"{APPLICATION} --application-variable API_TOKEN=sample-token",
}
SIMULATED_REDIS = "--env simulated --target redis --workload set --rate 40 --concurrency 4"
SIMULATED_RESTART = f"{SIMULATED_REDIS} --nodes 1 --time-limit 3 --plan restart.json"
SAMPLES_SINCE_0_8 = {
    "compose-snapshots": f"{APPLICATION} --plan after-snapshot.json --config compose.yml",
    "postponed-fault": f"{SIMULATED_REDIS} --time-limit 4 --plan background.json "
    "--env-option replication-delay=300ms",
    # With this seed, Redis 7.0 reuses the votes of an earlier failover. Only the gate fails.
    "gate-invariants": "--env simulated --target cluster --nodes 3 --workload set --rate 200 "
    "--option shards=1 --option cluster-node-timeout=1000 --env-option latency=2ms "
    "--time-limit 2.5 --plan failovers.json --gate global-invariants --seed 0",
    "max-loss-restart": f"{SIMULATED_RESTART} --max-loss 5s",
    "max-unavailable-met": f"{SIMULATED_RESTART} --option appendonly=yes --max-unavailable 10s",
}
SAMPLES_BY_RELEASE = {
    "eff13469": SAMPLES,
    "02fa604a": SAMPLES | SAMPLES_SINCE_0_6,
    "0c0fb45c": SAMPLES | SAMPLES_SINCE_0_6 | SAMPLES_SINCE_0_7,
    "9d3ae770": SAMPLES | SAMPLES_SINCE_0_6 | SAMPLES_SINCE_0_7 | SAMPLES_SINCE_0_8,
    "e2cb4307d": SAMPLES | SAMPLES_SINCE_0_6 | SAMPLES_SINCE_0_7 | SAMPLES_SINCE_0_8,
    "4810e0437": SAMPLES | SAMPLES_SINCE_0_6 | SAMPLES_SINCE_0_7 | SAMPLES_SINCE_0_8,
}


def make_samples(commit: str, harness: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        for name, text in INPUT_FILES.items():
            (root / name).write_text(text)
        for name, options in SAMPLES_BY_RELEASE[commit].items():
            arguments = ("run", "--seed", "1", "--results", name, *shlex.split(options))
            code = execute(root, harness, *arguments)
            (root / name / "exit-code").write_text(f"{code}\n")
        patterns = (*INPUT_FILES, "*/exit-code", *(f"*/*/*Z/{name}" for name in ARCHIVED_FILES))
        files = [file for pattern in patterns for file in root.glob(pattern)]
        for file in files:  # a run stores the absolute path of its plan
            file.write_text(file.read_text().replace(f"{root}/", ""))
        write_archive(Path(__file__).with_name(f"pass-rules-{commit}.tar.xz"), root, files)


if __name__ == "__main__":
    make_samples(sys.argv[1], str(Path(sys.argv[2]).absolute()))
