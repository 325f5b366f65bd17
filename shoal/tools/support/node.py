"""Collects the part of a bundle that is on a node's machine. It needs no answer of shoald's.

For clients, shoald runs `python -m shoal.tools.support.node`, which prints that part as JSON.
"""

import json
import os
import platform
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib import metadata
from pathlib import Path
from typing import NamedTuple

import msgspec

from cluster.children import python
from cluster.errors import InvalidArgument, ShoalError
from cluster.protocol.diagnosis import NodeFinding
from cluster.values.version import VERSION
from shoal.daemon.api.socket_holder import holder
from shoal.daemon.settings.config import DEFAULT_HOST, DaemonConfig
from shoal.daemon.settings.loading import load
from shoal.tools.doctor.inspection import is_shoald, place_of
from shoal.tools.playground.layout import daemon_command
from shoal.tools.playground.playground import Playground
from shoal.tools.support import log_sources
from shoal.tools.support.bundle import Bundle
from shoal.tools.support.log_lines import shareable
from shoal.tools.support.phrases import own_words
from shoal.tools.support.settings import CONFIG_FILE, add_settings, flags_in

_DOCTOR_SECONDS, _VERSION_SECONDS = 45, 3
_PROGRAMS = {"haproxy": "-v", "restic": "version"} | dict.fromkeys(
    ("crun", "runc", "conmon", "nft", "systemctl"), "--version"
)


class Shoald(NamedTuple):
    """This is how a shoald was started, as far as that is known. Without a `log`, it logs to the journal."""

    command: Sequence[str] = ()
    log: Path | None = None
    folder: Path = Path()
    usual: bool = False
    """It is the one at the default socket, and its process was not found."""


def _running(pid: int) -> Shoald:
    process = Path("/proc", str(pid))
    command = os.fsdecode((process / "cmdline").read_bytes()).rstrip("\0").split("\0")
    return Shoald(command, log if (log := process / "fd/2").is_file() else None, (process / "cwd").readlink())


def find(socket: Path) -> Shoald:
    """Return the shoald of a socket: by its process, which may hang, or else by its playground."""
    with suppress(OSError):
        if (who := holder(str(socket))) is not None and who.pid and is_shoald(who.pid):
            return _running(who.pid)
    with suppress(ShoalError, OSError):
        playground = Playground(socket.parent.parent)
        host = playground.host(socket.parent.name)
        return Shoald(daemon_command(playground.settings(), host), host.log)
    return Shoald(usual=f"unix://{socket}" == DEFAULT_HOST)


def add_node(bundle: Bundle, shoald: Shoald, log: Path | None = None, config: Path | None = None) -> None:
    """Add versions, settings, log and doctor's findings. `log` and `config` override shoald's own files."""
    flags = flags_in(shoald.command)
    if named := flags.pop(CONFIG_FILE, None):
        config = config or shoald.folder / named[-1]
    if not shoald.command:
        bundle.missing["shoald's flags"] = "its process was not found"
    with bundle.collecting("the machine's versions"):
        bundle.add("machine.json", _machine())
    with bundle.collecting("the settings"):
        add_settings(bundle, flags, config)
    with bundle.collecting("the log"):
        lines = log_sources.from_file(path) if (path := log or shoald.log) else log_sources.from_journal()
        bundle.files["shoald.log"] = "".join(f"{line}\n" for line in shareable(lines, [platform.node()]))
    with bundle.collecting("doctor's findings"):
        bundle.add("doctor.json", _findings([] if shoald.usual and not config else _place(flags, config)))


def _machine() -> dict[str, object]:
    system = ""
    with suppress(OSError):
        system = platform.freedesktop_os_release()["PRETTY_NAME"]
    memory = re.findall(r"^((?:Mem|Swap)\w+): +(.*)", Path("/proc/meminfo").read_text(), re.MULTILINE)
    return {
        "Hostname": platform.node(),
        "Shoal": VERSION,
        "Python": platform.python_version(),
        "System": system,
        "Kernel": platform.release(),
        "Architecture": platform.machine(),
        "CPUs": os.cpu_count(),
        "Load": [round(each, 2) for each in os.getloadavg()],
        "Memory": dict(memory),
        "UptimeSeconds": float(Path("/proc/uptime").read_text().split()[0]),
        "Programs": {name: _version(name, flag) for name, flag in _PROGRAMS.items()},
        "Libraries": sorted({f"{each.name} {each.version}" for each in metadata.distributions()}),
    }


def _version(program: str, flag: str) -> str:
    if not (path := shutil.which(program) or shutil.which(program, path="/usr/sbin:/sbin")):
        return "not installed"
    with suppress(OSError, subprocess.TimeoutExpired):
        done = subprocess.run((path, flag), capture_output=True, timeout=_VERSION_SECONDS, check=False)
        if found := re.search(rb"\d+(\.\d+)*", done.stdout):
            return found[0].decode()
    return "unknown"


def _place(flags: Mapping[str, Sequence[str]], config: Path | None) -> list[str]:
    """Return the arguments for doctor's report. A damaged settings file leaves the flags."""
    settings = DaemonConfig()
    for file in (Path(os.devnull), config):
        with suppress(InvalidArgument):
            settings = load(flags, file)
    place = place_of(settings)
    return list(map(str, (place.data_root, place.cluster_port, place.data_port, place.network_run_dir)))


def _findings(place: Sequence[str]) -> list[dict[str, str]]:
    command = python("shoal.tools.doctor.report", *place)
    done = subprocess.run(command, capture_output=True, timeout=_DOCTOR_SECONDS, check=False)
    if done.returncode:
        reason = done.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise ShoalError(f"the checks ended with status {done.returncode}: {reason}")
    return [
        {
            "Area": each.area,
            "Subject": each.subject,
            "Level": each.level,
            "Detail": own_words(each.detail, [each.subject]),
            "Cost": each.cost,
        }
        for each in msgspec.json.decode(done.stdout, type=list[NodeFinding])
    ]


if __name__ == "__main__":
    collected = Bundle()
    add_node(collected, _running(os.getppid()))
    json.dump(msgspec.to_builtins(collected), sys.stdout)
