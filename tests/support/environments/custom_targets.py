"""Creates a database from the text of a target description."""

from harness import EnvironmentOptions, TargetOptions
from harness.environments.local import LocalEnvironment
from harness.inputs.description_file import read_description
from targets.custom.target import CustomDatabase


class FixedAddresses(LocalEnvironment):
    """An environment that is never opened, and whose processes all count as running."""

    def control_address(self, process, port="client"):
        return process, 1 + (port != "client")

    def address(self, process, *, seen_from, port="client"):
        return f"to-{process}", 3 + (port != "client")

    async def state(self, process):
        return "running"


def describe(folder, text):
    (folder / "db.toml").write_text(f"[database]\n{text}\n")
    return read_description(str(folder / "db.toml"))


def database_of(folder, text, nodes=3, **options):
    env = FixedAddresses(EnvironmentOptions(nodes=nodes, run_dir=folder))
    return CustomDatabase(env, TargetOptions(description=describe(folder, text), options=options))
