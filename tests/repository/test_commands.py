"""Every shell block of the README and of docs/ runs, and prints the documented output.

The blocks of a page run in order, in one shell and a scratch folder, with short time limits.
Documented addresses are replaced by free local ports and by servers that the test starts.
`pages.py` describes the HTML comments by which a page excludes a block or states a result.
"""

import contextlib
import importlib.util
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tomllib
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import click
import pytest

from harness.cli import hunt, run
from harness.cli.commands import cli
from harness.environments.ports import LOOPBACK, PortReservations
from harness.errors import UsageError
from harness.running.resolution.resolving import resolve
from tests.conftest import ROOT, processes_using_folder, require_server_binary
from tests.repository.pages import (
    GUIDES,
    MARKS,
    PAGES,
    Block,
    blocks,
    harness_arguments,
    missing_line,
    prose,
)
from tests.support.daemon import Daemon
from tests.support.exploration import soak
from tests.support.external_servers import addresses, cluster, send_command, sentinels
from tests.support.live_redis import redis_server
from tests.support.runs import warm

EXIT_CODES = {"valid": 0, "invalid": 1, "unknown": 2}
WITH_VERDICT = (
    "run",
    "check",
    "down",
    "matrix --target",
    "matrix test.toml --variant",
    "matrix examples",
)
TIME_LIMIT_S = "1"
# These guides wait for several real failovers or deployments. CI runs each guide up to its first
# run or hunt, and `make nightly` runs all of it.
LONG_GUIDES = {
    f"docs/guides/{name}.md"
    for name in ("hunting", "my-application", "my-database", "my-server", "red-to-green", "tour")
}
# Files and programs that the pages assume the reader has: one folder per page, plus `bin`.
READER_FILES = Path(__file__).with_name("reader_files")
# Only commands that stay on this machine may run. Add a program after checking its defaults.
PROGRAMS = {
    "harness",
    "python",
    "pytest",
    "redis-server",
    "redis-cli",
    "openssl",
    "cat",
    "echo",
    "eval",
    "export",
    "until",
    "kill",
    "wait",
}
PROGRAMS_NOT_RUN = {
    "apt",
    "make",
    "python3",
    "pip",
    "npm",
    "docker",
    "dask",
    "strace",
    "redis-check-aof",
}
REMOTE = re.compile(
    r"--hosts|--env (docker|netns)|--compose-project|--label|--image|--scheduler|--listen 0\.|://"
    r"|\b(ssh|docker|pip|npm|npx|curl|wget) |redis-cli(?!( -\w)* -p \d)"
    r"|redis-cli.* -[hus] |(?<!/)redis-server (?!--port )"
)
PORT = re.compile(r"(127\.0\.0\.1[: ]|-p |--port )(\d{4,5})\b")


def shell_blocks(page: str) -> list[Block]:
    return [block for block in blocks(page) if block.is_shell]


def has_verdict(command: str) -> bool:
    return command.startswith(tuple(f"harness {name}" for name in WITH_VERDICT))


def may_be_invalid(command: str) -> bool:
    """Return whether a command may be invalid although its page states no verdict."""
    if not command.startswith("harness run"):
        # checks the run, which may be invalid after the faults that the page injected
        return command == "harness down"
    if "--workload differential" in command:  # may find a real bug in the installed server
        return True
    has_faults = re.search(r"--(nemesis (?!none)|plan )", command)
    is_durable = re.search(r"--target (memorydb|\S+:MemoryLogDB)\b", command)
    return "--bug " in command or bool(has_faults and not is_durable)


def assert_local(command: str) -> None:
    """Fail for a command that might reach a host or port that the test has not set up."""
    line = command.splitlines()[0]
    is_assignment = re.match(r"\w+=", line)
    assert is_assignment or line.split()[0] in PROGRAMS, f"mark it as not run: {line}"
    assert not REMOTE.search(line), f"mark it as not run: {line}"
    # Ignore the --nodes of `harness run`, because `PageRunner` replaces them by test servers.
    others = re.sub(r"(?<=^harness run )(.*)--nodes \S+", r"\1", line)
    assert not re.search(r"--nodes(?! \d+( |$))", others), f"unknown servers: {line}"
    assert not re.search(r"(?<!rsa):\d{4,5}\b", PORT.sub("", others)), f"unknown address: {line}"


def with_option(command: str, option: str, value: str) -> str:
    return re.sub(rf" {option} \S+", "", command) + f" {option} {value}"


def shorten_command(command: str, time_limit: str) -> str:
    """Return a command that ends within seconds, and injects the same faults each time."""
    # an application decides when its run ends
    if time_limit == "full" or "--application" in command:
        return command
    # the bug name `none` replaces the slow search for all bugs
    if command.startswith("harness selftest"):
        return command.replace(" none", "") + " none --budget 0.1s --at-once 1"
    if command.startswith("harness hunt"):
        command = re.sub(r" --for \S+", "", command) + " --runs 1 --no-shrink"
        command = with_option(command, "--at-once", "1")
    elif not command.startswith("harness run"):
        return command
    command = with_option(command, "--time-limit", time_limit)
    return command if " --seed " in command else f"{command} --seed 1"


def with_options(command: str, options: str) -> str:
    """Return a run's command with the options of a `shortened` mark, and a fixed seed."""
    if "--plan " in options:
        command = re.sub(r" --(nemesis|hold) \S+", "", command)
    for option, value in re.findall(r"(--\S+) (\S+)", f"--seed 1 {options}"):
        command = with_option(command, option, value)
    return command


class PageRunner:
    """Executes the commands of a documentation page in one Bash process, as a reader would."""

    def __init__(self, folder: Path, stack: contextlib.ExitStack) -> None:
        self.folder = folder / "page"
        self.output = ""
        self._root = folder
        self._ports = stack.enter_context(contextlib.closing(PortReservations()))
        self._own_ports: dict[str, int] = {}
        self._count = 0
        for path in (self.folder, folder / "tmp", folder / "bin"):
            path.mkdir()
        (folder / "bin" / "redis-server").symlink_to(require_server_binary("redis-7.0"))
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(
                ("REDIS", "GITHUB_", "DOCKER_", "SSH_", "PYTEST_", "HARNESS_PASSWORD")
            )
        }
        programs = (folder / "bin", READER_FILES / "bin", Path(sys.executable).parent)
        self._env = inherited | {
            "PATH": os.pathsep.join([*map(str, programs), os.environ["PATH"]]),
            "DOCKER_HOST": f"unix://{folder}/none",  # `harness doctor` queries the engine
            "TMPDIR": str(folder / "tmp"),
            "XDG_STATE_HOME": str(folder / "state"),
        }
        function, descriptors = warm.shell_function()
        self._bash = stack.enter_context(
            subprocess.Popen(
                ["bash", "--norc"],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
                cwd=self.folder,
                env=self._env,
                pass_fds=descriptors,
            )
        )
        print(function, file=self._bash.stdin)
        stack.callback(self._kill_after_failure)
        self.finished = False

    def _kill_after_failure(self) -> None:
        """Kill the page's processes if the page failed.

        A page that finished must have stopped its own processes, which the `nothing_left` fixture
        checks.
        """
        for process in [] if self.finished else processes_using_folder(self._root):
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(process.split()[0]), signal.SIGKILL)

    def execute(self, command: str) -> int:
        """Run a command, keep what it printed in `output`, and return its exit code."""
        assert_local(command)
        if command == "harness serve":
            return self._serve()
        self._count += 1
        script, log = (self._root / f"{self._count}.{suffix}" for suffix in ("sh", "log"))
        with contextlib.ExitStack() as servers:
            script.write_text(self._use_local_servers(command, servers) + "\n")
            print(f"$ {script.read_text()}", end="")
            source = f"source {shlex.quote(str(script))} </dev/null &>{shlex.quote(str(log))}"
            print(f"{source}; echo $?", file=self._bash.stdin, flush=True)
            assert self._bash.stdout is not None
            code = int(self._bash.stdout.readline())
        self.output = log.read_text()
        print(f"{self.output}exit code {code}")
        # `eval` and background jobs hide the exit code of a command that failed.
        errors = re.findall(r"^(?:harness: |Traceback).*", self.output, re.MULTILINE)
        if "test.toml" not in command:  # a page's files exist before its first command
            errors = [each for each in errors if not each.startswith("harness: ignoring test.toml")]
        assert not errors, f"{command}\n{self.output}"
        return code

    def _use_local_servers(self, command: str, servers: contextlib.ExitStack) -> str:
        """Replace documented ports by free ports, and the reader's servers by test servers."""
        command = re.sub(
            r"/opt/redis-(\d)[\d.]*/redis-server",
            lambda found: str(
                require_server_binary("redis-6.2" if found[1] == "6" else "valkey-9.1")
            ),
            command,
        )
        nodes = re.search(r"--nodes (?!\d+( |$))(\S+)", command)
        documented_nodes = nodes[2].split(",") if nodes else []
        started_by_page = {f"{LOOPBACK}:{port}" for port in self._own_ports}
        if nodes is None or started_by_page.issuperset(documented_nodes):
            return PORT.sub(self._substitute_port, command)
        own = addresses(self._start_servers(command, len(documented_nodes), servers))
        before, after = command[: nodes.start(2)], command[nodes.end(2) :]
        return (
            PORT.sub(self._substitute_port, before) + own + PORT.sub(self._substitute_port, after)
        )

    def _substitute_port(self, found: re.Match[str]) -> str:
        if found[2] not in self._own_ports:
            self._own_ports[found[2]] = self._ports.take()
        return f"{found[1]}{self._own_ports[found[2]]}"

    def _start_servers(self, command: str, count: int, stack: contextlib.ExitStack) -> list[int]:
        folder = self._root / f"servers{self._count}"
        folder.mkdir()
        for target, start in (("sentinel", sentinels), ("cluster", cluster)):
            if f"--target {target}" in command:
                return stack.enter_context(start(folder, require_server_binary("redis-7.0")))[
                    :count
                ]
        ports = [stack.enter_context(redis_server(folder / "0"))]
        for number in range(1, count):
            ports.append(stack.enter_context(redis_server(folder / str(number))))
            send_command(ports[-1], "REPLICAOF", LOOPBACK, ports[0])
        return ports

    def _serve(self) -> int:
        port = self._ports.take()
        argv = [sys.executable, "-m", "harness", "serve", "--port", str(port)]
        daemon = Daemon(argv, cwd=self.folder, env=self._env)
        try:
            daemon.until_it_listens(port)
            without_proxy = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with without_proxy.open(f"http://{LOOPBACK}:{port}/") as reply:
                assert "redis" in reply.read().decode(), "the page lists no run"
        finally:
            daemon.stop()
        return 0


def printed_verdict(output: str) -> str | None:
    for line in output.splitlines():
        if line.startswith("{"):
            return str(json.loads(line)["verdict"])
        if (word := line.partition(" ")[0].removesuffix(",")) in EXIT_CODES:
            return word
        # A configuration's table has no line for each run, so only its last line has the verdict.
        if (last := re.match(r"\w+ \(exit code \d\): (\w+)", line)) and last[1] in EXIT_CODES:
            return last[1]
    return None


def has_only_bugs_of_redis(output: str) -> bool:
    """Return whether each failure of a hunt is in the track record of released servers.

    Hunts do not recognize the slot that loses its owner (redis 12564).
    """
    groups = re.findall(r"^failed  .*?^again ", output, re.MULTILINE | re.DOTALL)
    known = "\nmatches ", "slots: owner unknown to a node"
    return bool(groups) and all(any(text in group for text in known) for group in groups)


def run_shell_block(reader: PageRunner, block: Block, *, in_full: bool) -> bool:
    """Run a shell block. Return whether its runs were long enough to check their results."""
    verdicts = " ".join(block.values("verdicts")).split()
    commands = [block.apply_replacements(each) for each in block.commands() if block.is_run(each)]
    (time_limit,) = block.values("time limit") or [TIME_LIMIT_S]
    if in_full or block.values("shortened"):
        time_limit = "full"
    for options in [] if in_full else block.values("shortened"):
        commands = [with_options(c, options) if has_verdict(c) else c for c in commands]
    check_results = time_limit != "night"
    if not check_results:
        time_limit = TIME_LIMIT_S
        # A comparison of targets cannot be shortened, because each target must fail over.
        commands = [each for each in commands if not each.startswith("harness matrix --target")]
        # --for sets how long an application runs
        commands = [re.sub(r"(--application .* --for) \S+", r"\1 1s", each) for each in commands]
    for command in block.values("before"):
        assert reader.execute(command) == 0, f"{block.where}: {command}"
    for command in commands:
        code = reader.execute(shorten_command(command, time_limit))
        failure = f"{block.where}: {command}\n{reader.output}"
        expected = verdicts.pop(0) if verdicts and has_verdict(command) else None
        if expected and check_results:
            assert code == EXIT_CODES[expected], failure
            assert expected in (printed_verdict(reader.output), *reader.output.split()), failure
        elif has_verdict(command):  # a short run may end before its faults have an effect
            lossy = expected == "invalid" if expected else may_be_invalid(command)
            assert code in ((0, 1, 2) if lossy else (0, 2)), failure
            assert printed_verdict(reader.output), failure
        elif code == 1 and in_full and command.startswith("harness hunt --target cluster"):
            assert has_only_bugs_of_redis(reader.output), failure
        elif command.startswith(("harness hunt", "harness matrix")):
            # On real servers, the random faults of a hunt may have no effect within a second.
            assert code in ((0, 2) if "hunt --target redis " in f"{command} " else (0,)), failure
            assert re.search(r"^(report|all runs) ", reader.output, re.MULTILINE), failure
            assert not re.search(r"(?<!-)error", reader.output), failure
        elif command.startswith("harness selftest"):  # a short hunt may miss a bug
            assert code in (0, 1), failure
            assert "| `none` | no |  |" in reader.output, failure
        else:
            assert code == 0, failure
    output = reader.output
    for command in block.values("after"):
        assert reader.execute(command) == 0, f"{block.where}: {command}"
    reader.output = output
    return check_results


def assert_printed(block: Block, sample: str, output: str) -> None:
    line = missing_line(sample, output, *block.values("output"))
    assert line is None, f"{block.where}: not printed: {line}\n{output}"


def save_files(page: str, folder: Path) -> None:
    """Write the files that a page shows or assumes."""
    for block in blocks(page):
        for name in block.values("file") + block.values("generated"):
            (folder / name).write_text(block.apply_replacements(block.text))
    if (own := READER_FILES / Path(page).stem).is_dir():
        shutil.copytree(own, folder, dirs_exist_ok=True)
    for package in ("shop", "extensions"):  # for commands that are run in the source tree
        shutil.copytree(ROOT / "tests" / package, folder / "tests" / package)
    (folder / "tests" / "__init__.py").touch()
    for path in ("examples", "docs/plans"):
        shutil.copytree(ROOT / path, folder / path)
    (folder / "node_modules").symlink_to(ROOT / "node_modules")


def blocks_with_expected_results(page: str) -> set[str]:
    """Return the locations of the shell blocks whose verdicts or output a page states."""
    found, last = set(), ""
    for block in blocks(page):
        last = block.where if block.is_shell else last
        if block.values("verdicts") or block.values("output") or block.language == "console":
            found.add(last)
    return found


def blocks_in_ci(page: str) -> list[Block]:
    """Return the blocks of a guide that CI runs, including the sample output of the last run."""
    found: list[Block] = []
    has_run = False
    for block in blocks(page):
        if block.is_shell:
            if has_run and page in LONG_GUIDES:
                break
            commands = filter(block.is_run, block.commands())
            has_run = any(each.startswith(("harness run", "harness hunt")) for each in commands)
        found.append(block)
    return found


def blocks_with_baseline(page: str) -> list[Block]:
    """Return the block of the hunting guide that shows a CI job."""
    (block,) = (each for each in shell_blocks(page) if "--baseline" in each.text)
    return [block]


def page_test_cases() -> Iterator[object]:
    """Yield a test case per page, plus a nightly full-length case if it has shortened runs."""
    for page in PAGES:
        shell = [b for b in shell_blocks(page) if any(map(b.is_run, b.commands()))]
        if page in LONG_GUIDES:
            yield pytest.param(page, blocks_in_ci, set(), id=f"{page} to its first run")
        if page == "docs/guides/hunting.md":
            yield pytest.param(page, blocks_with_baseline, set(), id=f"{page} with a baseline")
        if shell:
            marks = [] if page in GUIDES and page not in LONG_GUIDES else [pytest.mark.soak]
            yield pytest.param(page, blocks, set(), id=page, marks=marks)
        in_full = {
            block.where
            for block in shell
            if block.values("shortened") or block.values("time limit") not in ([], ["full"])
        }
        if in_full:
            yield soak(page, blocks, in_full, id=f"{page} in full")


@pytest.mark.real
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("page", "select_blocks", "in_full"), [*page_test_cases()])
def test_a_page_runs(
    page: str, select_blocks: Callable[[str], list[Block]], in_full: set[str], nothing_left: Path
) -> None:
    with contextlib.ExitStack() as stack:
        reader = PageRunner(nothing_left, stack)
        save_files(page, reader.folder)
        check_results = False
        for block in select_blocks(page):
            if block.is_shell:
                check_results = run_shell_block(reader, block, in_full=block.where in in_full)
            if block.language == "console":
                assert_printed(block, block.text.partition("\n")[2], reader.output)
            elif block.values("output") and check_results:
                assert_printed(block, block.text, reader.output)
        reader.finished = True


def assert_program_exists(command: str) -> None:
    """Fail for an unknown program, and for a Python script or module that does not exist."""
    program, *arguments = shlex.split(command.removeprefix(".venv/bin/"))
    assert program in PROGRAMS | PROGRAMS_NOT_RUN, f"unknown program: {command}"
    if program.startswith("python"):
        if arguments[0] == "-m":
            assert importlib.util.find_spec(arguments[1]), f"no such module: {command}"
        for script in (each for each in arguments if each.endswith(".py")):
            assert (ROOT / script).exists(), f"no such file: {command}"


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES)
def test_every_command_of_a_page_is_tested_or_marked(page: str) -> None:
    text, with_expected_results = prose(page), blocks_with_expected_results(page)
    assert "```" not in text.replace("````", ""), "a fence is indented or not closed"
    assert not re.findall(r"^ {4,}(?:\$ )?(?:harness|python|make) .*", text, re.MULTILINE)
    assert not re.findall(rf"<!-- (?:{'|'.join(MARKS)}).*", text), "a mark is not above a block"
    for block in blocks(page):
        assert {mark.name for mark in block.marks} <= {*MARKS, "generated"}, block.where
        if not block.is_shell:
            assert block.language not in ("zsh", "fish"), f"{block.where}: use sh"
            found = re.search(r"^(\$|harness|python3?|pytest|make) \S", block.text, re.MULTILINE)
            assert not found, f"{block.where}: use sh"
            assert block.values("output") or not block.follows_shell, f"{block.where}: output?"
            continue
        commands = [
            block.apply_replacements(each) for each in block.commands() if block.is_run(each)
        ]
        for command in commands + block.values("before") + block.values("after"):
            assert_local(command)
        if page.startswith("docs/findings/") and re.search("(redis|valkey)-cli", block.text):
            # A server bug's reproduction is a script with loops and functions.
            subprocess.run(["bash", "-n"], input=block.text, text=True, check=True)
        else:
            for command in block.commands():
                if not block.is_run(command):
                    assert_program_exists(command)
        if block.where in with_expected_results and any(
            shorten_command(c, TIME_LIMIT_S) != c for c in commands
        ):
            limits = block.values("time limit") + block.values("shortened")
            assert limits, f"{block.where}: a result needs a time limit"
        for path in re.findall(r"tests/\S+\.py", " ".join(block.values("not run"))):
            assert (ROOT / path).exists(), f"{block.where}: there is no {path}"
        for mark in block.marks:
            assert mark.value, f"{block.where}: {mark.name} needs a reason or a value"
            assert mark.scope in block.text, block.where
        for verdicts in block.values("verdicts"):
            assert len(verdicts.split()) == sum(map(has_verdict, commands)), block.where


@pytest.mark.parametrize("page", GUIDES)
def test_ci_runs_the_main_command_of_a_guide(page: str) -> None:
    """A guide's main command is its first call of `harness`."""
    calls = [
        (block, command)
        for block in shell_blocks(page)
        for command in block.commands()
        if harness_arguments(block.apply_replacements(command))
    ]
    assert calls, "begin the guide with a `harness` command"
    assert not [block.where for block, _ in calls if block.values("time limit") == ["night"]]
    block, command = calls[0]
    assert block.is_run(command) or block.values("tested by"), f"{block.where} must run"
    assert block in blocks_in_ci(page)
    for test in block.values("tested by"):
        file, function = test.split("::")
        source = (ROOT / file).read_text()
        assert f"def {function}(" in source
        assert page in source, f"{file} does not read the guide"
        assert test not in tomllib.loads((ROOT / "tests/nightly_only.toml").read_text())


@pytest.mark.parametrize("page", GUIDES)
def test_ci_requires_no_verdict_of_random_faults_in_real_time(page: str) -> None:
    for block in blocks_in_ci(page):
        for command in filter(block.is_run, block.commands() if block.values("verdicts") else ()):
            in_ci = with_options(
                block.apply_replacements(command), " ".join(block.values("shortened"))
            )
            is_random = re.search(r"--nemesis (?!none)", in_ci)
            assert not is_random or "--env simulated" in in_ci, f"{block.where}: pass a --plan"


@pytest.mark.parametrize("guide", ["designs", "my-configuration"])
def test_a_comparison_that_runs_on_one_page_is_the_same_on_the_other(guide: str) -> None:
    (block,) = (b for b in shell_blocks(f"docs/guides/{guide}.md") if "harness matrix" in b.text)
    (copy,) = (b for b in shell_blocks("README.md") if b.text == block.text)
    assert block.is_run(block.text) or copy.is_run(copy.text)


def skipped_commands() -> Iterator[object]:
    """Yield the calls of `harness` that never run, or that only `make nightly` runs in a guide."""
    for page in PAGES:
        in_ci = blocks_in_ci(page)
        for block in shell_blocks(page):
            for number, command in enumerate(block.commands(), 1):
                is_skipped = not block.is_run(command) or block not in in_ci
                if is_skipped and (arguments := harness_arguments(command)):
                    yield pytest.param(page, arguments, id=f"{block.where}#{number}")
        for command in dict.fromkeys(re.findall(r"`(harness\s[a-z][^`]*)`", prose(page))):
            # The modules that the pages ask the reader to write are in tests/extensions.
            complete = re.sub(r" (\w+:[A-Z])", r" tests.extensions.\1", command)
            yield pytest.param(page, harness_arguments(complete), id=f"{page}: {command}")


@pytest.mark.slow
@pytest.mark.parametrize(("page", "arguments"), [*skipped_commands()])
def test_a_command_that_is_not_run_is_resolved(
    page: str, arguments: list[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def refuse(*_: object, **__: object) -> None:
        pytest.fail("resolving a command must not start or contact anything")

    for module, name in (
        (socket, "getaddrinfo"),
        (socket.socket, "connect"),
        (subprocess, "Popen"),
    ):
        monkeypatch.setattr(module, name, refuse)
    # Certificates are the reader's files.
    monkeypatch.setattr("harness.running.resolution.rules.check_tls_files", lambda spec: None)
    name, *options = arguments
    for block in blocks(page):
        for file in set(block.values("file")) & set(options):
            (tmp_path / file).write_text(block.text)
            options[options.index(file)] = str(tmp_path / file)
    group = cli.make_context("harness", [name])
    command = cli.get_command(group, name)
    assert command is not None
    if name not in ("run", "hunt") or not options:
        # The arguments may be placeholders or the reader's files, so only options are checked.
        context = click.Context(command, parent=group)
        if name == "matrix":  # also accepts the options of `run`
            command._split(context, options)
            with pytest.raises((click.UsageError, UsageError)):
                command._split(context, ["--no-such-option", *options])
        else:
            command.make_parser(context).parse_args(options)
        return
    with command.make_context(name, options, parent=group) as context:
        if name == "run":
            parameters = {
                key: value
                for key, value in context.params.items()
                if key not in hunt.EXCLUDED_RUN_OPTIONS
            }
            parameters |= {key: context.params[key] for key in ("repeat_s", "expect")}
            run.read_login(parameters)
            run.read_faults(parameters)
            run.read_workload(parameters)
            resolve(run.make_spec(1, **parameters))
        else:
            parameters = {
                p.name: context.params[p.name]
                for p in run.command.params
                if p.expose_value and p.name not in hunt.EXCLUDED_RUN_OPTIONS
            }
            resolve(hunt._hunt_options(seed=1, **parameters).spec)


@pytest.mark.parametrize(
    "command",
    [
        "harness run --hosts db1,db2",
        "harness run --env docker",
        "harness hunt --nodes db1",
        "harness up --nodes 10.0.0.1:7000",
        "harness run --fault-command down 'begin=ssh db1 reboot'",
        "redis-cli ping",
        "redis-cli -p 7001 -h db1 ping",
        "redis-server --appendonly yes",
        "python -m targets.memorydb_py node --az az1=db1:7101",
        "make run",
    ],
)
def test_a_command_that_might_contact_other_servers_is_rejected(command: str) -> None:
    with pytest.raises(AssertionError):
        assert_local(command)


def test_only_faults_in_a_lossy_target_or_a_bug_excuse_an_invalid_run() -> None:
    assert may_be_invalid("harness run --target redis --nemesis failover")
    assert may_be_invalid("harness run --target memorydb --bug reads-not-held")
    assert not may_be_invalid("harness run --target memorydb --nemesis failover")
    assert not may_be_invalid("harness run --target redis")
    assert not may_be_invalid("harness check --model register history.edn")


def test_sample_output_is_compared_line_by_line() -> None:
    output = "invalid  run 7\n  lost 12 orders at n2\nreport\n"
    assert missing_line("invalid  run 7\n  …\nreport\n", output) is None
    assert missing_line("  lost 12 …\n", output) is None
    assert missing_line("  lost 9 orders at n1\n", output, "numbers vary") is None
    assert missing_line("  lost 9 orders\n", "  lost 0 orders\n", "numbers vary")
    assert missing_line("  lost 9 keys\n", output, "wording varies") is None
    assert missing_line("reads  p50 2 ms\n", "reads  -  p50 9 ms\n", "wording varies") is None
    assert missing_line("  lost 9 orders at n2\n", output) == "  lost 9 orders at n2"
    assert missing_line("valid  run 7\n", output) == "valid  run 7"
    assert missing_line("report\ninvalid …\n", output) == "invalid …"
