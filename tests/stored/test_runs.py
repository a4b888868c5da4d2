"""Tests that run folders of released versions still open and keep their verdicts.

The samples are in `runs.tar.xz`, which `make_runs.py` creates. Larger samples may be in the folder
that HARNESS_STORED_SAMPLES names.
"""

import json
import random
import re
import shutil
from collections.abc import Mapping
from pathlib import Path

import msgspec
import pytest

from harness import pipeline
from harness.checkers.verdict import worst
from harness.cli import run_command
from harness.history.events import FaultBegan
from harness.history.files import encode, read_history
from harness.history.record import Plan
from harness.history.recorded import Recorded
from harness.history.results import Results
from harness.report.advice import next_step
from harness.report.scope import lines
from harness.results import Run
from harness.results.listing import entries
from harness.running.building.assembly import assemble
from harness.running.building.plan import read_whole_plan
from harness.running.execution.runner import Runner
from harness.spec import Spec
from harness.verdicts import UNKNOWN
from tests.stored import LARGE_SAMPLES, NO_LARGE_SAMPLES
from tests.stored.make_runs import ARCHIVE, FIRST_OF_A_FORMAT, WORKLOADS
from tests.support.exploration import SEED, amount, soak
from tests.support.headlines import headline_problems
from tests.support.runs.archives import SAMPLES, archived_run_names, unpack_archive
from tests.support.surface import json_key_paths

LARGE_ARCHIVE = LARGE_SAMPLES / "runs-d120ed1.tar.xz"


# Verdicts that changed since the release. Maps a test name to the current verdict and the bug in
# the old checker that explains the change.
CORRECTED_VERDICTS = {
    "d120ed1/redis-model-ttl-partition,failover": {
        "ttl": (False, "it noticed keys that came back, but not those that a failover lost"),
    },
}


@pytest.fixture(scope="module")
def samples(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return unpack_archive(ARCHIVE, tmp_path_factory.mktemp("samples"))


def find_sample(samples: Path, prefix: str) -> Path:
    """Return the path of the first stored sample run whose name starts with `prefix`."""
    return samples / next(name for name in SAMPLES if name.startswith(prefix))


def copy_sample(samples: Path, prefix: str, into: Path) -> Run:
    """Return a sample run as its release stored it, even if another test has checked it."""
    run = Run(shutil.copytree(find_sample(samples, prefix), into / "run"))
    if run.original_results.exists():
        run.original_results.replace(run.results)
    return run


def property_verdicts(results: Results) -> dict[str, object]:
    """Return the verdict of each checked property, keyed by its current name."""
    current_names = {"absent-for-ever": "ttl"}
    return {
        current_names.get(name, name): c.valid for name, c in results.claims.items() if c.judged
    }


def recheck_and_compare_verdicts(
    run: Run, corrections: Mapping[str, tuple[bool, str]] | None = None
) -> Results:
    """Recheck and report a run. Assert that only the verdicts in `corrections` change."""
    before, changed = run.read_results(), {name: v for name, (v, _) in (corrections or {}).items()}
    stored = json.loads(run.results.read_text())
    fields = set(json_key_paths("", stored["claims"]))
    rechecked = pipeline.recheck_run(run)
    tested = msgspec.to_builtins(rechecked.results.tested)
    assert tested.keys() >= (stored.get("tested") or {}).keys(), "released fields of `tested`"
    claims = json.loads(msgspec.json.encode(rechecked.results.claims))
    # Earlier releases reported a deliberate wait, or the wait for a dropped request, as an outage.
    # If a run had no other outage, these lists are empty, and their items' fields are absent.
    for name in ("windows", "write_outages"):
        if claims.get("availability", {}).get("evidence", {}).get(name) == []:
            fields = {each for each in fields if f"availability.evidence.{name}." not in each}
    # `strict` is null if naming the check changes no more than its need for an occasion.
    if claims.get("fails-over", {}).get("strict") is None:
        fields = {each for each in fields if not each.startswith(".fails-over.strict.")}
    # This undocumented field held a second definition of the outage.
    fields -= {".availability.evidence.longest_outage"}
    # If no plain read of these runs met a write in flight, their releases measured a variant.
    if run.path.parent.name == "memorydb-register-all":
        fields = {each for each in fields if ".write_in_flight" not in each}
    # Runs of d120ed1 have no format number, and some of their fields no longer exist.
    if json.loads(run.test.read_text()).get("format"):
        assert fields - set(json_key_paths("", claims)) == set(), "released fields of the evidence"
    assert json.loads(run.original_results.read_text()) == stored
    verdicts = {name: claim.valid for name, claim in rechecked.results.claims.items()}
    assert verdicts.items() >= (property_verdicts(before) | changed).items()
    assert rechecked.results.valid == worst([before.valid, *changed.values()]), (
        rechecked.results.why
    )
    pipeline.report(rechecked)
    assert (
        f"{rechecked.record.spec.target} {rechecked.record.spec.workload}" in run.report.read_text()
    )
    return rechecked.results


def is_nightly_only_sample(name: str) -> bool:
    """Return whether another stored run has the same workload and the same kinds of events."""
    release, test, _ = name.split("/")
    if release == "0c0fb45c":  # 0.8 has each of these runs, except that of `differential`
        return "differential" not in test
    if release == "9d3ae770":  # 0.9 has each of these runs, but no failover in the background
        return "sentinel" not in test
    if release == "e2cb4307d":  # 0.10 has each of these runs, except those with old names
        return not re.search("transactions|[kK]ill$", test) or test.startswith(("etcd", "memorydb"))
    if release == "4810e0437":  # these workloads record the same events as in 0.6
        return test.startswith("redis-model") and not re.search("model-(register|set)-", test)
    fault_free = test.endswith("-none") and not re.search("commands|set", test)
    return release in FIRST_OF_A_FORMAT and fault_free


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", [soak(name) if is_nightly_only_sample(name) else name for name in SAMPLES]
)
def test_stored_run_keeps_its_verdict(name: str, samples: Path) -> None:
    results = recheck_and_compare_verdicts(
        Run(samples / name), CORRECTED_VERDICTS.get(name.rpartition("/")[0])
    )
    if results.valid is False:  # the samples include invalid runs of almost every workload
        assert headline_problems(results.headline or "") == [], results.headline


@pytest.mark.slow
@pytest.mark.soak
@pytest.mark.skipif(not LARGE_ARCHIVE.exists(), reason=NO_LARGE_SAMPLES)
def test_large_stored_runs_keep_their_verdicts(tmp_path: Path) -> None:
    unpack_archive(LARGE_ARCHIVE, tmp_path)
    for name in archived_run_names(LARGE_ARCHIVE):
        recheck_and_compare_verdicts(Run(tmp_path / name))


@pytest.mark.slow
def test_run_killed_at_any_moment_can_be_checked(samples: Path, tmp_path: Path) -> None:
    """A truncated run is never valid, and shows only violations that the full run has."""
    rng = random.Random(SEED or 1)
    for name in rng.sample(SAMPLES, amount(6, len(SAMPLES))):
        run = Run(shutil.copytree(samples / name, tmp_path / name))
        whole = pipeline.recheck_run(run).results
        written = run.history.read_bytes()
        # Also truncate shortly before the end event, where the final records are incomplete.
        end_event_offset = written.index(b'"f":"end"')
        for end in (
            rng.randrange(len(written)),
            rng.randrange(end_event_offset * 9 // 10, end_event_offset),
        ):
            run.history.write_bytes(written[:end])
            valid = pipeline.recheck_run(run).results.valid
            assert valid == UNKNOWN or (valid is whole.valid is False), (name, end)


@pytest.mark.slow
def test_a_leaderless_run_lists_failovers_only_in_json(samples: Path) -> None:
    checked = pipeline.recheck_run(Run(next(samples.glob("eff13469/*[pP]axos*/*Z"))))
    results = checked.results
    assert msgspec.to_builtins(results)["tested"]["failovers"] == []
    shown = [results.headline, *lines(results.tested, results), next_step(checked.record, results)]
    assert "failover" not in str(shown).lower()


@pytest.mark.parametrize("command", ["check", "report"])
def test_checking_again_keeps_the_stored_results(
    command: str, samples: Path, tmp_path: Path
) -> None:
    run = copy_sample(samples, "d120ed1/memorydb-set", tmp_path)
    stored = run.results.read_bytes()
    for _ in range(2):
        assert run_command([command, str(run.path)]) == 0
        assert run.results.read_bytes() != stored == run.original_results.read_bytes()


def test_results_are_not_replaced_unless_they_were_copied(samples: Path, tmp_path: Path) -> None:
    """The copy fails as in a read-only folder, which would not stop root."""
    run = copy_sample(samples, "d120ed1/memorydb-set", tmp_path)
    stored = run.results.read_bytes()
    (run.path / "results.original.json.partial").mkdir()
    results = pipeline.recheck_run(run).results
    assert results.valid is True
    assert "the verdict could not be saved" in results.warnings[-1]
    assert run.results.read_bytes() == stored


def test_loading_an_old_run_checks_it_in_memory(samples: Path, tmp_path: Path) -> None:
    run = copy_sample(samples, "d120ed1/redis-model-ttl-partition", tmp_path)
    before = {file: file.read_bytes() for file in run.path.iterdir()}
    results = pipeline.load_checked_run(run).results
    assert results.valid is False
    assert "release 0.1.0 stored the verdict valid for this run" in results.warnings
    assert {file: file.read_bytes() for file in run.path.iterdir()} == before


def test_a_crash_is_derived_from_an_exit_without_a_time(tmp_path: Path) -> None:
    """Release 0.3 recorded the sample on Redis 7.0, while `kill -SEGV` crashed the replica n2."""
    unpack_archive(Path(__file__).with_name("crash-c9740fa9.tar.xz"), tmp_path)
    run = Run(next(tmp_path.glob("*/*Z")))
    assert b'"f":"crash"' not in run.history.read_bytes()
    (violation,) = pipeline.recheck_run(run).results.violations
    assert (violation.claim, violation.id, violation.nodes) == ("crashes", "fatal-signal", ["n2"])


def test_there_are_samples_of_each_release_with_each_verdict(samples: Path) -> None:
    for commit in WORKLOADS:
        found = [Run(samples / name).read_results() for name in SAMPLES if name.startswith(commit)]
        assert {results.valid for results in found} >= {True, False}


@pytest.mark.slow
def test_the_faults_of_a_stored_run_can_be_injected_again(
    samples: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The stored plan is accepted and contains every fault that the run injected."""
    monkeypatch.syspath_prepend(Path(__file__).parents[1] / "extensions")  # for paxos:Paxos
    for name in [each for each in SAMPLES if "redis-wait" not in each]:
        run = Run(samples / name)
        record = run.read_record()
        spec = record.spec
        if spec.target == "redis-model" and spec.workload in ("messages", "dialogues"):
            assert run.read_results().valid is not True, name  # which is why they are refused
            spec = spec.changed(workload="register")
        if spec.target in ("redis", "sentinel") and spec.environment == "simulated":
            # Unit tests find only a stub of the server, which cannot be simulated.
            spec = spec.changed(environment="local", env_options={})
        plan = assemble(spec, tmp_path, plan=Plan(faults=tuple(record.plan))).plan
        began = Recorded(read_history(run.history)[0]).events.of(FaultBegan)
        assert len(plan.faults) >= sum(event.happened for event in began), name
        assert list(read_whole_plan(run.test).faults) == record.plan, name


@pytest.mark.system
def test_replay_of_a_first_release_run_reports_the_differences(
    samples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run = find_sample(samples, "d120ed1/memorydb-register-none")
    assert run_command(["replay", str(run)]) == 1
    printed = capsys.readouterr().out
    assert "note: code was" in printed
    assert "a seed gives the same run only with the same software versions" in printed
    assert "first difference in the history, line 1" in printed


def test_histories_in_the_current_format_round_trip_unchanged(samples: Path) -> None:
    for name in SAMPLES:
        if not name.startswith("d120ed1"):
            history = samples / name / "history.jsonl"
            assert [
                encode(op) for op in read_history(history)[0]
            ] == history.read_bytes().splitlines()


def test_old_history_can_be_read_without_its_run_folder(samples: Path, tmp_path: Path) -> None:
    run = Run(find_sample(samples, "d120ed1/redis-model"))
    moved = tmp_path / "old.jsonl"
    shutil.copy(run.history, moved)
    assert read_history(moved) == read_history(run.history)
    began = pipeline.recheck_run(run).recorded.events.of(FaultBegan)
    assert began
    assert all(event.what.did for event in began if event.happened)


def test_runs_of_all_releases_are_listed_compared_and_exported(
    samples: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert {entry.path for entry in entries(samples)} == set(SAMPLES)
    old, *later = (find_sample(samples, f"{commit}/memorydb-set") for commit in WORKLOADS)
    for new in later:
        assert run_command(["compare", str(old), str(new)]) == 0
    assert run_command(["export", str(old)]) == 0
    assert ":f :add" in capsys.readouterr().out


@pytest.mark.parametrize("commit", WORKLOADS)
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_run_files_with_a_byte_order_mark_can_be_read(
    encoding: str, commit: str, samples: Path, tmp_path: Path
) -> None:
    """Editors put a byte-order mark before the text."""
    original = Run(find_sample(samples, f"{commit}/redis-model"))
    saved = Run(shutil.copytree(original.path, tmp_path / "run"))
    for path in (saved.test, saved.results, saved.hashes):
        path.write_bytes(path.read_text().encode(encoding))
    assert saved.read_record() == original.read_record()
    assert saved.read_results() == original.read_results()
    assert saved.read_hashes() == original.read_hashes()


def test_a_plan_without_its_history_is_refused(
    samples: Path, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """This old run's faults are stored only in its history, so test.json alone injects none."""
    shutil.copy(find_sample(samples, "d120ed1/redis-model") / "test.json", tmp_path)
    plan = str(tmp_path / "test.json")
    assert (
        run_command(["run", "--env", "simulated", "--target", "redis-model", "--plan", plan]) == 254
    )
    assert "the run's faults are in its history" in capsys.readouterr().err


def test_verdict_uses_recorded_settings_instead_of_current_classes(
    samples: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A run can be rechecked even if the class of its target cannot be imported."""
    run = Run(find_sample(samples, "8f14c01/memorydb-register"))
    before, record = run.read_results(), run.read_record()
    spec = msgspec.structs.replace(record.spec, target="no:Such")
    monkeypatch.setattr(Run, "read_record", lambda _: msgspec.structs.replace(record, spec=spec))
    verdicts = property_verdicts(pipeline.recheck_run(run).results)
    assert verdicts.items() >= property_verdicts(before).items()
    assert "log-audit" in verdicts


@pytest.mark.system
def test_a_run_records_what_its_verdict_depends_on(tmp_path: Path) -> None:
    spec = Spec(target="memorydb", environment="simulated", workload="set")
    parts = assemble(spec, tmp_path)
    record = Runner(parts, Run(tmp_path)).record()
    assert record.asked.promises == sorted(parts.target.promises) != []
    assert record.asked.minimum == parts.workload.minimum != {}
    assert record.asked.claims == list(parts.workload.claims()) != []
    assert record.asked.classes["target"] == "targets.memorydb_py.target:MemoryDB"
    assert record.found is None, "nothing has started yet"


@pytest.mark.system
def test_run_records_the_discovered_shards(tmp_path: Path) -> None:
    spec = Spec(
        target="memorydb",
        environment="simulated",
        options={"shards": "2"},
        nodes=4,
        time_limit_s=1.0,
        rate=20,
    )
    pipeline.execute(spec, Run(tmp_path / "run"))
    found = Run(tmp_path / "run").read_record().found
    assert [(shard.name, shard.nodes) for shard in found.shards] == [
        ("s1", ["n1", "n3"]),
        ("s2", ["n2", "n4"]),
    ]
    assert all(shard.primary in shard.nodes for shard in found.shards)
