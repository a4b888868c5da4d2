"""Parameters in --nemesis fix the arguments of every injection."""

import shlex

import msgspec
import pytest

from harness import Run, Spec, UsageError, pipeline
from harness.cli import run_command
from harness.cli.output.fault_details import example_parameters
from harness.inputs.fault_parameters import format_nemesis, parse_nemesis
from harness.judging.baseline import KnownFailure
from harness.nemesis import catalogue
from harness.nemesis.argument_errors import check_argument
from harness.running.building.fault_arguments import parameter_types, parse_arguments
from tests.support.command_lines import resolve_command_line
from tests.support.exploration import random_for, seeds


def simulate(folder, nemesis, **fields):
    """Return the record of a short simulated run."""
    spec = Spec(
        target="memorydb",
        environment="simulated",
        nemesis=nemesis,
        time_limit_s=2,
        interval_s=0.2,
        rate=20,
        seed=1,
        **fields,
    )
    run = Run(folder / "run")
    pipeline.execute(spec, run)
    return run.read_record()


@pytest.mark.system
@pytest.mark.parametrize("storm", [False, True])
def test_every_injection_has_the_given_parameters_and_random_others(tmp_path, storm):
    record = simulate(tmp_path, "slow:delay_ms=0.02s,partition:kind=primary", storm=storm)
    slow = [each.arguments for each in record.plan if each.fault == "slow"]
    assert len(slow) > 1
    assert all(each["delay_ms"] == 20 and "victim" in each for each in slow)
    assert {each.arguments["kind"] for each in record.plan if each.fault != "slow"} == {"primary"}


def test_the_command_that_repeats_a_run_has_its_parameters():
    spec = Spec(nemesis='kill:victim=replica 2, my.module:Fault:key="a,b:c"', seed=3)
    assert spec.nemesis == "kill,my.module:Fault"
    assert spec.fault_parameters["my.module:Fault"] == {"key": "a,b:c"}
    assert resolve_command_line(shlex.split(spec.command())[1:])["specs"] == [
        msgspec.json.decode(msgspec.json.encode(spec))
    ]


def test_baselines_and_folders_distinguish_the_values_of_parameters():
    short, long = (Spec(nemesis=f"kill,slow:delay_ms={ms}") for ms in (5, 500))
    assert short.directory_name == "redis-register-kill,slow.delay_ms=5" != long.directory_name
    known = KnownFailure(claim="*", nemesis="slow:delay_ms=500,kill")
    assert (known.applies_to(short), known.applies_to(long)) == (False, True)
    assert KnownFailure(claim="*", nemesis="slow,kill").applies_to(short)


@pytest.mark.parametrize("seed", seeds(2))
def test_any_text_survives_formatting_and_parsing(seed):
    rng = random_for(seed)
    pieces = [*'a1 ,:="\\[]{}\n', "[1,2]", '{"a":["b"]}', "ü"]
    for _ in range(500):
        texts = ["".join(rng.choices(pieces, k=rng.randint(0, 4))) for _ in range(2)]
        parameters = {"m:F": {"a": texts[0], "b": texts[1]}}
        assert parse_nemesis(format_nemesis("m:F,kill", parameters)) == ("m:F,kill", parameters)


@pytest.mark.parametrize(
    ("nemesis", "message"),
    [
        ("slow:delay=5", "unknown argument 'delay'; the fault takes delay_ms, victim, way"),
        ("slow:delay_ms=0", "delay_ms must be an integer from 1.*, not 0"),
        ("slow:delay_ms=1.5ms", "must be an integer .*, not 1.5"),
        ("slow:delay_ms=soon", "expected a duration"),
        ("slow:delay_ms=1:delay_ms=2", "delay_ms is set twice"),
        ("kill:victim=n9", "n9"),
        ("partition:kind=nonsense", "kind must be one of .*, not 'nonsense'"),
        ("drop-reply", "did you mean `command action=drop-reply`"),
        ("partition:kind=bus", "partition-bus is not available"),
        ("delay_ms=5", "expected FAULT:NAME=VALUE"),
        ("all:delay_ms=5", "only a named fault takes parameters"),
    ],
)
def test_an_invalid_parameter_is_a_usage_error(tmp_path, nemesis, message):
    with pytest.raises(UsageError, match=message):
        simulate(tmp_path, nemesis)


@pytest.mark.parametrize("fault", catalogue.all_faults(), ids=lambda fault: fault.name)
def test_the_example_of_a_fault_has_valid_parameters(fault):
    for name, value in example_parameters(fault).items():
        assert msgspec.convert(value, fault.parameters[name].type) == value


@pytest.mark.parametrize("fault", catalogue.all_faults(), ids=lambda fault: fault.name)
def test_a_value_of_the_wrong_type_is_rejected_with_the_accepted_values(fault):
    for name, hint in parameter_types(fault).items():
        with pytest.raises(UsageError, match=f"^{name} must be .+, not b'x'"):
            check_argument(name, b"x", hint)


@pytest.mark.parametrize(
    ("fault", "name", "text", "message"),
    [
        ("command", "action", "drop_reply", "one of delay, .*, not .* mean 'drop-reply'"),
        ("command", "percent", "0.5", "from 1 up to 100, not 0.5 .for half, write percent=50"),
        ("half-open", "after", "alive", "one of dead, resume, not 'alive'"),
        ("endpoint-move", "planned", "no", "true or false, not 'no' .did you mean false"),
        ("terminate", "grace_ms", "1h", r"up to \d+, not 3600000 .the unit is milliseconds"),
    ],
)
def test_a_mistyped_value_gets_a_suggestion(fault, name, text, message):
    found = catalogue.fault(fault)
    value = parse_arguments(fault, found, {name: text})[name]
    with pytest.raises(UsageError, match=message):
        check_argument(name, value, parameter_types(found)[name])


def test_list_names_the_parameters_that_are_random(capsys):
    assert run_command(["list", "faults", "command"]) == 0
    assert "(action: chosen at random if omitted)" in capsys.readouterr().out


@pytest.mark.system
def test_list_describes_a_fault_with_an_example_that_runs(tmp_path, capsys):
    assert run_command(["list", "faults", "partition"]) == 0
    output = capsys.readouterr().out
    fault = catalogue.fault("partition")
    for text in (*fault.parameters, fault.requires[0].summary, "[faults.partition]"):
        assert text in " ".join(output.split())
    (example,) = (line for line in output.splitlines() if line.startswith("  harness run"))
    short = ["--env", "simulated", "--time-limit", "3", "--seed", "1", "--results", str(tmp_path)]
    assert run_command([*shlex.split(example)[1:], *short]) == 0
