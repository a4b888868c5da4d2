"""The ports of local servers stay reserved during a run."""

import os
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from harness.environments import ports
from harness.environments.ports import LOOPBACK, PortReservations


def test_two_runs_never_get_the_same_port(tmp_path: Path) -> None:
    """This also holds for runs with different temporary folders.

    Such runs belong to another user, or to a container that shares the network.
    """
    one, other = PortReservations(), PortReservations()
    try:
        taken = [one.take() for _ in range(5)] + [other.take() for _ in range(5)]
        assert len(set(taken)) == 10
        with pytest.raises(OSError, match="in use"):
            other.take(taken[0])
        code = "from harness.environments import ports; print(ports.PortReservations().take())"
        env = {**os.environ, "TMPDIR": str(tmp_path)}
        shown = subprocess.run(
            [sys.executable, "-c", code], capture_output=True, text=True, env=env, check=True
        ).stdout
        assert int(shown) not in taken
    finally:
        one.close()
        other.close()


def test_ports_are_outside_the_ephemeral_range() -> None:
    low, high = ports._ephemeral_range()
    held = PortReservations()
    assert not low <= held.take() <= high
    held.close()


def test_a_port_with_a_listener_cannot_be_reserved() -> None:
    with socket.socket() as s:
        s.bind((LOOPBACK, 0))
        s.listen()
        with pytest.raises(OSError, match="in use"):
            PortReservations().take(s.getsockname()[1])


def test_a_port_is_free_again_when_its_run_has_ended() -> None:
    held = PortReservations()
    port = held.take()
    held.close()
    again = PortReservations()
    assert again.take(port) == port
    again.close()


def test_a_port_with_lingering_connections_is_not_chosen() -> None:
    earlier, later = PortReservations(), PortReservations()
    port = earlier.take()
    with (
        socket.create_server((LOOPBACK, port)) as server,
        socket.create_connection((LOOPBACK, port)) as client,
    ):
        server.accept()[0].close()  # the side that closes first enters TIME_WAIT
        assert client.recv(1) == b""
    earlier.close()
    try:
        for _ in range(20):
            with socket.socket() as without_reuse:
                without_reuse.bind((LOOPBACK, later.take()))
    finally:
        later.close()
