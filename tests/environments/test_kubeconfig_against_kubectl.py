"""For generated kubeconfig files, the harness sends the same request as kubectl, or none."""

import json
import os
import random
import shutil
import subprocess
from unittest import mock

import pytest
import yaml

from harness.environments.kubernetes.api import Selection, log_in, query
from harness.errors import HarnessError
from tests.conftest import skip_unless_available
from tests.support.exploration import seeds
from tests.support.kubernetes.mock_api import PLUGIN_API, KeyPair, MockApi, write_plugin

pytestmark = pytest.mark.real
SELECTION = Selection("staging", "shop", "a=b")
PRODUCTS = "eks", "gke", "aks", "aks-local", "kind", "k3s"


class Generator:
    """Writes files whose names collide. `is_ordinary` limits them to what products write."""

    def __init__(self, seed, root, servers, keys):
        self.random, self.is_ordinary = random.Random(seed), seed % 3 == 0
        self.root, self.servers, (self.server_keys, self.keys) = root, servers, keys
        self.product = PRODUCTS[seed // 3 % len(PRODUCTS)]

    def sometimes(self, probability):
        return not self.is_ordinary and self.random.random() < probability

    def unique(self):
        return f"v{self.random.getrandbits(32)}"

    def file(self, folder, text):
        (path := folder / self.unique()).write_text(text)
        return self.random.choice([str(path), path.name, f"../{folder.name}/./{path.name}"])

    def cluster(self, folder):
        *secure, plain = self.servers
        url = (plain if self.sometimes(0.08) else self.random.choice(secure)).url
        path = self.random.choice(["/", "/k8s/clusters/c-1"]) if self.sometimes(0.2) else ""
        trust = [
            {"certificate-authority-data": self.server_keys.embedded[0]},
            {"certificate-authority": self.file(folder, self.server_keys.certificate.read_text())},
            {"insecure-skip-tls-verify": True},
        ]
        extras = [
            *trust,
            {"certificate-authority-data": self.keys.embedded[0]},
            {"proxy-url": ""},
            {"tls-server-name": "127.0.0.1"},
            {"tls-server-name": "other.invalid"},
            {"disable-compression": True},
            {"server": plain.url, "proxy-url": plain.url},
            {"extensions": [{"name": f"{PLUGIN_API}/exec", "extension": {"audience": "a"}}]},
        ]
        fields = {
            "server": url + path,
            **trust[0 if self.is_ordinary else self.random.randrange(3)],
        }
        return fields | (self.random.choice(extras) if self.sometimes(0.3) else {})

    def plugin(self, folder, **fields):
        name, version = self.unique(), "v1" if self.sometimes(0.2) else "v1beta1"
        status = {"token": f"{name}-$1-$PROFILE", "expirationTimestamp": "2999-01-01T00:00:00Z"}
        if self.sometimes(0.2):
            status["clientCertificateData"] = self.keys.certificate.read_text()
            status["clientKeyData"] = self.keys.key.read_text()
        path, command = self.root / "bin" / name, name
        if self.sometimes(0.5):
            path, command = folder / name, f"./{name}"
        before = "exit 1" if self.sometimes(0.05) else 'echo "$KUBERNETES_EXEC_INFO" > "$HOME/info"'
        return {"exec": write_plugin(path, status, version, before) | {"command": command} | fields}

    def user(self, folder):
        certificate, key = self.keys.embedded
        pair = {"client-certificate-data": certificate, "client-key-data": key}
        profile = [{"name": "PROFILE", "value": self.unique()}]
        shapes = {
            "eks": lambda: self.plugin(folder, args=["--region", "a"], env=profile),
            "gke": lambda: self.plugin(folder, installHint="Install it", provideClusterInfo=True),
            "aks": lambda: self.plugin(
                folder,
                args=["get-token"],
                env=None,
                interactiveMode="IfAvailable",
                provideClusterInfo=False,
            ),
            "aks-local": lambda: {**pair, "token": self.unique()},
            "kind": lambda: pair,
            "k3s": lambda: pair,
            "token": lambda: {"token": self.unique()},
            "token file": lambda: {"tokenFile": self.file(folder, f"{self.unique()}\n")},
            "both tokens": lambda: shapes["token"]() | shapes["token file"](),
            "password": lambda: {"username": "admin", "password": self.unique()},
            "key files": lambda: {
                "client-certificate": self.file(folder, self.keys.certificate.read_text()),
                "client-key": self.file(folder, self.keys.key.read_text()),
            },
        }
        if self.is_ordinary:
            return shapes[self.product]()
        fields = {}
        for shape in self.random.sample(list(shapes), self.random.choice([0, *[1, 2] * 9])):
            fields |= shapes[shape]()
        if self.sometimes(0.4):
            scope = "y" if self.sometimes(0.05) else "z"  # kubectl reads a bare y as true
            others = {
                "as": self.unique(),
                "as-uid": "7",
                "as-groups": ["b", "a"],
                "as-user-extra": {"example.org/Scope": ["x", scope]},
            }
            fields |= {name: value for name, value in others.items() if self.sometimes(0.8)}
        return fields

    def context(self, folder):
        cluster, user = (self.random.choice(["default", "staging"]) for _ in range(2))
        return {"cluster": cluster, "user": user, "namespace": "other"}

    def kubeconfig(self, folder, is_complete):
        folder.mkdir(parents=True)
        config = {"apiVersion": "v1", "kind": "Config", "current-context": "default"}
        for kind in ("cluster", "user", "context"):
            count = 2 if is_complete else self.random.randrange(3)
            names = self.random.sample(["default", "staging"], count) * (1 + self.sometimes(0.01))
            items = [{"name": name, kind: getattr(self, kind)(folder)} for name in names]
            config[f"{kind}s"] = items or None
        text = json.dumps(config, indent="\t") if self.sometimes(0.3) else yaml.safe_dump(config)
        if self.sometimes(0.1):  # paths are relative to the link
            (folder / "config").symlink_to(self.root / self.unique())
        (folder / "config").write_text(text)
        return self.random.choice([str(folder / "config"), f"{folder.name}/config"])

    def variables(self):
        """Write the files, and return all environment variables."""
        self.kubeconfig(self.root / ".kube", True)
        (self.root / "empty").touch()
        files = [
            self.kubeconfig(self.root / f"f{i}", i == 0 and not self.sometimes(0.1))
            for i in range(self.random.randint(1, 3))
        ]
        files += self.random.sample(["", "empty", "missing", files[0]], self.random.randrange(3))
        self.random.shuffle(files)
        listed = self.random.choice(
            [{}, {"KUBECONFIG": ""}, *[{"KUBECONFIG": ":".join(files)}] * 9]
        )
        proxy = self.servers[-1].url  # never applies to loopback
        return {
            "HOME": str(self.root),
            "PATH": f"{self.root}/bin:{os.defpath}",
            "PROFILE": "outer",
            "HTTPS_PROXY": proxy,
            "ALL_PROXY": proxy,
            **listed,
        }


def send_with_kubectl(program, servers):
    def kubectl(*arguments):
        return subprocess.run(
            [program, "--context", SELECTION.context, *arguments],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=60,
        )

    # Without a server, kubectl would contact localhost:8080. This command sends no request.
    view = kubectl("config", "view", "--minify", "--output=jsonpath={.clusters[0].cluster.server}")
    if not view.stdout:
        return view.stderr
    (url,) = (each.url for each in servers if f"{view.stdout}/".startswith(f"{each.url}/"))
    prefix = view.stdout.removeprefix(url).rstrip("/")  # only --raw omits the server's path
    return kubectl("get", "--raw", f"{prefix}/api/v1/namespaces/shop/pods").stderr


def send_with_harness():
    try:
        query(SELECTION, log_in(SELECTION), lambda api: api.request("GET", "pods"))
    except HarnessError as e:
        return str(e)


def take_observations(servers, info):
    """Return the requests, and the KUBERNETES_EXEC_INFO that a plugin received."""
    requests = [each.requests.pop() for each in servers for _ in list(each.requests)]
    requests = [each for each in requests if "/version" not in each.path]  # kubectl's own check
    received = info.exists() and json.loads(info.read_text())
    info.unlink(missing_ok=True)
    return requests and [*requests, received]


@pytest.mark.soak
@pytest.mark.timeout(900)
def test_the_server_and_the_identity_are_those_of_kubectl(tmp_path_factory, monkeypatch):
    skip_unless_available(kubectl := shutil.which("kubectl"), "no kubectl: see tests/README.md")
    keys = [KeyPair(tmp_path_factory.mktemp("keys")) for _ in range(2)]
    all_seeds, same, stricter = seeds(3 * len(PRODUCTS), nightly=1200), 0, []
    with MockApi(*keys) as first, MockApi(*keys) as second, MockApi() as plain:
        servers = first, second, plain
        for seed in all_seeds:
            monkeypatch.chdir(root := tmp_path_factory.mktemp(f"seed-{seed}-"))
            generator = Generator(seed, root, servers, keys)
            with mock.patch.dict(os.environ, generator.variables(), clear=True):
                their_error = send_with_kubectl(kubectl, servers)
                theirs = take_observations(servers, root / "info")
                error = send_with_harness()
                ours = take_observations(servers, root / "info")
            assert ours == ([] if error else theirs), (root, error, their_error)
            assert not (error and generator.is_ordinary), (root, error)
            same += bool(ours)
            stricter += [error] if error and theirs else []
    print(f"{same} identical; only the harness refuses {len(stricter)}:", *stricter, sep="\n")
    assert same > 0.7 * len(all_seeds)
    assert len(stricter) < 0.05 * len(all_seeds)
