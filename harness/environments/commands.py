"""The output limit and the errors that all implementations of `CanExecute` share."""

from harness.environments.protocol import MAX_OUTPUT_BYTES, CommandResult, ProcessSpec
from harness.errors import EnvironmentFailed


class Output:
    """Collects the end of a command's output, which is where programs report errors."""

    def __init__(self) -> None:
        self._streams = {1: bytearray(), 2: bytearray()}

    def add(self, descriptor: int, data: bytes) -> None:
        """Append to stdout (1) or stderr (2)."""
        stream = self._streams[descriptor]
        stream += data
        del stream[:-MAX_OUTPUT_BYTES]

    def result(self, code: int) -> CommandResult:
        return CommandResult(code, *(s.decode(errors="replace") for s in self._streams.values()))


def timeout_error(spec: ProcessSpec, timeout_s: float, so_far: CommandResult) -> EnvironmentFailed:
    last = (so_far.stderr.strip() or so_far.stdout.strip()).rpartition("\n")[2][-200:]
    return EnvironmentFailed(
        f"{spec.name}: {spec.argv[0]} timed out after {timeout_s:g} s"
        + (f"; its last output was: {last}" if last else "")
    )


def require_command_line(spec: ProcessSpec) -> None:
    """Raise `EnvironmentFailed` unless an operating system can run `spec`."""
    if not spec.argv:
        raise EnvironmentFailed(
            f"{spec.name} has no command line, so it cannot run as a real process"
        )
    if any("\0" in str(text) for text in (*spec.argv, *spec.env, *spec.env.values())):
        raise start_error(spec, "an argument or an environment variable contains a NUL character")
    for name in spec.env:
        if not name or "=" in name:
            raise start_error(spec, f"{name!r} is not a valid name for an environment variable")


def start_error(spec: ProcessSpec, reason: object) -> EnvironmentFailed:
    return EnvironmentFailed(f"{spec.name}: cannot run {spec.argv[0]}: {reason}")
