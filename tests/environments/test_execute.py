"""Every environment that starts real processes runs arbitrary programs in the same way."""

import asyncio
import contextlib
import os
import random
import secrets
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments.dependencies import require_binary
from harness.environments.plugins import find_program
from harness.environments.protocol import MAX_OUTPUT_BYTES, ProcessSpec, prepare_ports
from harness.environments.ssh import scripts
from harness.errors import EnvironmentFailed, UsageError
from harness.inputs.deployment_options import Place
from tests.support.conditions import wait_until
from tests.support.environments.unstarted import make
from tests.support.exploration import amount, seeds

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the tests inspect /proc")

TIMEOUT_S = 60
FRAGMENTS = (*"'\"\\ \t\n\r;&|<>*?~#!{}[]()=%-aé☃", "$HOME", "$(echo a)", "`echo a`", "\nBASE64\n")
PRINT_INPUTS = 'printf "%s\\0" "$VALUE" "$(< "$FILE")" "$@"'
ROOT = Path(__file__).parents[2]


def running(duration: str) -> int:
    """Count the processes `sleep DURATION`, including those in containers and on test hosts."""
    count = 0
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            count += path.read_bytes().endswith(f"sleep\0{duration}\0".encode())
    return count


def unique_duration() -> str:
    return f"200.{secrets.randbelow(10**9)}"


class Scenario:
    """Runs bash scripts on the nodes n1 and n2, and on the auxiliary process `extra`."""

    def __init__(self, env) -> None:
        self.env = env
        env.declare("extra", "n1")
        prepare_ports(env, ["peer"], announce=True)
        self.bash, self.sleep = find_program(env, "bash"), find_program(env, "sleep")
        self.server = find_program(env, "redis-server")

    def spec(self, name: str, script: str, *arguments: str, **more) -> ProcessSpec:
        argv = [self.bash, "--norc", "-c", script, "bash", *arguments]
        return ProcessSpec(name=name, node=self.env.processes[name], argv=argv, **more)

    async def execute(self, name: str, script: str, *arguments: str, timeout_s=TIMEOUT_S, **more):
        spec = self.spec(name, script, *arguments, **more)
        return await self.env.execute(spec, timeout_s=timeout_s)

    async def until_succeeds(self, name: str, script: str) -> str:
        async with asyncio.timeout(TIMEOUT_S):
            while True:
                if not (result := await self.execute(name, script)).code:
                    return result.stdout

    async def start_server(self, node: str) -> None:
        host, port = self.env.control_address(node, "peer")
        argv = [self.server, "--bind", host, "--port", str(port), "--protected-mode", "no"]
        await self.env.start(ProcessSpec(name=node, node=node, argv=argv, env={"SERVER": "1"}))

    async def check_connections(self, source: str, sink: str) -> None:
        host, port = self.env.address(sink, seen_from=source, port="peer")
        ping = f"exec 3<>/dev/tcp/{host}/{port} && echo PING >&3 && read -r a <&3 && echo $a"
        assert (await self.until_succeeds(source, ping)).strip() == "+PONG"

    async def check_arguments(self, seed: int) -> None:
        rng = random.Random(seed)
        arguments = ["".join(rng.choices(FRAGMENTS, k=rng.randrange(6))) for _ in range(200)]
        value = "".join(rng.sample(FRAGMENTS, len(FRAGMENTS)))
        file = f"{value}/{value}"
        more = {"env": {"VALUE": value, "FILE": file}, "files": {file: b"content"}}
        expected = [value, "content", *arguments, ""]
        for node in self.env.nodes:
            result = await self.execute(node, PRINT_INPUTS, *arguments, **more)
            assert result.stdout.split("\0") == expected
        script = f"{PRINT_INPUTS} > out; : > done; exec {self.sleep} 200"
        await self.env.start(self.spec("extra", script, *arguments, **more))
        read = '[ -e done ] && mapfile -d "" a < out && printf "%s\\0" "${a[@]}"'
        assert (await self.until_succeeds("extra", read)).split("\0") == expected
        await self.env.kill("extra")
        await self.env.wipe("extra")
        assert (await self.execute("extra", "echo *")).stdout == "*\n"

    async def check_results(self, node: str) -> None:
        result = await self.execute(node, 'pwd; printf "${SERVER-unset}" >&2; exit 127')
        assert result == (127, f"{self.env.data_dir(node)}\n", "unset")
        flood = f"printf %{3 * MAX_OUTPUT_BYTES}s end"
        code, *streams = await self.execute(node, f"{flood} >&2; {flood}")
        assert (code, [(len(s), s[-3:]) for s in streams]) == (0, [(MAX_OUTPUT_BYTES, "end")] * 2)
        for argv in (["no-such-program"], ["/no/such/program"], [self.bash, "\0"]):
            with pytest.raises(EnvironmentFailed, match=f"{node}: cannot run {argv[0]}"):
                await self.env.execute(
                    ProcessSpec(name=node, node=node, argv=argv), timeout_s=TIMEOUT_S
                )

    async def check_cleanup(self, node: str) -> None:
        duration = unique_duration()
        background = f"set -m; {self.sleep} {duration} &"
        assert (await self.execute(node, background)).code == 0
        assert not running(duration)
        for timeout_s in (0.001, 0.3):
            with pytest.raises(EnvironmentFailed, match=f"timed out after {timeout_s} s"):
                await self.execute(node, f"{background} wait", timeout_s=timeout_s)
            assert not running(duration)
        task = asyncio.create_task(self.execute(node, f"{background} wait"))
        await asyncio.to_thread(wait_until, lambda: running(duration))
        assert (await self.execute(node, "echo concurrent")).stdout == "concurrent\n"
        task.cancel()
        await asyncio.wait([task])
        assert task.cancelled()
        assert not running(duration)

    async def check_pauses(self) -> None:
        """Pause a node at each stage of a program's start."""
        for delay_ms in range(0, 150, amount(30, nightly=10)):
            task = asyncio.create_task(self.execute("n1", "echo done"))
            await asyncio.sleep(delay_ms / 1000)
            await self.env.pause("n1")
            with contextlib.suppress(EnvironmentFailed):
                assert (await asyncio.wait_for(task, TIMEOUT_S / 2)).stdout == "done\n"
            await self.env.resume("n1")
            assert await self.env.state("n1") == "running"

    async def check_all(self) -> None:
        await self.start_server("n1")  # n2 never runs
        for node in self.env.nodes:
            await self.check_connections(node, "n1")
            await self.check_results(node)
            await self.check_cleanup(node)
        for seed in seeds(1, nightly=10):
            await self.check_arguments(seed)
        if self.env.name == "docker":  # elsewhere, a pause does not affect the program
            await self.check_pauses()
        await self.env.pause("n1")
        assert (await self.execute("n1", "echo paused")).stdout == "paused\n"
        assert await self.env.state("n1") == "paused"
        assert all(exit.expected for exit in self.env.exits)

    def run(self, steps=check_all) -> None:
        async def main() -> None:
            try:
                await self.env.open()
                await steps(self)
            finally:
                await self.env.close()

        self.env.run(main())


def python_running(name: str, folder: Path, steps: str = "") -> list[str]:
    """Return a command that runs a scenario in another process."""
    script = f"Scenario(make({name!r}, Path({str(folder)!r}))).run({steps})"
    return [sys.executable, "-c", f"from {__name__} import *\n{script}"]


@pytest.mark.real
def test_local_programs(tmp_path: Path) -> None:
    Scenario(make("local", tmp_path)).run()


@pytest.mark.real
@pytest.mark.usefixtures("namespaces")
def test_programs_in_namespaces(tmp_path: Path) -> None:
    Scenario(make("netns", tmp_path)).run()


@pytest.mark.soak
@pytest.mark.real
def test_programs_in_containers(tmp_path: Path, engine) -> None:
    argv = [*engine.prefix, *python_running("docker", tmp_path)]
    subprocess.run(argv, env=os.environ | engine.env, cwd=ROOT, check=True)
    assert not engine.client().containers.list(all=True)


@pytest.mark.real
@pytest.mark.parametrize("upload", [False, pytest.param(True, marks=pytest.mark.soak)])
def test_programs_on_ssh_hosts(tmp_path: Path, ssh, upload: bool) -> None:
    place = Place(
        hosts=",".join(f"root@{address}" for address in ssh.addresses[:2]),
        identity=str(ssh.identity),
        known_hosts=str(ssh.known_hosts),
        upload=upload,
    )
    Scenario(make("ssh", tmp_path, place=place)).run()


@pytest.mark.real
def test_a_program_does_not_outlive_a_killed_harness(tmp_path: Path) -> None:
    duration = unique_duration()
    steps = f"lambda s: s.execute('n1', 'sleep 0.5; setsid sleep {duration} & wait')"
    with subprocess.Popen(python_running("local", tmp_path, steps), cwd=ROOT) as harness:
        try:
            wait_until(lambda: running(duration))
        finally:
            harness.kill()
    wait_until(lambda: not running(duration))


@pytest.mark.real
def test_files_from_initialization_survive_power_loss(tmp_path: Path) -> None:
    async def steps(scenario: Scenario) -> None:
        for _ in ("new", "wiped"):
            await scenario.execute("n1", "printf %9999s > initial")
            await scenario.start_server("n1")
            await scenario.check_connections("n1", "n1")
            assert await env.power_off(["n1"]) == (0, 0, (), (), (), ())
            assert (await scenario.execute("n1", "wc -c < initial")).stdout == "9999\n"
            await env.wipe("n1")

    env = make("local", tmp_path)
    env.preload()
    Scenario(env).run(steps)


def test_the_name_of_a_variable_never_reaches_a_remote_shell() -> None:
    with pytest.raises(EnvironmentFailed, match="only letters, digits and underscores"):
        scripts.start("/run", "n1", ["true"], {"A;B": ""}, {}, 1)


def test_a_script_is_not_copied_without_its_dependencies(tmp_path: Path) -> None:
    (tmp_path / "server").write_text("#!/bin/sh\n")
    with pytest.raises(UsageError, match=r"is a script.*; pass --image"):
        require_binary(tmp_path / "server", "pass --image")
