"""Replicas that a primary lists, and that its user did not name.

Whoever gives the address of a primary means the database, of which its replicas are a part: a write
that is lost there comes to light in the next failover. So they are looked at, too, where they can
be reached at the addresses that the primary knows; of the others the run says that nobody did.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping, Sequence

from harness.errors import Unreachable, UsageError
from harness.host import Address
from harness.inputs.addresses import shown
from harness.inputs.credentials import Credentials
from harness.printing import echo
from targets.control import fields
from targets.replicated.discovery import asker

Said = Mapping[str, str]  # fields of INFO
_REPLICA = re.compile(r"slave\d+")


def with_replicas(given: Sequence[Address], credentials: Credentials) -> list[Address]:
    """Return the addresses of servers, and of those that replicate from them, directly or not."""
    found = {address: _info(address, credentials) for address in given}
    runs = {said["run_id"] for said in found.values() if "run_id" in said}
    queue = list(found)
    while queue:
        of = queue.pop(0)
        for address in replicas_of(found[of]):
            said = {} if address in found else _info(address, credentials)
            same = said.get("master_replid", "") == found[of].get("master_replid")
            if said.get("role") != "slave" or not same or said.get("run_id") in runs:
                continue  # given by another name, or somebody else's behind the same address
            echo(f"also testing {shown(address)}, a replica of {shown(of)}", err=True)
            found[address] = said
            runs.add(said.get("run_id", ""))
            queue.append(address)
    return list(found)


def replicas_of(said: Said) -> Iterator[Address]:
    """Yield the addresses of the replicas that follow a server. Programs that only copy the stream
    have no port."""
    for name, text in said.items():
        if _REPLICA.fullmatch(name):
            its = dict(part.partition("=")[::2] for part in text.split(","))
            if its.get("state") == "online" and its.get("port", "0") != "0":
                yield its["ip"], int(its["port"])


def unlooked(said: Mapping[str, Said], addresses: Mapping[str, Address]) -> dict[Address, str]:
    """Return the replicas at which nobody looks, with the node that lists them. `said`: what nodes
    say of their replication; `addresses`: where they are reached, which may be other addresses than
    those that they know of each other."""
    known = set(addresses.values())
    left = {a: node for node, its in said.items() for a in replicas_of(its) if a not in known}
    listed = {a for its in said.values() for a in replicas_of(its)}
    histories = {its.get("master_replid") for its in said.values() if its.get("role") == "master"}
    for node, its in said.items():
        follows = its.get("master_host", ""), int(its.get("master_port", 0))
        linked = its.get("master_link_status") == "up" and its.get("master_replid") in histories
        if linked and follows not in left and addresses[node] not in listed and left:
            left.pop(_likeliest(left, addresses[node]))
    return left


def _likeliest(left: Mapping[Address, str], own: Address) -> Address:
    """Return the address by which a node is listed that is not listed by its own."""
    return next((address for address in left if address[1] == own[1]), next(iter(left)))


def _info(address: Address, credentials: Credentials) -> dict[str, str]:
    """Return what a server says of itself; nothing if it does not answer."""
    with contextlib.suppress(Unreachable, UsageError):
        ask = asker(address, credentials)
        return fields(ask("INFO", "server")) | fields(ask("INFO", "replication"))
    return {}
