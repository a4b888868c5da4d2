"""Generates the POSIX sh scripts that run on SSH hosts.

Each run has a folder on each host, with these files:

    NAME.sh       runs the process NAME
    NAME.keep     starts NAME.sh, and records its exit in NAME.code
    NAME.pid      the process's pid
    NAME.marker   identifies its descendants, see `harness.environments.process_tree`
    data/NAME     its data directory
    beat          the harness's heartbeat
    undo.sh       cleans up after the run
    watchdog.sh   runs undo.sh when `write_heartbeat` has not changed for `HEARTBEAT_TIMEOUT_S`
"""

import base64
import os
import shlex
from collections.abc import Mapping, Sequence

from harness.environments.network.shaping import stop_script
from harness.environments.process_tree import new_marker
from harness.environments.protocol import MAX_OUTPUT_BYTES, ProcessSpec
from harness.environments.ssh.process_tree import FUNCTIONS, set_marker
from harness.errors import EnvironmentFailed

HEARTBEAT_INTERVAL_S = 1.0
HEARTBEAT_TIMEOUT_S = 30
CLEANUP_ATTEMPTS = 20  # how often the watchdog tries, one heartbeat timeout apart
RUN_FOLDER_PREFIX = "/var/tmp/harness-run-"
EXTEND_PATH = "PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin\n"


def create_run_folder(folder: str) -> str:
    """Return a script that creates the run's folder, which must not exist yet.

    A background job removes the folder if the harness is killed before the host's cleanup watchdog
    starts.
    """
    remove_if_abandoned = (
        f"for i in $(seq {HEARTBEAT_TIMEOUT_S}); do sleep 1; "
        f"[ -e {folder} ] && [ ! -e {folder}/watched ] || exit; done; rm -rf {folder}"
    )
    return (
        f"umask 077\nmkdir {folder} {folder}/data && echo 0 > {folder}/beat || exit 1\n"
        f"setsid sh -c '{remove_if_abandoned}' >/dev/null 2>&1 </dev/null &\n"
    )


def write_heartbeat(folder: str, number: int) -> str:
    """Return a script that writes the harness's heartbeat for the host's cleanup watchdog.

    The script fails if the watchdog has already cleaned up.
    """
    return f"[ -e {folder}/beat ] && echo {number} > {folder}/beat\n"


def abort_if_cleaned_up(folder: str) -> str:
    """Return a script prefix that aborts if the host's watchdog has already undone the run.

    Nothing would undo further changes to the host.
    """
    return (
        f"[ -e {folder}/beat ] || {{ echo the watchdog has already ended this run >&2; exit 1; }}\n"
    )


def clean_up_run(folder: str, table: str, more: str = "true") -> str:
    """Return a script that removes the run's firewall rules, qdiscs, processes and files.

    After a reboot a pid may belong to another process, so a pid is trusted only if its working
    directory is inside the run's folder.

    Args:
        more: An additional cleanup script. If it fails, the folder is kept for another attempt.
    """
    return (
        f"{EXTEND_PATH}{FUNCTIONS}"
        "undo() {\nfailed=\n"
        "if command -v nft >/dev/null; then\n"
        f"  nft delete table inet {table} 2>/dev/null\n"
        "fi\n"
        f"if command -v ip >/dev/null; then\n{stop_script(table)}fi\n"
        f"({more}) || failed=1\n"
        f"for file in {folder}/*.pid; do\n"
        '  [ -e "$file" ] || continue\n'
        '  [ -e "${file%.pid}.code" ] && continue\n'
        '  pid=$(cat "$file")\n'
        f'  case "$(readlink /proc/$pid/cwd)" in {folder}/*) ;; *) pid=0;; esac\n'
        '  tree_signal KILL "$pid" "$(cat "${file%.pid}.marker")"\n'
        "done\n"
        '[ -z "$failed" ] || return 1\n'
        # Retry, because the wrapper script of each killed process writes the exit code to the
        # folder a moment later.
        f"for i in $(seq 100); do rm -rf {folder} && sleep 0.05; [ -e {folder} ] || break; done\n"
        "}\n"
        "undo\n"
    )


def watchdog(folder: str) -> str:
    """Return a script that runs undo.sh when the harness's heartbeats stop."""
    return (
        f"last= silent=0\n: > {folder}/watched\n"
        f"while [ -e {folder}/beat ]; do\n"
        f"  now=$(cat {folder}/beat)\n"
        '  if [ "$now" = "$last" ]; then silent=$((silent + 1)); else silent=0 last=$now; fi\n'
        f"  if [ $silent -ge {HEARTBEAT_TIMEOUT_S} ]; then\n"
        f"    for i in $(seq {CLEANUP_ATTEMPTS}); do sh {folder}/undo.sh && exit; "
        f"sleep {HEARTBEAT_TIMEOUT_S}; done\n"
        "    exit\n"
        "  fi\n"
        "  sleep 1\n"
        "done\n"
    )


def install_watchdog(folder: str, undo_text: str) -> str:
    """Return a script that writes the cleanup script undo.sh and starts the watchdog.

    The watchdog runs undo.sh when the harness's heartbeats stop. It outlives the SSH connection.
    """
    text = ["set -e", "umask 077", _write_file(f"{folder}/watchdog.sh", watchdog(folder).encode())]
    # systemd may kill a session's processes at logout (KillUserProcesses), but not those in a
    # scope.
    scope = "systemd-run --quiet --scope"
    text.append(f"{scope} true 2>/dev/null && scope='{scope}' || scope=")
    text.append(f"setsid $scope sh {folder}/watchdog.sh >/dev/null 2>&1 </dev/null &")
    # undo.sh is written last, because other runs clean up any folder that has undo.sh but no
    # watchdog.
    text.append(_wait_until(f"-e {folder}/watched", "the cleanup watchdog did not start"))
    text.append(_write_file(f"{folder}/undo.sh", undo_text.encode()))
    return "\n".join(text) + "\n"


def clean_up_earlier_runs(uid: str) -> str:
    """Return a script that cleans up after earlier runs whose cleanup watchdog is gone.

    That happens after a reboot, for example. Anyone can create folders in /var/tmp, so only folders
    that the user `uid` alone can write to are considered. A folder that has no cleanup script
    (undo.sh) after a minute is from a run that never began.
    """
    running = "^([^ ]*/)?sh $folder/watchdog.sh"  # systemd-run uses the shell's full path
    return (
        f"for folder in {RUN_FOLDER_PREFIX}*; do\n"
        '  [ -d "$folder" ] && [ ! -L "$folder" ] || continue\n'
        f'  [ "$(stat -c "%u %a" "$folder")" = "{uid} 700" ] || continue\n'
        "  alive=\n"
        "  for file in /proc/[0-9]*/cmdline; do\n"
        f'    tr "\\0" " " < "$file" 2>/dev/null | grep -Eq "{running}" && alive=1\n'
        "  done\n"
        '  [ -z "$alive" ] || continue\n'
        '  if [ -e "$folder/undo.sh" ]; then sh "$folder/undo.sh"; continue; fi\n'
        '  [ -z "$(find "$folder" -prune -mmin +1)" ] || rm -rf "$folder"\n'
        "done\n"
    )


def start(
    folder: str,
    process: str,
    argv: Sequence[str],
    env: Mapping[str, str],
    files: Mapping[str, bytes],
    number: int,
) -> str:
    """Return a script that starts a process in its data directory.

    Args:
        number: How often the process has been started, including this start.
    """
    base, data = f"{folder}/{process}", f"{folder}/data/{process}"
    marker = new_marker()
    command = f"{set_marker(marker)}{_exports(env)}cd {data}\nexec {_quoted(argv)}\n"
    lines = [f"{abort_if_cleaned_up(folder)}set -e", "umask 077"]
    lines += [f"mkdir -p {data}", f"rm -f {base}.pid {base}.code", f"echo {marker} > {base}.marker"]
    lines += _write_files(data, files)
    lines += [
        _write_file(f"{base}.sh", os.fsencode(command)),
        _write_file(f"{base}.keep", _exit_recorder_script(base, number, marker).encode()),
        f"setsid sh {base}.keep >> {base}.log 2>&1 </dev/null &",
        _wait_until(f"-s {base}.pid", "the process did not start"),
    ]
    return "\n".join(lines) + "\n"


def execute(folder: str, name: str, spec: ProcessSpec) -> str:
    """Return a script that runs a program to completion, and then kills its descendants.

    The script prints the end of the program's output, and then a newline and the exit code. It
    fails only if the program cannot be started.

    Args:
        name: A unique name, under which `signal` and the host's watchdog find the program.
    """
    base, data, marker = f"{folder}/{name}", f"{folder}/data/{spec.name}", new_marker()
    command = (
        f"exec 2>&5 4>&- 5>&-\n{set_marker(marker)}echo $$ > {base}.pid\n{_exports(spec.env)}"
        f"command -v -- {_quoted(spec.argv[:1])} >/dev/null || exit\n"
        f": > {base}.found\nexec {_quoted(spec.argv)}\n"
    )
    run = f"sh {base}.sh; echo $? > {base}.exit; tree_signal KILL 0 {marker}"
    limit = f"tail -c {MAX_OUTPUT_BYTES}"
    lines = [
        f"{abort_if_cleaned_up(folder)}{FUNCTIONS}set -e\numask 077\nmkdir -p {data}\ncd {data}",
        f"trap 'rm -f {base}.*' EXIT\necho {marker} > {base}.marker",
        *_write_files(data, spec.files),
        _write_file(f"{base}.sh", os.fsencode(command)),
        # Descriptors 4 and 5 carry the program's stdout and stderr, without this shell's messages.
        f"set +e\n{{ {{ {run}; }} 5>&1 >&4 2>/dev/null | {limit} >&2; }} 4>&1 | {limit}",
        f"[ -e {base}.found ] || {{ echo no such executable file >&2; exit 1; }}",
        f"read code < {base}.exit && printf '\\n%s' $code",
    ]
    return "\n".join(lines) + "\n"


def _quoted(argv: Sequence[str]) -> str:
    return shlex.join(map(str, argv))


def _exports(env: Mapping[str, str]) -> str:
    """Return a script that sets environment variables. Raises `EnvironmentFailed`."""
    for name in env:
        if not (name.isascii() and name.isidentifier()):  # quoting cannot protect a name
            raise EnvironmentFailed(
                f"cannot set the environment variable {name!r} on an SSH host; use only letters, "
                "digits and underscores in its name"
            )
    return "".join(f"export {name}={_quoted([value])}\n" for name, value in env.items())


def _write_files(data: str, files: Mapping[str, bytes]) -> list[str]:
    """Return the commands that write `ProcessSpec.files` to a data directory."""
    folders = {os.path.dirname(f"{data}/{name}") for name in files} - {data}
    return [
        *(f"mkdir -p {shlex.quote(folder)}" for folder in sorted(folders)),
        *(_write_file(f"{data}/{name}", content) for name, content in files.items()),
    ]


def _exit_recorder_script(base: str, number: int, marker: int) -> str:
    """Return NAME.keep, the script that runs a process and records its exit.

    If the process launches a daemon that listens on a port, the script waits for the daemon. It
    then kills the remaining descendants, and writes to NAME.code: the number of the start, the exit
    code (`?` for a daemon) and the number of lines in the log.
    """
    tree = f"0 {marker}"
    return f"""{FUNCTIONS}
sh {base}.sh & pid=$!
echo $pid > {base}.pid
wait $pid; code=$?
for i in $(seq 100); do
  [ $code = 0 ] && [ -n "$(tree_members {tree})" ] || break
  pid=$(tree_listener {tree})
  [ -n "$pid" ] || {{ sleep 0.1; continue; }}
  echo $pid > {base}.new && mv {base}.new {base}.pid
  while grep -q '^State:.[^ZX]' /proc/$pid/status 2>/dev/null; do sleep 0.1; done
  code='?'
done
tree_signal KILL {tree}
for i in $(seq 100); do [ -n "$(tree_members {tree})" ] || break; sleep 0.01; done
echo {number} "$code" $(awk 'END {{ print NR }}' {base}.log) > {base}.new
mv {base}.new {base}.code
"""


def _tree_arguments(base: str) -> str:
    """Return the shell arguments that identify a process and its descendants.

    They are for the `tree_*` shell functions in the module `process_tree`.
    """
    return f'"$(cat {base}.pid)" "$(cat {base}.marker)"'


def print_states(folder: str, processes: Sequence[str]) -> str:
    """Return a script that prints the name and state of each process, one per line.

    The state is the kernel's state letter, or `dead` followed by the recorded exit (the content of
    the file NAME.code). It is Z while the exit is being recorded.
    """
    return (
        f"{FUNCTIONS}cd {folder} || exit 1\n"
        f"for name in {' '.join(processes)}; do\n"
        '  if [ -e $name.code ]; then echo "$name dead $(cat $name.code)"; continue; fi\n'
        '  [ -e $name.pid ] || { echo "$name dead"; continue; }\n'
        '  state=$(sed "s/.*) //" /proc/$(cat $name.pid)/stat 2>/dev/null | cut -c1)\n'
        f'  case "$state" in [RSD]) ;; *) state=$(tree_state {_tree_arguments("$name")});; esac\n'
        '  echo "$name $state"\n'
        "done\n"
    )


def kill(folder: str, process: str) -> str:
    """Return a script that kills a process tree and waits until the exit is recorded."""
    return signal(folder, process, "KILL") + await_exit(folder, process)


def terminate(folder: str, process: str) -> str:
    """Return a script that sends SIGTERM to a running process, but not to its descendants."""
    base = f"{folder}/{process}"
    return f'[ -e {base}.code ] || kill -TERM "$(cat {base}.pid)" 2>/dev/null || true\n'


def await_exit(folder: str, process: str) -> str:
    """Return a script that waits until the exit of a process is recorded."""
    return _wait_until(f"-e {folder}/{process}.code", "the process did not exit") + "\n"


def signal(folder: str, process: str, name: str) -> str:
    """Return a script that signals a process and its descendants.

    A process that has exited is skipped, because its pid may have been reused.
    """
    base = f"{folder}/{process}"
    return f"{FUNCTIONS}[ -e {base}.code ] || tree_signal {name} {_tree_arguments(base)}\n"


def print_listening_ports() -> str:
    """Return a script that prints each listening TCP socket as hexadecimal ADDRESS:PORT."""
    return "cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | awk '$4 == \"0A\" {print $2}'\n"


def print_addresses() -> str:
    """Return a script that prints a host's IP addresses, in the formats of /proc/net."""
    return "cat /proc/net/fib_trie /proc/net/if_inet6 2>/dev/null || true\n"


def _wait_until(condition: str, message: str) -> str:
    """Return a script that waits up to 10 s for a `test` condition, or fails with `message`."""
    return (
        f"for i in $(seq 500); do [ {condition} ] && break; sleep 0.02; done\n"
        f"[ {condition} ] || {{ echo {message} >&2; exit 1; }}"
    )


def _write_file(path: str, content: bytes) -> str:
    return (
        f"base64 -d > {shlex.quote(path)} <<'BASE64'\n{base64.encodebytes(content).decode()}BASE64"
    )
