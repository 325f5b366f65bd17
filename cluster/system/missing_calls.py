"""Python gets the Linux calls that its build has left out.

conda's and other portable builds are compiled against old headers, and so lack calls that every kernel and
C library that Shoal runs on has. They are added here, under their usual names, so no caller needs to know.
"""

import ctypes
import fcntl
import os
import signal

from cluster.libc import check, libc

_PIDFD_SEND_SIGNAL, _PIDFD_OPEN = 424, 434  # the same on each architecture
_MFD_CLOEXEC = 1


def _memfd_create(name: str, flags: int = _MFD_CLOEXEC) -> int:
    return check(libc.memfd_create(os.fsencode(name), flags), "memfd_create")


def _pidfd_open(pid: int, flags: int = 0) -> int:
    return _syscall("pidfd_open", _PIDFD_OPEN, pid, flags)


def _pidfd_send_signal(pidfd: int, number: int, siginfo: None = None, flags: int = 0) -> None:
    _syscall("pidfd_send_signal", _PIDFD_SEND_SIGNAL, pidfd, number, 0, flags)


def _copy_file_range(source: int, target: int, count: int) -> int:
    return check(
        libc.copy_file_range(source, None, target, None, ctypes.c_size_t(count), 0), "copy_file_range"
    )


def _syscall(name: str, *arguments: int) -> int:
    return check(libc.syscall(*map(ctypes.c_long, arguments)), name)


_NAMES: dict[object, dict[str, object]] = {
    os: {
        "memfd_create": _memfd_create,
        "MFD_CLOEXEC": _MFD_CLOEXEC,
        "MFD_ALLOW_SEALING": 2,
        "pidfd_open": _pidfd_open,
        "copy_file_range": _copy_file_range,
    },
    signal: {"pidfd_send_signal": _pidfd_send_signal},
    fcntl: {
        "F_ADD_SEALS": 1033,
        "F_GET_SEALS": 1034,
        "F_SEAL_SEAL": 1,
        "F_SEAL_SHRINK": 2,
        "F_SEAL_GROW": 4,
        "F_SEAL_WRITE": 8,
    },
}


def add() -> None:
    """Add what is missing to `os`, `signal` and `fcntl`."""
    for module, names in _NAMES.items():
        for name, value in names.items():
            if not hasattr(module, name):
                setattr(module, name, value)
