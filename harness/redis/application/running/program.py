"""Starts a user's Redis application or driver without the addresses of other databases."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from harness.redis.application.running.variables import users_environment
from harness.running.execution.user_program import FLAG, Guard, UserProgram
from harness.running.execution.user_program import find_executable as find_executable


class Program(UserProgram):
    """A program that finds Redis through `variables`, which extend the user's environment."""

    def __init__(
        self, command: str, log: Path, variables: Mapping[str, str], guard: Guard, flag: str = FLAG
    ) -> None:
        environment = {**users_environment(), **variables}
        super().__init__(command, log, environment, guard, flag, variables.get("REDIS_PASSWORD"))
