"""A hosts file that only the application's processes see.

The file is mounted over /etc/hosts in a private mount namespace. Unlike a preloaded library, this
also reaches static programs and runtimes with their own resolver, such as Go.

Run as a script, this module enters the namespace and executes a program. It starts before every run
of the application, so it imports only the standard library.
"""

import ctypes
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

HOST_NAME: Final = "primary.harness.test"  # RFC 6761 reserves .test
SYSTEM_HOSTS: Final = Path("/etc/hosts")
# From <linux/sched.h> and <linux/mount.h>.
CLONE_NEWNS, CLONE_NEWUSER = 0x20000, 0x10000000
MS_BIND, MS_REC, MS_SLAVE = 0x1000, 0x4000, 0x80000


def point_name(hosts: Path, address: str) -> None:
    """Make `HOST_NAME` resolve to an address, and create the hosts file if necessary."""
    line = f"{address:<15} {HOST_NAME}\n".encode()
    if not hosts.exists():
        hosts.write_bytes(line + SYSTEM_HOSTS.read_bytes())
        hosts.chmod(0o644)  # the application may switch to another user
    # The mount would not follow a renamed file, and a resolver could read a truncated file.
    with hosts.open("r+b") as file:
        file.write(line)


def launcher(hosts: Path) -> list[str]:
    """Return the arguments that precede a command, so that it sees `hosts` as /etc/hosts."""
    return [sys.executable, "-I", "-S", __file__, str(hosts)]


def why_unavailable() -> str | None:
    """Try to resolve the name in a namespace. Return why that is impossible, or None."""
    if sys.platform != "linux":
        return "a private hosts file needs Linux; run the harness in a Linux virtual machine"
    if not os.access(SYSTEM_HOSTS, os.R_OK):
        return f"{SYSTEM_HOSTS} is missing or unreadable; create it"
    with tempfile.TemporaryDirectory() as folder:
        hosts, address = Path(folder, "hosts"), "127.0.0.2"
        point_name(hosts, address)
        code = f"import socket; print(flush=True); print(socket.gethostbyname({HOST_NAME!r}))"
        command = [*launcher(hosts), sys.executable, "-I", "-S", "-c", code]
        probe = subprocess.run(command, capture_output=True, text=True, check=False)
    if not probe.stdout:
        return (
            f"{probe.stderr.strip()}; allow unprivileged user namespaces, or run with CAP_SYS_ADMIN"
        )
    if probe.stdout.strip() != address:
        return (
            "this machine's resolver ignores a private hosts file; turn off the hosts cache of "
            "nscd, and list `files` first for `hosts` in /etc/nsswitch.conf"
        )
    return None


def _mount_privately(hosts: str) -> None:
    """Mount a file over /etc/hosts for this process and its descendants. Raises `OSError`."""
    libc = ctypes.CDLL(None, use_errno=True)
    libc.mount.argtypes = [*[ctypes.c_char_p] * 3, ctypes.c_ulong, ctypes.c_void_p]

    def check(result: int) -> None:
        if result != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))

    # A user namespace is the second choice, because root would lose its privileges in it.
    if libc.unshare(CLONE_NEWNS) != 0:
        user, group = os.geteuid(), os.getegid()
        check(libc.unshare(CLONE_NEWUSER | CLONE_NEWNS))
        Path("/proc/self/setgroups").write_bytes(b"deny")
        Path("/proc/self/uid_map").write_bytes(b"%d %d 1" % (user, user))
        Path("/proc/self/gid_map").write_bytes(b"%d %d 1" % (group, group))
    # Without this step, the mount would propagate to the machine's namespace.
    check(libc.mount(None, b"/", None, MS_REC | MS_SLAVE, None))
    check(libc.mount(os.fsencode(hosts), bytes(SYSTEM_HOSTS), None, MS_BIND, None))


def main() -> None:
    hosts, *command = sys.argv[1:]
    try:
        _mount_privately(hosts)
    except OSError as e:
        sys.exit(f"cannot mount a private hosts file: {e.strerror}")
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # the program would inherit Python's SIG_IGN
        signal.signal(number, signal.SIG_DFL)
    try:
        os.execv(command[0], command)
    except OSError as e:
        sys.exit(f"cannot run {command[0]!r}: {e.strerror}")


if __name__ == "__main__":
    main()
