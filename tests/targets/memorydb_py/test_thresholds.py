"""Lowered thresholds are validated, reach every process, and leave the reference correct."""

import asyncio
import errno
import random
from pathlib import Path

import pytest

from harness.campaigns.outcome import run_one
from harness.environments.protocol import ProcessSpec
from harness.spec import Spec
from targets.memorydb_py.arguments import parse_arguments
from targets.memorydb_py.configuration import OPTION_DESCRIPTIONS
from targets.memorydb_py.log.store import Store
from targets.memorydb_py.node.settings import Settings
from targets.memorydb_py.target import MemoryDB
from targets.memorydb_py.thresholds import DEFAULTS, DEFINITIONS, SMALL_VALUES, Thresholds
from tests.support.exploration import random_for, seeds
from tests.support.memorydb.log_operations import become_log_writer
from tests.targets.memorydb_py.logs import Logs, entries
from tests.targets.memorydb_py.shards import SHORT, Shards

LEASES = ({"lease-ms": "200", "backoff-ms": "350"}, {"lease-ms": "500", "backoff-ms": "800"})
SMALLEST = {name: values[0] for name, values in SMALL_VALUES.items()}
# (workload, faults, shards)
SCENARIOS = (
    ("register", "partition-log", 1),
    ("list-append", "move-slots", 2),
    ("ttl", "restart", 1),
    ("set", "power-all", 1),
    ("counter", "wipe", 1),
    ("queue", "failover", 1),
)


def random_options(rng: random.Random) -> dict[str, str]:
    share = rng.choice((0.3, 0.7, 1))
    small = {n: rng.choice(values) for n, values in SMALL_VALUES.items() if rng.random() < share}
    return small | rng.choice(LEASES)


def short_run(seed: int, options: dict[str, str], workload: str, nemesis: str) -> Spec:
    return Spec(
        target="memorydb",
        environment="simulated",
        seed=seed,
        workload=workload,
        nemesis=nemesis,
        options={"snapshots": "40"} | options,
        nodes=4,
        rate=150,
        time_limit_s=4,
        overtime_s=10,
        interval_s=1.5,
        rest_s=0.5,
    )


@pytest.mark.system
@pytest.mark.parametrize("seed", seeds(1, nightly=20))
def test_the_reference_is_valid_with_any_small_values(seed: int, tmp_path: Path) -> None:
    workload, nemesis, shards = SCENARIOS[seed % len(SCENARIOS)]
    options = random_options(random.Random(seed)) | {"shards": str(shards)}
    outcome = run_one(short_run(seed, options, workload, nemesis), tmp_path / "run")
    assert outcome.verdict is True, f"{outcome.reason}\n{outcome.spec.command()}"


@pytest.mark.system
def test_a_short_run_crosses_small_thresholds_and_fails_over(tmp_path: Path) -> None:
    spec = short_run(0, SMALLEST | LEASES[0], "register", "partition-log")
    outcome = run_one(spec, tmp_path / "run")
    assert outcome.verdict is True, outcome.reason
    assert set(outcome.reached) >= {
        "a script paused",
        "long work waited for a longer lease",
        "entries were too big for one batch",
        "a command waited until the log had taken more",
        "a record went to one other AZ alone at first",
        "a replica took over from an earlier primary",
    }


@pytest.mark.real
def test_real_processes_receive_the_thresholds(tmp_path: Path) -> None:
    options = {"segment-bytes": "300", "append-bytes": "1", "restore-step-keys": "1"}
    spec = Spec(
        target=f"{__name__}:RecordsThresholds",
        options=options,
        rate=100,
        time_limit_s=1,
        overtime_s=60,
    )
    outcome = run_one(spec, tmp_path / "run")
    assert outcome.verdict is True, outcome.reason
    received = RecordsThresholds.received
    assert received["az1"] == Settings.parse(options).thresholds
    assert received["n1"].restore_step_keys == received["snapshotter"].restore_step_keys == 1


class RecordsThresholds(MemoryDB):
    """Records the thresholds on each process's command line."""

    received: dict[str, Thresholds] = {}

    def spec(self, process: str) -> ProcessSpec:
        spec = super().spec(process)
        role_index = spec.argv.index("--name") - 1
        self.received[process] = parse_arguments(spec.argv[role_index:]).settings.thresholds
        return spec


def test_any_small_values_are_accepted_and_keep_failovers_short() -> None:
    rng = random_for("thresholds")
    for _ in range(200):
        settings = Settings.parse(random_options(rng))
        assert settings.backoff_ms <= settings.takeover_ms < 1.6 * settings.backoff_ms


def test_values_outside_the_limits_are_refused() -> None:
    for name, each in DEFINITIONS.items():
        assert Settings.parse({name: str(each.default)}) == Settings()
        for text in (str(each.minimum - 1), str(each.default + 1), "many", ""):
            with pytest.raises(ValueError, match=f"{name}={text}: expected a whole number"):
                Settings.parse({name: text})
    with pytest.raises(ValueError, match="must not exceed long-work-max-ms=100"):
        Settings.parse({"long-work-max-ms": "100"})


def test_a_derived_time_yields_to_an_option_and_never_exceeds_its_default() -> None:
    lowered = {"long-work-elements": "1"}
    explicit = Settings.parse(lowered | {"long-lease-margin-ms": "1000"}).thresholds
    assert (explicit.long_work_min_ms, explicit.long_lease_margin_ms) == (540, 1000)
    long = Settings.parse(lowered | {"lease-ms": "60000", "backoff-ms": "100000"}).thresholds
    assert long.longest_lease_ms == DEFAULTS.longest_lease_ms


def test_thresholds_are_suggested_but_not_listed() -> None:
    assert OPTION_DESCRIPTIONS.keys() & DEFINITIONS.keys() == {"append-bytes"}
    with pytest.raises(ValueError, match="did you mean segment-bytes"):
        Settings.parse({"segment-byte": "1"})
    with pytest.raises(ValueError, match=r"choose from: (?!.*segment-bytes)"):
        Settings.parse({"xyz": "1"})


@pytest.mark.system
def test_config_set_retains_the_thresholds() -> None:
    async def scenario(shards: Shards) -> None:
        primary = await shards.primary()
        client = await shards.connect(primary)
        assert await client.ask("CONFIG SET timeout 100") == b"OK"
        assert await client.ask("CONFIG GET thresholds") == []
        assert shards.nodes[primary].settings.thresholds.batch_bytes == 1

    Shards(0, options=SHORT | {"batch-bytes": "1"}).run(scenario)


@pytest.mark.system
def test_a_backlog_is_not_resent_in_a_loop_to_a_full_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression test: each reply prompted another message, although nothing had been stored."""

    async def scenario(logs: Logs) -> None:
        last = await become_log_writer(logs.clients["u1"])
        full = next(az for az in logs.azs if az != logs.leader())
        refusals: list[Store] = []
        append = Store.append

        def append_unless_full(store: Store, records: list) -> None:
            if records and store._host.name == full:
                refusals.append(store)
                raise OSError(errno.ENOSPC, "No space left on device")
            append(store, records)

        with monkeypatch.context() as patch:
            patch.setattr(Store, "append", append_unless_full)
            for _ in range(5):
                batch = entries(last, 1)
                await logs.clients["u1"].append(last, batch)
                last = batch.id
            await asyncio.sleep(0.5)
        assert 0 < len(refusals) < 50  # about one per entry, commit and heartbeat
        await asyncio.sleep(0.2)
        assert refusals[0].index.last_id == last

    Logs(0, thresholds=Thresholds(append_bytes=1)).run(scenario)
