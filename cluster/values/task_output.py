"""What a program in a task printed may hold secrets. A message that quotes it does so here, and nowhere else,
so that `without_output` can take it out before the message leaves the cluster. Pure.

The quote stands behind a fixed mark, not in a field, because it travels in texts that earlier releases store
and send: a task's error, a backup's warning, a channel's record. They use the same marks.
"""

import re

_MAX_CHARACTERS = 200
_MARK = re.compile(r'; it wrote "|(?:exit code|exited with code) -?\d+(?P<colon>: )')
_HOOK_COMMAND = re.compile(r"(?<=: hook) .*?(?=: exit code -?\d+\.?$|$)", re.DOTALL)


def with_last_line(reason: str, line: str) -> str:
    """Return why a task ended, with the last line of its log if there is one."""
    return f'{reason}; it wrote "{line}"' if line else reason


def hook_exit(code: int, output: bytes) -> str:
    """Return how a hook failed, with the end of its output."""
    return f"exit code {code}{_end_of(output)}"


def command_exit(code: int, output: bytes) -> str:
    """Return how a dump or load command failed, with the end of its output."""
    return f"its command exited with code {code}{_end_of(output)}"


def without_output(message: str) -> str:
    """Return a message up to its first quote. The rest goes too, since a program can print any end mark.
    So does a hook's command line, which may hold a password."""
    if mark := _MARK.search(message):
        message = message[: mark.start("colon") if mark["colon"] else mark.start()] + "."
    return _HOOK_COMMAND.sub("", message)


def _end_of(output: bytes) -> str:
    text = " ".join(output.decode(errors="replace").split())[-_MAX_CHARACTERS:]
    return f": {text}" if text else ""
