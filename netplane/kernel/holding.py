"""Holds namespaces that a thread can't enter in a small process, until they are mounted.

A process with several threads can't be in another user namespace (user_namespaces(7)).
"""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@contextmanager
def holding(*command: str) -> Iterator[int]:
    """Yield the pid of a process that `command` has put into its namespaces; it ends with the context.

    Raises OSError with the command's error output, or if it is not installed. Blocks.
    """
    with subprocess.Popen(
        [*command, "sh", "-c", "echo; read _"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        env={"PATH": _PATH},
    ) as process:
        if process.stdout is not None and process.stdout.readline():
            yield process.pid
            process.communicate()
            return
        said = process.communicate()[1].decode(errors="replace").strip()
        raise OSError(f"{command[0]}: {said or 'it ended at once'}")
