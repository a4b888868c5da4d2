"""A connection that its client has abandoned must not delay the fault proxy."""

import os
import socket
import sys

import pytest

from harness.environments.fault_proxy.callers import identify_caller
from harness.environments.ports import LOOPBACK
from harness.environments.process_tree import ProcessTree


@pytest.mark.skipif(sys.platform != "linux", reason="needs Linux's socket tables")
def test_no_process_is_searched_for_the_owner_of_a_closed_socket() -> None:
    groups = {os.getpid(): "n1"}
    with socket.create_server((LOOPBACK, 0)) as listener:
        with socket.create_connection(listener.getsockname()) as client:
            ends = client.getsockname(), client.getpeername()
            assert identify_caller(*ends, groups) == "n1"
        trees = iter([ProcessTree(os.getpid())])
        assert identify_caller(*ends, groups, trees) is None
        assert list(trees), "the process trees were searched"
