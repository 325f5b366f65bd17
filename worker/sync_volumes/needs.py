"""Finds what a node lacks for sync volumes. It runs at each start, so it imports little."""

import subprocess
from contextlib import suppress
from pathlib import Path

from cluster.errors import Unavailable
from worker.runtime.spawn import ENVIRONMENT, find

_PROGRAMS = {
    "drbdsetup": "drbd-utils",
    "drbdmeta": "drbd-utils",
    "mkfs.ext4": "e2fsprogs",
    "resize2fs": "e2fsprogs",
    "e2fsck": "e2fsprogs",
}
_HELPER, _DISABLED = "sys/module/drbd/parameters/usermode_helper", "disabled"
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
        _output(modprobe, "drbd")
    try:
        version = status.read_text().removeprefix("version: ").partition(" ")[0]
    except OSError:
        return "the kernel has no DRBD: install the package with its extra modules, and `modprobe drbd`"
    if not version.startswith("8.4."):
        return f"the kernel's module is DRBD {version}, and Shoal drives only 8.4, which comes with Linux"
    return _helper_in_use(root)


def disable_helper(root: Path = Path("/")) -> None:
    """Have the kernel call no helper for DRBD's events. Raises Unavailable if others need it, and OSError.

    Without a configuration `drbdadm` fails before each resync, which ends the connection. And if a helper
    said that a lost peer is fenced, the primary would write alone unasked; with none, it waits.
    """
    if reason := _helper_in_use(root):
        raise Unavailable(reason)
    if (root / _HELPER).read_text().strip() != _DISABLED:
        (root / _HELPER).write_text(_DISABLED)


def _helper_in_use(root: Path) -> str:
    try:
        helper = (root / _HELPER).read_text().strip()
    except OSError as error:
        return f"DRBD's parameter usermode_helper can't be read: {error.strerror}"
    if helper == _DISABLED:
        return ""
    advice = f"sync volumes need the drbd module's parameter usermode_helper={_DISABLED}"
    if Path(helper).name != "drbdadm":
        return f"DRBD calls the helper {helper}, and {advice}"
    if _output(helper, "sh-resources").strip():
        return f"/etc/drbd.conf has resources, whose handlers need DRBD's helper, and {advice}"
    return ""


def _output(*command: str) -> bytes:
    with suppress(OSError, subprocess.TimeoutExpired):
        return subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=ENVIRONMENT,
            timeout=_TIMEOUT_SECONDS,
            check=False,
        ).stdout
    return b""
