"""Starts a user's Redis application or driver without the addresses of other databases."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from harness.inputs.password_command import PasswordCommand
from harness.plugins.applications.proxy.private_hosts import launcher
from harness.plugins.applications.running.variables import users_environment
from harness.running.execution.user_program import Guard, UserProgram

# Netty, the resolver of Lettuce and Redisson, otherwise reads the hosts file only once, and a
# correct client would seem to cache the address forever. The interval is in ns.
NETTY_REFRESH_OPTION: Final = "-Dio.netty.hostsFileRefreshInterval=1000000"


class Program(UserProgram):
    """A program that finds Redis through `variables`, which extend the user's environment."""

    def __init__(
        self,
        command: str,
        log: Path,
        variables: Mapping[str, str],
        guard: Guard,
        flag: str = "--application",
    ) -> None:
        environment = {**users_environment(), **variables}
        super().__init__(command, log, environment, guard, flag, variables.get("REDIS_PASSWORD"))
        self._command: PasswordCommand | None = None
        self._current_variables: Callable[[], Mapping[str, str]] = dict

    def use_password_command(
        self, command: PasswordCommand, variables: Callable[[], Mapping[str, str]]
    ) -> None:
        """Pass the current password to each run of the program."""
        self._command, self._current_variables = command, variables

    async def run(self) -> int:
        if self._command and await self._command.settled() != self._env.get("REDIS_PASSWORD"):
            self._env |= self._current_variables()
        return await super().run()

    def use_hosts_file(self, hosts: Path) -> None:
        """Make the program and its descendants resolve names with a private hosts file."""
        self._argv = [*launcher(hosts), *self._argv]
        options = self._env.get("JAVA_TOOL_OPTIONS", "")
        self._env["JAVA_TOOL_OPTIONS"] = f"{NETTY_REFRESH_OPTION} {options}".strip()
