"""Tests that SIGKILL loses no data while log replicas (AZs) open the first release's data.

A client writes throughout. Both the original keys and the acknowledged writes must survive. Each
round has five such kills. `test_reference.py` has the simulated counterparts.
"""

import json
import os
import random
import sys
import threading
import time
from pathlib import Path

import pytest
import redis.exceptions as rx

from tests.stored.reference_data import AZS, Cluster, unpack_release_data
from tests.support.exploration import seeds

pytestmark = pytest.mark.real

ROUNDS = seeds(1)


class Writer(threading.Thread):
    """A thread that appends consecutive numbers to a Redis list until it is stopped."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.acknowledged: list[int] = []
        self.stopped = False
        self._cluster = cluster

    def run(self) -> None:
        number = 0
        while not self.stopped:
            with self._cluster.client(timeout_s=1.0) as client:
                try:
                    while not self.stopped:
                        number += 1
                        client.execute_command("RPUSH", "written", number)
                        self.acknowledged.append(number)
                        time.sleep(0.01)  # leaves the CPUs to the AZs that are starting
                except rx.RedisError:
                    time.sleep(0.02)


def file_names(folder: Path) -> list[str]:
    return sorted(os.listdir(folder))


def kill_az_during_startup(cluster: Cluster, az: str, rng: random.Random) -> str:
    """Start a log replica (AZ), and kill it once its file names change or it logs a line.

    Return the format of the file names that the AZ leaves behind: `old`, `new` or `both`.
    """
    folder, log = cluster.folder / az, cluster.folder / f"{az}.log"
    before, size = file_names(folder), log.stat().st_size if log.exists() else 0
    cluster.start(az)
    while file_names(folder) == before and (not log.exists() or log.stat().st_size == size):
        time.sleep(0.0001)
    time.sleep(rng.choice([0, 0, 0.0003, 0.001, 0.003, 0.01]))
    cluster.kill(az)
    # In the new format, each file name begins with the name of its log.
    kinds = {name.startswith("s1-") for name in file_names(folder)}
    return "both" if len(kinds) == 2 else "new" if True in kinds else "old"


@pytest.mark.timeout(210 + 90 * len(ROUNDS))
def test_killing_azs_while_they_open_old_data_loses_nothing(tmp_path: Path) -> None:
    kills_by_format = {"old": 0, "new": 0, "both": 0}
    acknowledged = 0
    for round in ROUNDS:
        rng = random.Random(round)
        state = ["trimmed", "whole"][round % 2]
        folder = unpack_release_data("d120ed1", tmp_path / str(round)) / state
        cluster = Cluster(folder, sys.executable)
        writer = Writer(cluster)
        try:
            cluster.start("n1", "snapshotter")
            writer.start()
            for az in AZS:
                kills_by_format[kill_az_during_startup(cluster, az, rng)] += 1
            cluster.start(*AZS)
            cluster.wait()
            for az in rng.sample(AZS, 2):  # one at a time, so that the other two AZs keep running
                time.sleep(rng.random())
                cluster.kill(az)
                kills_by_format[kill_az_during_startup(cluster, az, rng)] += 1
                cluster.start(az)
            wanted, deadline = len(writer.acknowledged) + 20, time.monotonic() + 60
            while len(writer.acknowledged) < wanted:
                assert time.monotonic() < deadline, "no writes are acknowledged after the kills"
                time.sleep(0.02)
            writer.stopped = True
            writer.join()
            cluster.kill()
            cluster.start()
            cluster.wait()
            with cluster.client() as client:
                written = list(map(int, client.execute_command("LRANGE", "written", 0, -1)))
            found = cluster.digests()
        finally:
            writer.stopped = True
            cluster.close()
        expected = json.loads((folder / "digests.json").read_text())
        assert {key: found.get(key) for key in expected} == expected
        assert writer.acknowledged
        assert not set(writer.acknowledged) - set(written)
        assert len(set(written)) == len(written)
        acknowledged += len(writer.acknowledged)
    print(
        f"{sum(kills_by_format.values())} kills left files {kills_by_format}; "
        f"{acknowledged} writes acknowledged"
    )
