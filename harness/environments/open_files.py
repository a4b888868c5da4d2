"""Lists the files and sockets that local servers hold open. Without /proc, it finds none."""

import contextlib
import os


def open_files(pid: int) -> dict[str, str]:
    """Return the target of each file descriptor: a path, or a name such as `socket:[INODE]`."""
    found = {}
    with contextlib.suppress(OSError):  # the process has exited, or is another user's
        folder = os.open(f"/proc/{pid}/fd", os.O_RDONLY)
        try:
            for descriptor in os.listdir(folder):
                try:
                    found[descriptor] = os.readlink(descriptor, dir_fd=folder)
                except FileNotFoundError:  # it was closed meanwhile
                    continue
        finally:
            os.close(folder)
    return found


def socket_inodes(pid: int) -> dict[int, int]:
    """Return the descriptors of a process's sockets, by inode."""
    files = open_files(pid).items()
    return {int(name[8:-1]): int(fd) for fd, name in files if name.startswith("socket:[")}
