"""Resolves a context of the kubeconfig by kubectl's rules, and refuses what it cannot honour.

No error message quotes a value that may be a secret.
"""

import contextlib
import ipaddress
import json
import os
import re
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple
from urllib.parse import urlsplit

import msgspec
import yaml  # type: ignore[import-untyped]
from msgspec import Struct, field

from harness.errors import UsageError
from harness.inputs.files import read_bounded

PLUGIN_API: Final = "client.authentication.k8s.io"
YAML_TAG: Final = "tag:yaml.org,2002:"


class Cluster(Struct, rename="kebab", forbid_unknown_fields=True, omit_defaults=True):
    server: str
    tls_server_name: str = ""
    insecure_skip_tls_verify: bool = False
    certificate_authority: str = ""
    certificate_authority_data: bytes = b""
    proxy_url: str = ""
    disable_compression: bool = False
    extensions: list[dict[str, Any]] = []


class Variable(Struct):
    name: str
    value: str | None = None


class Plugin(Struct, rename="camel", forbid_unknown_fields=True):
    command: str
    api_version: str
    args: list[str] = []
    env: list[Variable] = []
    install_hint: str = ""
    provide_cluster_info: bool = False
    interactive_mode: Literal["Never", "IfAvailable", "Always"] | None = None


class AuthProvider(Struct):
    name: str
    config: dict[str, str] = {}


class User(Struct, rename="kebab", forbid_unknown_fields=True):
    client_certificate: str = ""
    client_certificate_data: bytes = b""
    client_key: str = ""
    client_key_data: bytes = b""
    token: str = ""
    token_file: str = field(default="", name="tokenFile")
    username: str = ""
    password: str = ""
    plugin: Plugin | None = field(default=None, name="exec")
    auth_provider: AuthProvider | None = None
    as_user: str = field(default="", name="as")
    as_uid: str = ""
    as_groups: list[str] = []
    as_user_extra: dict[str, list[str]] = {}
    extensions: list[Any] = []

    @property
    def methods(self) -> list[str]:
        """The kinds of credentials that the user has, apart from a plugin."""
        kinds = {
            "client certificate": self.client_certificate or self.client_certificate_data,
            "token": self.token or self.token_file,
            "password": self.username,
            "OIDC token": self.auth_provider,
        }
        return [name for name, is_present in kinds.items() if is_present]


class Context(NamedTuple):
    """A resolved context. Its paths are absolute, and `user` has only the credentials to send."""

    cluster: Cluster
    proxy: str | None
    user_name: str
    user: User

    @property
    def identity(self) -> str:
        """A description of the user, without secrets."""
        user = self.user
        methods = [f"plugin {Path(user.plugin.command).name}"] if user.plugin else user.methods
        text = f"user {self.user_name} ({' and '.join(methods)})" if methods else "no credentials"
        groups = f" in {', '.join(user.as_groups)}" if user.as_groups else ""
        return f"{text} as {user.as_user}{groups}" if user.as_user else text


class _References(Struct):
    cluster: str
    user: str = ""


class _File(Struct, rename="camel"):
    api_version: Literal["v1"] = "v1"
    kind: Literal["Config"] = "Config"
    clusters: list[dict[str, Any]] = []
    users: list[dict[str, Any]] = []
    contexts: list[dict[str, Any]] = []


class _Entry(NamedTuple):
    """A cluster, user or context, with the file that defines it."""

    file: str
    title: str
    fields: Any

    def error(self, problem: str) -> UsageError:
        return UsageError(f"{self.file}: {self.title}: {problem}")

    def parse[T](self, kind: type[T]) -> T:
        try:
            return msgspec.convert(_normalized(self.fields), kind)
        except msgspec.ValidationError as e:
            raise self.error(f"{e}; correct the field, or remove it if it is unknown") from None

    def check_types(self, kind: type) -> None:
        """kubectl rejects a wrong type even in an unused entry, but no missing or unknown field."""
        try:
            msgspec.convert(_normalized(self.fields), kind)
        except msgspec.ValidationError as e:
            if str(e).startswith(("Expected", "Invalid base64")):
                raise self.error(f"{e}; correct the field") from None

    def path(self, path: str) -> str:
        if not path or os.path.isabs(path):
            return path
        return os.path.abspath(os.path.join(os.path.dirname(self.file), path))


def resolve(name: str) -> Context:
    """Return the context that `kubectl --context NAME` uses. Raises `UsageError`."""
    listed = os.environ.get("KUBECONFIG")
    files = listed.split(os.pathsep) if listed else [os.path.expanduser("~/.kube/config")]
    entries: dict[tuple[str, str], _Entry] = {}
    for file in filter(None, files):
        entries = _read_entries(file) | entries  # the first definition wins, as a whole

    def find(kind: str, name: str) -> _Entry:
        if (kind, name) not in entries:
            known = ", ".join(sorted(each for its_kind, each in entries if its_kind == kind))
            advice = f"choose from: {known}" if known else "set KUBECONFIG to a file that has it"
            raise UsageError(f"no {kind} {name} in {listed or files[0]}; {advice}")
        return entries[kind, name]

    references = find("context", name).parse(_References)
    cluster = _cluster(find("cluster", references.cluster))
    user = _user(find("user", references.user)) if references.user else User()
    if urlsplit(cluster.server).scheme == "http":  # kubectl sends credentials only over TLS
        user = User(
            as_user=user.as_user,
            as_uid=user.as_uid,
            as_groups=user.as_groups,
            as_user_extra=user.as_user_extra,
        )
    elif not user.methods and not user.plugin:
        raise find("context", name).error("it has no credentials; log in to the cluster")
    proxy = cluster.proxy_url or _proxy_from_environment(cluster.server)
    if proxy and not _is_url(proxy, "http", "https", "socks5"):
        raise UsageError("set proxy-url or HTTPS_PROXY to an http://, https:// or socks5:// URL")
    if proxy and cluster.tls_server_name:  # httpx would verify the URL's host instead
        raise UsageError("tls-server-name is not supported with a proxy; remove one of them")
    return Context(cluster, proxy, references.user, user)


class _Loader(yaml.SafeLoader):  # type: ignore[misc]
    """Parses YAML as kubectl does, where the two parsers differ."""

    bool_values = yaml.SafeLoader.bool_values | {"y": True, "n": False}
    yaml_constructors = yaml.SafeLoader.yaml_constructors | {
        f"{YAML_TAG}timestamp": yaml.SafeLoader.construct_yaml_str
    }

    def flatten_mapping(self, node: Any) -> None:
        for key, _ in node.value[1:]:
            if key.tag == f"{YAML_TAG}merge":  # only in kubectl does it override earlier keys
                problem = "<< is ambiguous unless it is the first key"
                raise yaml.MarkedYAMLError(problem=problem, problem_mark=key.start_mark)
        super().flatten_mapping(node)


_Loader.add_implicit_resolver(f"{YAML_TAG}bool", re.compile("[yYnN]$"), "yYnN")


def _read_document(file: str) -> Any:
    try:
        data = read_bounded(file)
        with contextlib.suppress(ValueError):  # PyYAML rejects JSON that is indented with tabs
            return json.loads(data)
        return next(yaml.load_all(data, _Loader), None)
    except FileNotFoundError:
        return None
    except OSError as e:
        raise UsageError(f"cannot read {file}: {e.strerror}") from None
    except yaml.MarkedYAMLError as e:
        problem = re.sub(r"(alias|tag|handle) ['\"].*", r"\1", e.problem)
        if e.context_mark and e.context_mark.line != e.problem_mark.line:
            problem += f" (in the item that begins on line {e.context_mark.line + 1})"
        raise UsageError(f"{file}, line {e.problem_mark.line + 1}: {problem}") from None
    except yaml.YAMLError, ValueError:
        raise UsageError(f"{file} is not a YAML file; correct it, or set KUBECONFIG") from None


def _read_entries(file: str) -> dict[tuple[str, str], _Entry]:
    """Return the definitions in a file, by kind and name."""
    config = _Entry(file, "not a kubeconfig", _read_document(file) or {}).parse(_File)
    entries = {}
    for kind, fields, items in (
        ("cluster", Cluster, config.clusters),
        ("user", User, config.users),
        ("context", _References, config.contexts),
    ):
        for item in items:
            name = item.get("name", "")
            entry = _Entry(file, f"{kind} {name}", item.get(kind) or {})
            if not isinstance(name, str):
                raise entry.error("the name is not a string; put it in quotes")
            if (kind, name) in entries:
                raise entry.error("it is defined twice; remove one definition")
            entry.check_types(fields)
            entries[kind, name] = entry
    return entries


def _normalized(value: Any) -> Any:
    """Drop empty fields, and the line breaks in Base64, both of which kubectl ignores."""
    if not isinstance(value, dict):
        return value
    return {
        key: re.sub("[\r\n]", "", each)
        if str(key).endswith("-data") and isinstance(each, str)
        else _normalized(each)
        for key, each in value.items()
        if each not in (None, "")
    }


def _is_url(text: str, *schemes: str) -> bool:
    try:
        url = urlsplit(text)
        return url.scheme in schemes and bool(url.hostname) and url.port != 0
    except ValueError:
        return False


def _cluster(entry: _Entry) -> Cluster:
    cluster = entry.parse(Cluster)
    if not _is_url(cluster.server, "https", "http") or re.search(r"[@?#\s]", cluster.server):
        raise entry.error("write the server as https://HOST[:PORT][/PATH]")
    path = entry.path(cluster.certificate_authority)
    trust = path, cluster.certificate_authority_data, cluster.insecure_skip_tls_verify
    if sum(map(bool, trust)) > 1:
        raise entry.error(
            "keep only one of certificate-authority, certificate-authority-data and "
            "insecure-skip-tls-verify"
        )
    if path:
        try:
            data = read_bounded(path)
        except OSError as e:
            raise entry.error(f"cannot read {path}: {e.strerror}") from None
        if not data:
            raise entry.error(f"the certificate-authority {path} is empty")
        cluster.certificate_authority, cluster.certificate_authority_data = "", data
    return cluster


def _user(entry: _Entry) -> User:
    user = entry.parse(User)
    provider, plugin = user.auth_provider, user.plugin
    certificates = bool(user.client_certificate) + bool(user.client_certificate_data)
    keys = bool(user.client_key) + bool(user.client_key_data)
    if certificates != keys or keys > 1:
        raise entry.error("set one client-certificate and one client-key, each as a file or data")
    if len(user.methods) - certificates > 1 or (provider and plugin):
        raise entry.error("keep only one of token, username, auth-provider and exec")
    if user.password and not user.username:
        raise entry.error("password requires username")
    if (user.as_uid or user.as_groups or user.as_user_extra) and not user.as_user:
        raise entry.error("as-uid, as-groups and as-user-extra require `as`")
    if provider and (provider.name != "oidc" or "id-token" not in provider.config):
        raise entry.error("auth-provider must be oidc with an id-token; use an exec plugin instead")
    if plugin:
        if plugin.api_version not in (f"{PLUGIN_API}/v1", f"{PLUGIN_API}/v1beta1"):
            raise entry.error(f"set the apiVersion of exec to {PLUGIN_API}/v1 or v1beta1")
        if plugin.api_version.endswith("/v1") and not plugin.interactive_mode:
            raise entry.error("exec requires interactiveMode, such as IfAvailable")
        if os.sep in plugin.command:
            plugin.command = entry.path(plugin.command)
    if user.methods:
        user.plugin = None  # kubectl prefers any other credentials
    user.client_certificate = entry.path(user.client_certificate)
    user.client_key, user.token_file = entry.path(user.client_key), entry.path(user.token_file)
    return user


def _proxy_from_environment(server: str) -> str | None:
    """Apply Go's rules. Unlike httpx, Go exempts loopback and subnets, and ignores ALL_PROXY."""

    def variable(name: str) -> str:
        return os.environ.get(name.upper()) or os.environ.get(name, "")

    url = urlsplit(server)
    host, port = url.hostname or "", url.port or (443 if url.scheme == "https" else 80)

    def is_exempt(pattern: str) -> bool:
        pattern = pattern.strip().removesuffix(f":{port}").strip("[]")
        with contextlib.suppress(ValueError):
            return ipaddress.ip_address(host) in ipaddress.ip_network(pattern, strict=False)
        is_subdomain = host.endswith(f".{pattern.lstrip('*.')}") and not host[-1].isdigit()
        return pattern in ("*", host) or (bool(pattern) and is_subdomain)

    proxy = variable(f"{url.scheme}_proxy")
    exemptions = "127.0.0.0/8", "::1", *variable("no_proxy").lower().split(",")
    if not proxy or host == "localhost" or any(map(is_exempt, exemptions)):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"
