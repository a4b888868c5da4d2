"""The harness uses the engine that the `docker` command would use, or refuses."""

import hashlib
import json
import random
import shutil
import subprocess
from pathlib import Path
from unittest import mock

import pytest

from harness.cli import doctor
from harness.environments.docker import clean, context
from harness.environments.docker.engine import clean_command, connect
from harness.errors import UsageError
from tests.conftest import skip_unless_available
from tests.environments.conftest import Refused
from tests.support.exploration import SEED, amount


@pytest.fixture(autouse=True)
def sdk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> mock.Mock:
    """Hide the machine's Docker settings, and replace the SDK's function that connects."""
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("HOST", "CONTEXT", "CONFIG", "TLS", "TLS_VERIFY", "CERT_PATH"):
        monkeypatch.delenv(f"DOCKER_{name}", raising=False)
    monkeypatch.setattr("docker.from_env", from_env := mock.Mock())
    return from_env


def use_context(folder: Path, name: str, address: str) -> None:
    meta = folder / "contexts" / "meta" / hashlib.sha256(name.encode()).hexdigest()
    meta.mkdir(parents=True)
    content = {"Name": name, "Metadata": {}, "Endpoints": {"docker": {"Host": address}}}
    (meta / "meta.json").write_text(json.dumps(content))
    (folder / "config.json").write_text(json.dumps({"currentContext": name}))


@pytest.mark.real
def test_the_engine_is_that_of_the_docker_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    skip_unless_available(shutil.which("docker") is not None, "the client of Docker is missing")
    rng, names = random.Random(SEED or 1), ["one", "two", "missing", "default", ""]
    folders = [tmp_path / ".docker", tmp_path / "other"]
    for folder in folders:
        for name in names[:2]:
            use_context(folder, name, f"unix:///none/{folder.name}/{name}.sock")
    for _ in range(amount(60, 500)):
        for file in (folder / "config.json" for folder in folders):
            text = json.dumps({"currentContext": rng.choice(names)})
            variants = [text, text, text.lower(), f" {text}x", text[:-1], "{}", ""]
            file.write_text(rng.choice(variants))
            if rng.random() < 0.2:
                file.unlink()
        monkeypatch.setenv("DOCKER_CONFIG", rng.choice(["", str(folders[1])]))
        monkeypatch.setenv("DOCKER_CONTEXT", rng.choice(["", rng.choice(names)]))
        monkeypatch.setenv("DOCKER_HOST", "unix:///none/host.sock" if rng.random() < 0.2 else "")
        # This command only reads files.
        inspect = ["docker", "context", "inspect", "--format", "{{.Endpoints.docker.Host}}"]
        done = subprocess.run(inspect, capture_output=True, text=True, check=False)
        if done.returncode:
            with pytest.raises(UsageError, match="'missing' is missing"):
                context.current_engine()
        else:
            assert context.current_engine().address == done.stdout.strip()


@pytest.mark.system
@pytest.mark.parametrize(
    "options",
    ["--compose-project shop", "--label a=b", "--compose-project shop --application-service web"],
)
def test_a_run_refuses_the_context_of_another_engine(
    options: str, refused: Refused, sdk: mock.Mock, tmp_path: Path
) -> None:
    use_context(tmp_path / ".docker", "staging", "ssh://me:secret@staging.invalid")
    code, line = refused(*options.split())
    assert code == 254
    assert f"DOCKER_HOST=ssh://me@staging.invalid or DOCKER_HOST={context.DEFAULT_ADDRESS}" in line
    assert "secret" not in line
    assert not sdk.called


def test_doctor_and_restoring_refuse_it_too(
    sdk: mock.Mock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    use_context(tmp_path / ".docker", "staging", "unix:///none/staging.sock")
    monkeypatch.setattr("sys.argv", ["clean", "restore", "table", "{}"])
    for action in (doctor._check_docker, clean.main):
        with pytest.raises(UsageError, match="context 'staging' names the engine"):
            action()
    assert not sdk.called
    monkeypatch.setenv("DOCKER_HOST", "unix:///none/chosen.sock")
    assert context.engine_to_attach().address == "unix:///none/chosen.sock"


def test_a_context_may_name_the_default_engine_by_a_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(context, "DEFAULT_ADDRESS", f"unix://{tmp_path}/docker.sock")
    (tmp_path / "link").symlink_to(tmp_path / "docker.sock")
    use_context(tmp_path / ".docker", "local", f"unix://{tmp_path}/link")
    assert context.engine_to_attach().context == "local"


def test_a_later_context_does_not_redirect_a_run(sdk: mock.Mock, tmp_path: Path) -> None:
    engine = context.engine_to_attach()
    use_context(tmp_path / ".docker", "staging", "unix:///none/staging.sock")
    connect(engine)
    assert sdk.call_args.kwargs["environment"]["DOCKER_HOST"] == context.DEFAULT_ADDRESS
    assert f"DOCKER_HOST={context.DEFAULT_ADDRESS}" in clean_command(engine, "restore")
