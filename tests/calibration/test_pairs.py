"""Every check that can fail a build fails on a broken system, and passes on its correct twin."""

from __future__ import annotations

from pathlib import Path
from types import ModuleType

import pytest

from harness.history.reasons import Reason
from harness.history.record import Results
from harness.verdicts import CODES, UNKNOWN
from harness.violations.checks import CHECKS
from tests.calibration.pairs import real, simulated, simulated_servers
from tests.calibration.pairs.variant import Pair, Variant
from tests.support.skip_summary import OVERLOADED

# These checks report a lack of evidence, so they fail a build by making it unknown.
NEVER_INVALID = {"coverage", "error-replies", "judged-keys", "promised", "unlike-the-model"}
ABSENT_UNLESS_FAILED = {"promised"}


def pairs_in(module: ModuleType) -> dict[str, Pair]:
    return {name: each for name, each in vars(module).items() if isinstance(each, Pair)}


SIMULATED, SIMULATED_SERVERS, REAL = map(pairs_in, (simulated, simulated_servers, real))


def test_every_check_that_can_fail_has_a_pair() -> None:
    pairs = SIMULATED | SIMULATED_SERVERS | REAL
    paired = {check for pair in pairs.values() for check in pair.checks}
    can_fail = {name for name, check in CHECKS.items() if check.can_fail}
    assert paired == can_fail, "add a broken system and its twin to tests/calibration/pairs/"


def run(pair: Pair, folder: Path, *, broken: bool) -> Results:
    folder /= "broken" if broken else "twin"
    folder.mkdir()
    # Required checks must fail a build by default. The others do so only on request.
    needs_gate = any(CHECKS[name].role != "required" for name in pair.checks)
    with pytest.MonkeyPatch.context() as patch:
        results = pair.run(Variant(broken, folder, patch, pair.checks if needs_gate else ()))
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
            assert not twin.exit_codes().get(name), name  # some checks decide only if they fail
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
