"""Runs a user's command whose output is a secret's value, such as that of a password store."""

import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from cluster.defaults import MAX_SECRET_SIZE
from cluster.errors import InvalidArgument

_READER_LEFT = 128 + 13
"""A shell reports this for a command that got SIGPIPE, as the first one of `pass show x | head -1` may."""


def output_of(command: str | Sequence[str], folder: Path) -> bytes:
    """Run a command, a text by the shell, and return the value that it prints. It keeps standard input and
    standard error for its prompts. Raises InvalidArgument, which never has the output."""
    by_shell = isinstance(command, str)
    arguments = _strict(command) if isinstance(command, str) and sys.platform != "win32" else command
    try:
        process = subprocess.Popen(
            arguments, shell=isinstance(arguments, str), cwd=folder, stdout=subprocess.PIPE
        )
    except OSError as error:
        raise InvalidArgument(f"the secret's command can't be started: {error.strerror}") from error
    with process:
        assert process.stdout is not None
        output = process.stdout.read(MAX_SECRET_SIZE + 1)
        if len(output) > MAX_SECRET_SIZE:
            process.kill()
            raise InvalidArgument(f"the secret's command prints more than {MAX_SECRET_SIZE >> 10} KiB")
    if (code := process.returncode) and not (by_shell and code == _READER_LEFT):
        how = f"failed with exit code {code}" if code > 0 else f"was ended by signal {-code}"
        raise InvalidArgument(f"the secret's command {how}")
    if not output.strip():
        raise InvalidArgument("the secret's command printed nothing")
    return _value(output)


def _strict(line: str) -> list[str]:
    """Return the words that run a line so that a pipeline fails if any of its commands does."""
    bash = shutil.which("bash")  # Debian's sh has no pipefail
    return [*((bash, "--norc") if bash else ("sh",)), "-o", "pipefail", "-c", line]


def _value(output: bytes) -> bytes:
    """A single line loses its line end, which is no part of a password. Keys of several lines need theirs."""
    line = output[:-2] if output.endswith(b"\r\n") else output.removesuffix(b"\n")
    is_text = b"\0" not in line and line.decode(errors="replace").encode() == line
    return line if is_text and b"\n" not in line else output
