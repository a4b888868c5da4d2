"""Every check that can fail a build fails on a broken system, and passes on its correct twin."""

from pathlib import Path
from types import ModuleType

import pytest

from harness.history.results import Results
from harness.history.schema.reasons import Reason
from harness.plugins.applications.workload import Application
from harness.verdicts import CODES, UNKNOWN
from harness.violations.checks import CHECKS
from harness.workloads.base import WorkloadOptions
from tests.calibration.pairs import real, simulated, simulated_servers
from tests.calibration.pairs.variant import Pair, Variant
from tests.calibration.sampled import BothWays
from tests.support.skip_summary import OVERLOADED

# These checks report a lack of evidence, so they fail a build by making it unknown.
NEVER_INVALID = {"coverage", "error-replies", "judged-keys", "promised", "unlike-the-model"}
ABSENT_UNLESS_FAILED = {"promised"}
# A command that may involve any key disables sampling: FLUSHDB, or a script during a kill.
MAY_DISABLE_SAMPLING = [real.application_erases_the_evidence, real.client_ignores_a_restart]
APPLICATION_CHECKS = set(Application(WorkloadOptions(nodes=("n1",), concurrency=1)).claims())


def pairs_in(module: ModuleType) -> dict[str, Pair]:
    return {name: each for name, each in vars(module).items() if isinstance(each, Pair)}


SIMULATED, SIMULATED_SERVERS, REAL = map(pairs_in, (simulated, simulated_servers, real))


def test_every_check_that_can_fail_has_a_pair() -> None:
    pairs = SIMULATED | SIMULATED_SERVERS | REAL
    paired = {check for pair in pairs.values() for check in pair.checks}
    can_fail = {name for name, check in CHECKS.items() if check.can_fail}
    assert paired == can_fail, "add a broken system and its twin to tests/calibration/pairs/"


def test_every_check_of_an_application_has_a_pair_that_is_also_sampled() -> None:
    paired = {check for pair in REAL.values() for check in pair.checks}
    unpaired = {name for name in APPLICATION_CHECKS - paired if CHECKS[name].can_fail}
    assert not unpaired, "add a pair that runs an application to tests/calibration/pairs/real.py"


def outcome(results: Results, name: str) -> dict[str, object]:
    """Return a check's verdict, its exit code, its reasons and the counts in its evidence."""
    check = results.claims[name]
    counts = {key: value for key, value in check.evidence.items() if type(value) is int}
    counts |= {key: len(value) for key, value in check.evidence.items() if type(value) is list}
    counts.pop("succeeded_but_not_stored", None)  # describes the sample itself
    code = results.exit_codes().get(name)
    return counts | {"valid": check.valid, "code": code, "reasons": check.reasons}


def verify_sampling(pair: Pair, original: Results, both_ways: BothWays) -> None:
    """Assert that neither sampling nor unrelated commands change the results of an application."""
    whole, sampled = (both_ways.results(is_sampled=each) for each in (False, True))
    verified = both_ways.recordings[True][0].seen.verified
    assert (verified and verified.omitted) or pair in MAY_DISABLE_SAMPLING
    assert sampled.claims.keys() == whole.claims.keys()
    for name in whole.claims:
        assert outcome(sampled, name) == outcome(whole, name), name
    for name in pair.checks:
        assert sampled.claims[name].valid == original.claims[name].valid, name


def run(pair: Pair, folder: Path, *, broken: bool) -> Results:
    folder /= "broken" if broken else "twin"
    folder.mkdir()
    # Required checks must fail a build by default. The others do so only on request.
    needs_gate = any(CHECKS[name].role != "required" for name in pair.checks)
    is_application = pair in REAL.values() and not APPLICATION_CHECKS.isdisjoint(pair.checks)
    both_ways = BothWays()
    with pytest.MonkeyPatch.context() as patch:
        if is_application:
            both_ways.install(patch)
        results = pair.run(Variant(broken, folder, patch, pair.checks if needs_gate else ()))
        if is_application:
            verify_sampling(pair, results, both_ways)
    for name, check in results.claims.items():
        if name in pair.checks or check.valid is not True:
            print(f"{folder.name}: {name} is {check.valid}: {check.why}")
    return results


def verify(pair: Pair, folder: Path) -> Results:
    """Assert that each of a pair's checks distinguishes its runs. Return the twin's results."""
    broken, twin = run(pair, folder, broken=True), run(pair, folder, broken=False)
    for name in pair.checks:
        expected = UNKNOWN if name in NEVER_INVALID else False
        assert broken.claims[name].valid == expected, name
        assert broken.exit_codes()[name] == CODES[expected], name
        if name in ABSENT_UNLESS_FAILED:
            assert name not in twin.claims
        elif Reason.OVERLOAD in twin.claims[name].reasons:
            pytest.skip(OVERLOADED)
        else:
            assert twin.claims[name].valid is True, name
            # Some checks decide only if they fail, and a gate also needs their occasion.
            is_untested = name in twin.gate and twin.claims[name].is_untested
            assert twin.exit_codes().get(name, 0) == (2 if is_untested else 0), name
    return twin


@pytest.mark.system
@pytest.mark.parametrize("name", SIMULATED)
def test_simulated_pair(tmp_path: Path, name: str) -> None:
    twin = verify(SIMULATED[name], tmp_path)
    assert twin.valid is True, twin.why


@pytest.mark.simulated_servers
@pytest.mark.parametrize("name", SIMULATED_SERVERS)
def test_pair_on_simulated_servers(nothing_left: Path, name: str) -> None:
    twin = verify(SIMULATED_SERVERS[name], nothing_left)
    assert twin.valid is True, twin.why


@pytest.mark.real
@pytest.mark.parametrize("name", REAL)
def test_real_pair(nothing_left: Path, name: str) -> None:
    twin = verify(REAL[name], nothing_left)
    # A busy machine can leave the twin's other checks unknown.
    assert twin.valid is not False, twin.why
    assert twin.application is None or twin.application.valid is not False, twin.application.why
