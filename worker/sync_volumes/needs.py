"""This module finds what a node lacks for sync volumes. It runs at each start, so it imports little."""

import os
import subprocess
from contextlib import suppress
from pathlib import Path

from worker.runtime.spawn import ENVIRONMENT, find

_PROGRAMS = {
    "drbdsetup": "drbd-utils",
    "drbdmeta": "drbd-utils",
    "mkfs.ext4": "e2fsprogs",
    "resize2fs": "e2fsprogs",
}
_RELEASING = range(3, 8)
"""With these exit codes of its fence-peer helper, DRBD takes the peer for fenced and lets writes go on."""
_TIMEOUT_SECONDS = 10


def lacking(root: Path = Path("/")) -> str:
    """Say why this node can't keep sync volumes, WireGuard apart; "" if it can. This blocks.

    Where the programs are installed, it loads the kernel's module. `root` has /proc, /sys and /dev.
    """
    for program, package in _PROGRAMS.items():
        if not find(program):
            return f"{program} is not installed: install the package {package}"
    if not (root / "dev/loop-control").exists():
        return "the kernel has no loop devices: `modprobe loop`"
    status = root / "proc/drbd"
    if not status.exists() and (modprobe := find("modprobe")):
        _exit_code(modprobe, "drbd")
    try:
        version = status.read_text().removeprefix("version: ").partition(" ")[0]
    except OSError:
        return "the kernel has no DRBD: install the package with its extra modules, and `modprobe drbd`"
    if not version.startswith("8.4."):
        return f"the kernel's module is DRBD {version}, and Shoal drives only 8.4, which comes with Linux"
    return unsafe_helper(root)


def unsafe_helper(root: Path = Path("/")) -> str:
    """Say why a primary here might go on writing unasked when it loses its peer; "" if it would wait.

    The kernel then calls a helper, which has to fail. One of the administrator's own is not tried out,
    because it may switch a machine off.
    """
    try:
        helper = (root / "sys/module/drbd/parameters/usermode_helper").read_text().strip()
    except OSError as error:
        return f"DRBD's parameter usermode_helper can't be read: {error.strerror}"
    if not os.path.isabs(helper) or not os.path.exists(helper):
        return ""
    if os.path.basename(helper) != "drbdadm":
        return f"DRBD's parameter usermode_helper is {helper}: set it to drbdadm's path, or to `disabled`"
    if (code := _exit_code(helper, "fence-peer", "shoal-probe")) in _RELEASING:
        return (
            f"`drbdadm fence-peer` ends with code {code} for an unknown resource, which would let one copy "
            "be written alone: check /etc/drbd.conf, or set DRBD's parameter usermode_helper to `disabled`"
        )
    return ""


def _exit_code(*command: str) -> int | None:
    with suppress(OSError, subprocess.TimeoutExpired):
        return subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=ENVIRONMENT,
            timeout=_TIMEOUT_SECONDS,
            check=False,
        ).returncode
    return None
