"""crun runs from a sealed memory file, so that it starts faster.

Nobody in a container may write to the program that enters it (CVE-2019-5736). So crun first makes a copy or a
read-only mount of itself, and starts anew from there, at every call. What runs from a file that can't be
changed any more goes on without that, and most of a short command's time is its start.
"""

import fcntl
import functools
import os
from pathlib import Path

from worker.runtime.security import selinux

_NAME = "crun"
_EXECUTABLE = 0x10  # MFD_EXEC, which Linux knows from 6.3 on
_SEALS = fcntl.F_SEAL_SEAL | fcntl.F_SEAL_SHRINK | fcntl.F_SEAL_GROW | fcntl.F_SEAL_WRITE
_ELF = b"\x7fELF"


def runnable(program: str) -> str:
    """Return the path to execute: crun's sealed copy, valid while this process lives, or else `program`.

    With SELinux, a program's context comes from its file: there every one is started as named.
    """
    if os.path.basename(program) != _NAME or selinux.supported():
        return program
    try:
        status = os.stat(program)
    except OSError:
        return program  # its start will say so
    copy = _copy(program, (status.st_dev, status.st_ino, status.st_size, status.st_ctime_ns))
    return program if copy is None else f"/proc/{os.getpid()}/fd/{copy}"


@functools.cache
def _copy(program: str, _identity: tuple[int, ...]) -> int | None:
    """A descriptor that stays open, also after an upgrade: somebody may be about to start it. None when it is
    a script, or this machine runs nothing from memory."""
    content = Path(program).read_bytes()
    if not content.startswith(_ELF):
        return None
    try:
        descriptor = _memory_file()
    except OSError:
        return None
    with open(descriptor, "wb", closefd=False) as file:
        file.write(content)
    fcntl.fcntl(descriptor, fcntl.F_ADD_SEALS, _SEALS)
    return descriptor


def _memory_file() -> int:
    flags = os.MFD_CLOEXEC | os.MFD_ALLOW_SEALING
    try:
        return os.memfd_create(_NAME, flags | _EXECUTABLE)
    except OSError:
        return os.memfd_create(_NAME, flags)
