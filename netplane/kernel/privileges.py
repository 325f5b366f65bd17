"""Drops root in a data plane process that serves untrusted clients.

`renounce` takes the steps that a kernel or a user namespace may refuse, while the process is root and may
still write its files; `become_nobody` then the last ones.
"""

import ctypes
import os

from cluster.libc import check, libc, prctl

NET_ADMIN = 12
"""CAP_NET_ADMIN is needed to mark packets."""
SYS_ADMIN = 21
"""CAP_SYS_ADMIN is needed to enter a network namespace."""

# <linux/prctl.h>, <linux/capability.h>
_PR_SET_KEEPCAPS, _PR_CAPBSET_READ, _PR_CAPBSET_DROP, _PR_SET_NO_NEW_PRIVS = 8, 23, 24, 38
_CAPABILITY_VERSION_3 = 0x20080522
_NOBODY = 65534


def renounce(group: int = _NOBODY) -> None:
    """Drop the capability bounding set and the groups, and set no_new_privs. Raises OSError."""
    capability = 0
    while prctl(_PR_CAPBSET_READ, capability) >= 0:
        check(prctl(_PR_CAPBSET_DROP, capability), "PR_CAPBSET_DROP")
        capability += 1
    check(prctl(_PR_SET_NO_NEW_PRIVS, 1), "PR_SET_NO_NEW_PRIVS")
    os.setgroups([])
    os.setresgid(group, group, group)


def become_nobody(*capabilities: int) -> None:
    """Switch to the user nobody, keeping only these capabilities."""
    become(_NOBODY, *capabilities)


def become(user: int, *capabilities: int) -> None:
    """Switch to a user, keeping only these capabilities. The process must have one thread. Raises OSError."""
    check(prctl(_PR_SET_KEEPCAPS, 1), "PR_SET_KEEPCAPS")
    os.setresuid(user, user, user)
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0)
    kept = sum(1 << each for each in capabilities)
    check(libc.capset(header, (ctypes.c_uint32 * 6)(kept, kept, 0, 0, 0, 0)), "capset")
