"""Finds out what the cluster allows, without changing anything."""

import base64
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from typing import Any, Final

from harness.environments.kubernetes.api import Api, ApiError
from harness.environments.kubernetes.network import provide_container
from harness.environments.kubernetes.objects import Pod
from harness.errors import UsageError
from harness.inputs.deployment_options import Place

# A WebSocket begins with a GET request, and newer API servers also require `create` for it.
PERMISSIONS: Final[Mapping[str, Sequence[str]]] = {
    "attach": ("list pods", "watch pods", "get pods/log", "list events", "list services"),
    "port-forward": ("get pods/portforward", "create pods/portforward"),
    "delete-pod": ("delete pods",),
    "evict": ("create pods/eviction",),
    "partition": ("patch pods/ephemeralcontainers", "get pods/exec", "create pods/exec"),
}
SECRET_OPTIONS: Final = {
    "password": "--password-secret",
    "sentinel_password": "--sentinel-password-secret",
}


async def why_forbidden(
    api: Api, action: str, pods: Sequence[Pod] = (), image: str | None = None
) -> str | None:
    """Return why an action of `PERMISSIONS` is impossible on some pods, or None."""
    if missing := [each for each in PERMISSIONS[action] if not await _is_allowed(api, each, pods)]:
        return (
            f"context {api.selection.context} lacks the permission to {', '.join(missing)} in "
            f"namespace {api.selection.namespace}; add it to your Role"
        )
    for pod in pods:
        try:
            if reason := await _dry_run(api, action, pod, image):
                return reason
        except ApiError as e:
            if not e.status:
                raise
            # The pod has been replaced, or its disruption budget is exhausted for now.
            passing = HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT, HTTPStatus.TOO_MANY_REQUESTS
            if e.status not in passing:
                return f"the cluster refuses it: {e}"
    return None


async def _is_allowed(api: Api, permission: str, pods: Sequence[Pod]) -> bool:
    verb, path = permission.split()
    resource, _, subresource = path.partition("/")
    attributes = {
        "namespace": api.selection.namespace,
        "verb": verb,
        "resource": resource,
        "subresource": subresource,
        "name": pods[0].name if pods else "",
    }
    review = await api.request(
        "POST",
        "selfsubjectaccessreviews",
        version="authorization.k8s.io/v1",
        namespace=None,
        json={"spec": {"resourceAttributes": attributes}},
    )
    return bool(review["status"]["allowed"])


async def _dry_run(api: Api, action: str, pod: Pod, image: str | None) -> str | None:
    """Submit a fault to the cluster's admission control, or return why the harness refuses it."""
    if action == "partition":
        if pod.spec.host_network:
            return f"pod {pod.name} uses its node's network, so rules would affect other pods"
        if not image:
            return "it adds an ephemeral container to each pod; pass an --image with sh and nft"
        await provide_container(api, pod, image, dry_run=True)
    elif action in ("delete-pod", "evict"):
        if not pod.controller:
            return f"pod {pod.name} has no controller, so nothing would replace it"
        await api.remove_pod(pod, evict=action == "evict", dryRun=["All"])
    return None


async def running_pods(api: Api) -> list[Pod]:
    """Return the selected pods. Raises `UsageError` unless there are some, and all are running."""
    pods = [pod for pod in (await api.list_pods())[0] if not pod.has_ended]
    _, namespace, selector = api.selection
    if not pods:
        raise UsageError(f"--label {selector} selects no running pod in namespace {namespace}")
    for pod in pods:
        if pod.is_deleted or pod.status.phase != "Running" or not pod.ips:
            state = "terminating" if pod.is_deleted else "not running"
            raise UsageError(f"pod {pod.name} is {state}; wait until the deployment is ready")
    return pods


async def read_secrets(api: Api, place: Place) -> dict[str, Any]:
    """Return the passwords that the options refer to, by field of `Credentials`."""
    passwords = {}
    for field, flag in SECRET_OPTIONS.items():
        if reference := getattr(place, f"{field}_secret"):
            name, _, key = reference.partition(":")
            if not name or not key or "/" in name:
                raise UsageError(f"{flag} {reference}: expected NAME:KEY, such as redis:password")
            data = (await api.request("GET", f"secrets/{name}")).get("data", {})
            if key not in data:
                raise UsageError(f"{flag} {reference}: no such key; choose from: {', '.join(data)}")
            passwords[field] = base64.b64decode(data[key]).decode(errors="surrogateescape")
    return passwords


def newline_warnings(passwords: Mapping[str, str]) -> dict[str, str]:
    """Return a warning for each password of `read_secrets` that ends in a newline."""
    return {
        field: f"the Secret of {SECRET_OPTIONS[field]} ends in a newline, which a server's "
        "start-up script may strip; if so, store the password without it (echo -n)"
        for field, password in passwords.items()
        if password.endswith("\n")
    }


async def examine(api: Api, place: Place) -> list[tuple[str, bool, str]]:
    """Return the findings of `harness doctor`."""
    pods = await running_pods(api) if await _is_allowed(api, "list pods", ()) else []
    findings = [
        ("destination", True, api.destination),
        ("pods", bool(pods), ", ".join(pod.name for pod in pods) or "cannot be listed"),
    ]
    for action, permissions in PERMISSIONS.items():
        reason = await why_forbidden(api, action, pods, place.image)
        findings.append((action, reason is None, reason or ", ".join(permissions)))
    try:
        passwords = await read_secrets(api, place)
        warnings = newline_warnings(passwords)
        findings += [(SECRET_OPTIONS[f], True, warnings.get(f, "readable")) for f in passwords]
    except (ApiError, UsageError) as e:
        findings.append(("Secret", False, str(e)))
    return findings
