"""A target whose import records the state of the run's process, and then spoils that state.

`marker_sequence.py` copies this module for its runs.
"""

import json
import os
import signal
import sys
import tempfile
import time
from pathlib import Path

from harness.inputs import known_secrets
from targets.replicated.redis_model.target import RedisModel

VERSION = "original"


class Probe(RedisModel):
    """The model of Redis."""


def record_and_spoil():
    secret = "Zq7-learned-by-an-earlier-run"
    os.umask(mask := os.umask(0))
    state = {
        "version": VERSION,
        "parent": os.getppid(),
        "folder": os.getcwd(),
        "temporary": tempfile.gettempdir(),
        "variables": {k: v for k, v in os.environ.items() if k.startswith("PROBE_")},
        "umask": mask,
        "spoiled": ["/spoiled" in sys.path, known_secrets.conceal(secret) != secret],
    }
    os.environ["PROBE_SPOILED"] = "1"
    sys.path.append("/spoiled")
    known_secrets.learn([secret])
    state["digest"] = known_secrets.conceal(secret)
    Path(os.environ["STATE_FILE"]).write_text(json.dumps(state))
    with Path("pids").open("a") as pids:
        print(os.getpid(), os.getppid(), file=pids)
    if action := os.environ.get("PROBE_SIGNAL"):
        name, receiver = action.split()
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        pid = {"run": os.getpid(), "parent": os.getppid()}.get(receiver) or int(receiver)
        os.kill(pid, signal.Signals[name])
        time.sleep(600)


record_and_spoil()
