"""What cannot be simulated is refused before the run, with the advice to use --env local."""

from pathlib import Path

import pytest

from harness.errors import UsageError
from harness.running.building.assembly import assemble
from tests.simulation.real_servers.binaries import REDIS_7, REDIS_8, VALKEY, binary_named
from tests.simulation.real_servers.runs import spec_for

pytestmark = pytest.mark.simulated_servers


@pytest.mark.parametrize(
    ("server", "fields", "reason"),
    [
        (REDIS_7, {"options": {"io-threads": "2"}}, "poll for work"),
        (VALKEY, {"options": {"io-threads": "2"}}, "poll for work"),
        (REDIS_7, {"options": {"loadmodule": "/nonexistent/module.so"}}, "a module may use"),
        (REDIS_7, {"options": {"watchdog-period": "200"}}, "interval timers"),
        (REDIS_7, {"options": {"syslog-enabled": "yes"}}, "system log"),
        (REDIS_7, {"options": {"jemalloc-bg-thread": "yes"}}, "outside the simulation"),
        (REDIS_7, {"target": "sentinel", "options": {"balancer": "haproxy"}}, "HAProxy"),
        (REDIS_7, {"options": {"cluster-preferred-endpoint-type": "hostname"}}, "IP addresses"),
        (REDIS_7, {"max_p99_s": 0.005}, "modelled"),
        (REDIS_7, {"workload": "differential"}, "starts further servers"),
        (REDIS_7, {"nemesis": "new-address"}, "new-address"),
    ],
)
def test_an_option_is_refused(server: str, fields: dict, reason: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=f"{reason}.*(use|available with) --env local"):
        assemble(spec_for(binary_named(server), **fields), tmp_path)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("field", ["config", "sentinel_config"])
def test_a_setting_in_a_configuration_file_is_refused(field: str, tmp_path: Path) -> None:
    config = tmp_path / "redis.conf"
    config.write_text("io-threads 4\n")
    spec = spec_for(binary_named(REDIS_7), target="sentinel", **{field: str(config)})
    with pytest.raises(UsageError, match=r"io-threads 4.*redis\.conf.*use --env local"):
        assemble(spec, tmp_path / "run")


@pytest.mark.parametrize(("server", "threads"), [(REDIS_7, "1"), (VALKEY, "1"), (REDIS_8, "4")])
def test_io_threads_that_do_not_poll_are_accepted(server: str, threads: str, tmp_path) -> None:
    parts = assemble(spec_for(binary_named(server), options={"io-threads": threads}), tmp_path)
    assert parts.env.simulated


@pytest.mark.parametrize("name", ["latency", "jitter"])
@pytest.mark.parametrize("value", ["", "fast", "-1ms", "nan", "inf", "51ms", "1ms,2ms"])
def test_a_bad_delay_is_refused(name: str, value: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=f"--env-option {name}"):
        assemble(spec_for(binary_named(REDIS_7), env_options={name: value}), tmp_path)
