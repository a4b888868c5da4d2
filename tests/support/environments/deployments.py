"""Prepares each registered environment for a run, so that a test can take it as a parameter."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

import pytest

from tests.conftest import DOCKER, MACHINE
from tests.support.environments.compose import start_preloaded_project
from tests.support.environments.ssh_services import hosts_snapshot, settled_snapshot
from tests.support.kubernetes.cluster import IMAGE
from tests.support.leftovers import snapshot

KUBERNETES = "kubernetes"
GROUPS = {KUBERNETES: KUBERNETES, "docker": DOCKER, "docker-attached": DOCKER}


@dataclass
class Deployment:
    """An environment, and how to run the harness in it.

    Attributes:
        options: The command-line options that select the environment.
        observe: Returns a snapshot of the resources that a run must restore. None outside the
            groups `machine` and `docker`, where other tests change these resources concurrently.
        prefix: A command that wraps the harness, e.g. to enter a network namespace.
        env: Additional environment variables.
    """

    name: str
    options: Sequence[str]
    observe: Callable[[], dict[str, object]] | None = None
    prefix: Sequence[str] = ()
    env: dict[str, str] = field(default_factory=dict)


def case(environment: str, *values: object, soak: bool = False, **options):
    """Return the parameters of a test in an environment, with the marks that this requires.

    The fixture `deployment` requests its fixtures too late for `tests/conftest.py` to add marks.
    """
    marks = [pytest.mark.system if environment == "simulated" else pytest.mark.real]
    if environment not in ("simulated", "local", "external"):
        marks.append(pytest.mark.xdist_group(GROUPS.get(environment, MACHINE)))
    if soak:
        marks.append(pytest.mark.soak)
    return pytest.param(environment, *values, marks=marks, **options)


@pytest.fixture
def deployment(environment: str, request: pytest.FixtureRequest) -> Deployment:
    """The environment that the test's parameter `environment` names.

    Environments that attach to running servers get a Redis primary with two replicas.
    """
    fixture, options = request.getfixturevalue, ["--env", environment]
    observe = partial(snapshot, folders=[fixture("tmp_path")])
    match environment:
        case "external":
            return Deployment(environment, ["--nodes", fixture("servers").nodes])
        case "netns":
            fixture("namespaces")
            return Deployment(environment, options, observe)
        case "ssh" | "ssh-service":
            ssh = fixture("ssh")
            options = ["--env", "ssh", *ssh.options]
            if environment == "ssh-service":
                fixture("services")
                options += ["--service", "redis"]
            settled_snapshot(ssh)
            return Deployment(environment, options, partial(hosts_snapshot, ssh))
        case "docker" | "docker-attached":
            engine = fixture("engine")
            if environment == "docker-attached":
                start_preloaded_project(engine, "attached")
                options = ["--env", "docker", "--compose-project", "attached"]
            observe = partial(observe, client=engine.client())
            return Deployment(environment, options, observe, engine.prefix, engine.env)
        case "kubernetes":
            namespace = fixture("kubernetes")
            namespace.deploy("replication")
            options = [*namespace.options(), "--image", IMAGE]
            return Deployment(environment, options, prefix=namespace.cluster.prefix)
    return Deployment(environment, options)
