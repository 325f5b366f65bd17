"""Loads Docker's default AppArmor profile, under Docker's name, if the kernel has AppArmor.

The rules are what containers have beyond their namespaces, capabilities and seccomp filter: no mounting, no
writing to the kernel's settings, signals and tracing only among the containers.
"""

import logging
import os
import re
import shutil
import subprocess
import threading
from functools import cache
from itertools import combinations
from pathlib import Path

from cluster.errors import ShoalError
from cluster.files import text_or_empty

log = logging.getLogger("shoal.runtime")

PROFILE = "docker-default"
UNCONFINED = "unconfined"
ENABLED = Path("/sys/module/apparmor/parameters/enabled")
LOADED = Path("/sys/kernel/security/apparmor/profiles")
_FOLDER = Path("/etc/apparmor.d")
_PARSER_PLACES = "/usr/sbin:/sbin:/usr/bin:/bin"

_ABI = "abi/3.0"
_STACKED_WITH = ("crun", "runc", UNCONFINED)
"""With no-new-privileges a process can't leave its runtime's profile, and gets the container's on top of it.
Some kernels stack `unconfined` in the same way."""
_RULES = """\
{abi}#include <tunables/global>

profile {name} flags=(attach_disconnected,mediate_deleted) {{
  #include <abstractions/base>

  network,
  deny network alg,
  capability,
  file,
  umount,

  # From the node's own processes: the container's monitor and runtime, the operator.
  signal (receive) peer=unconfined,
  signal (receive) peer=runc,
  signal (receive) peer=crun,

  # Among the containers' processes.
{peer_rules}

  deny mount,
  deny @{{PROC}}/[a-z]* w,
  deny @{{PROC}}/{{acpi,bus,driver,fs,irq,scsi,sys,tty}}/** w,
  deny @{{PROC}}/{{sysrq-trigger,kcore}} rwklx,
  deny /sys/[a-eg-z]*/** wklx,
  deny /sys/fs/{{bpf,btrfs,ext4,fuse,pstore,selinux,smackfs,xfs}}/** wklx,
  deny /sys/{{firmware,devices/virtual/powercap,kernel/security}}/** rwklx,
}}
"""

_loading = threading.Lock()
_up_to_date = threading.Event()
"""Set once this process has loaded the profile, or has found that the operator maintains it."""


class ProfileNotLoaded(ShoalError):
    """AppArmor is on and its profile for containers can't be loaded."""


def profile_text(name: str = PROFILE, folder: Path = _FOLDER) -> str:
    """Return the profile as apparmor_parser reads it.

    Where there are several ABIs it asks for an early one: later ones count unix sockets apart from `network`.
    """
    peer_rules = "\n".join(
        f"  {access} peer={label},"
        for label in _labels(name)
        for access in ("signal (send, receive)", "ptrace (trace, read, tracedby, readby)")
    )
    abi = f"abi <{_ABI}>,\n" if (folder / _ABI).exists() else ""
    return _RULES.format(name=name, abi=abi, peer_rules=peer_rules)


def _labels(name: str) -> list[str]:
    """Return the labels that a process under this profile can have. The kernel sorts a stack by name."""
    return [
        "//&".join(sorted((name, *others)))
        for count in range(len(_STACKED_WITH) + 1)
        for others in combinations(_STACKED_WITH, count)
    ]


@cache
def parser() -> str | None:
    """Return the path of apparmor_parser; without it, as in dockerd, the node has no AppArmor."""
    return shutil.which("apparmor_parser", path=f"{os.environ.get('PATH', '')}:{_PARSER_PLACES}")


def supported(enabled: Path = ENABLED) -> bool:
    """Return whether containers here are to be confined by AppArmor."""
    on = text_or_empty(enabled).startswith("Y")
    if on and parser() is None:
        _warn_once()
        return False
    return on


def runs_without(profile: str, pid: int, processes: Path = Path("/proc")) -> bool:
    """Return whether the kernel says that a process is not under this profile, alone or in a stack."""
    label = text_or_empty(processes / str(pid) / "attr/apparmor/current").strip()
    return bool(label) and profile not in label.partition(" (")[0].split("//&")


@cache
def _warn_once() -> None:
    log.warning("AppArmor is on, but containers run without its profile: install the package apparmor")


def ensure_loaded(loaded: Path = LOADED) -> None:
    """Load the default profile unless the kernel has the current one. Raises ProfileNotLoaded.

    The kernel keeps an earlier version's profile until the next boot, so the first call replaces a loaded
    profile, also for the containers that are running. A profile from the operator's own file stays.
    """
    with _loading:
        if not _is_loaded(loaded) or not (_up_to_date.is_set() or _defined_by_operator()):
            _load()
        _up_to_date.set()


def refresh() -> None:
    """Give the containers that outlived an earlier daemon the current profile. A failure is only logged."""
    try:
        if _is_loaded(LOADED):
            ensure_loaded(LOADED)
    except ProfileNotLoaded as error:
        log.warning("running containers keep their earlier AppArmor profile: %s", error)


def _defined_by_operator() -> bool:
    definition = re.compile(rf'^\s*profile\s+"?{PROFILE}["\s{{]', re.MULTILINE)
    for path in _FOLDER.glob("*"):
        if definition.search(text_or_empty(path)):
            log.info("keeping the AppArmor profile %s, because %s defines it", PROFILE, path)
            return True
    return False


def _is_loaded(loaded: Path) -> bool:
    try:
        return any(line.startswith(f"{PROFILE} ") for line in loaded.read_text().splitlines())
    except OSError as error:
        raise ProfileNotLoaded(f"can't read AppArmor's profiles: {error}") from error


def _load() -> None:
    program = parser()
    if program is None:
        raise ProfileNotLoaded("apparmor_parser is missing: install the package apparmor")
    made = subprocess.run(
        [program, "--replace", "--skip-cache"],
        input=profile_text(),
        capture_output=True,
        text=True,
        check=False,
    )
    if made.returncode:
        raise ProfileNotLoaded(f"AppArmor profile {PROFILE} could not be loaded: {made.stderr.strip()}")
    log.info("loaded the AppArmor profile for containers", extra={"profile": PROFILE})
