"""Write `pass-rules-RELEASE.tar.xz`: runs with the options that decide whether a run passes.

    python -m tests.stored.make_pass_rules eff13469 path/to/its/bin/harness

Each sample is a folder with a run, and with the run's exit code in the file `exit-code`.
"""

from __future__ import annotations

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
SAMPLES_BY_RELEASE = {
    "eff13469": SAMPLES,
    "02fa604a": SAMPLES | SAMPLES_SINCE_0_6,
    "0c0fb45c": SAMPLES | SAMPLES_SINCE_0_6 | SAMPLES_SINCE_0_7,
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
