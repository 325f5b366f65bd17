"""Collects the facts about this machine. Trials run in namespaces that end with them."""

import os
import platform
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec

from cluster.children import python
from cluster.errors import InvalidArgument
from cluster.protocol.codec import UNREADABLE
from cluster.protocol.membership import Membership
from cluster.system.boot import is_clock_synchronized
from manager import landlock
from netplane.errors import NetworkError
from netplane.firewalls.inspection import obstacles
from netplane.firewalls.needs import between_nodes
from netplane.kernel import sysctl
from netplane.sandbox import resolv
from shoal import needs
from shoal.daemon.api.socket_holder import holder
from shoal.daemon.settings.config import DaemonConfig, listeners
from shoal.daemon.settings.loading import load
from shoal.tools.doctor import addresses, listening, trials
from shoal.tools.doctor.host_traffic import traffic_obstacles
from shoal.tools.doctor.kernel import TRIALS
from shoal.tools.doctor.machine import CAPABILITIES, Machine, ManagerProcess, Obstacle, Place
from shoal.tools.install import prerelease
from worker import host_support
from worker.runtime.mounts import mountinfo
from worker.runtime.resources import cgroups, controllers
from worker.sync_volumes.needs import lacking

_IMPORT_SECONDS = 20


def look(place: Place | None = None) -> Machine:
    """Inspect this machine. shoald passes its own `place`; then its configuration and code are not
    checked."""
    objection, alone = "", place is None
    if place is None:
        place, objection = _configured()
    seen = Machine(root=os.geteuid() == 0, capabilities=_capabilities())
    with ThreadPoolExecutor(2) as pool:
        imports = pool.submit(_imports) if alone else None
        limits = (
            _limits() if seen.may_try else {}
        )  # first: then a container is tried with those that it can have
        tried, untried = trials.run(TRIALS, place.data_root) if seen.may_try else ({}, "")
    api = {path: who for path in place.api if (who := holder(path)) is not None}
    own = [path for path, who in api.items() if is_shoald(who.pid)]
    serving = bool(own) or not alone
    claims, subnets = addresses.read() if seen.may_try else ([], [])
    return Machine(
        place=place,
        shoald=own[0] if own else "",
        root=seen.root,
        capabilities=seen.capabilities,
        kernel=_kernel(),
        system=_system(),
        tried=tried,
        untried=untried,
        missing=needs.missing(*needs.Level),
        packages=needs.manager(),
        sync_volumes=lacking() if seen.may_try else None,
        runtimes=[name for name in ("crun", "runc") if shutil.which(name)],
        imports=imports.result() if imports is not None else "",
        configuration=objection,
        cgroups=_cgroups(),
        limits=limits,
        landlock=landlock.version() > 0,
        seccomp=Path("/proc/sys/kernel/seccomp/actions_avail").exists(),
        managers=_managers(),
        api_taken=[Obstacle(who.who, who.remedy) for path, who in api.items() if path not in own],
        ports_taken=listening.taken(place, may_try=seen.may_try),
        firewalls=_firewalls(place, serving=serving) if seen.may_try else (),
        legacy_iptables=_legacy_iptables(),
        bridged_frames=serving and sysctl.read("bridge/bridge-nf-call-iptables") == "1",
        name_servers=resolv.host_dns().servers,
        free=_free(place.data_root),
        clock=is_clock_synchronized(),
        claims=claims,
        subnets=subnets,
        shortfalls={name: lacks for need in needs.needs() for name, lacks in need.shortfalls().items()},
        python=host_support.unfit_python(),
        prerelease=prerelease.version(),
    )


def _configured() -> tuple[Place, str]:
    """Where shoald is by its configuration and its membership; and why it would refuse the former."""
    try:
        settings = load({}, None)
        api = tuple(each.path for each in listeners(settings) if each.path)
    except InvalidArgument as error:
        return Place(), str(error)
    return place_of(settings, api), ""


def place_of(settings: DaemonConfig, api: tuple[str, ...] = ()) -> Place:
    """Return where a shoald with these settings and sockets is, with the ports of its membership."""
    root, run_dir = Path(settings.data_root), Path(settings.exec_root, "network")
    try:
        node = msgspec.json.decode((root / "swarm" / "state.json").read_bytes(), type=Membership)
    except (OSError, *UNREADABLE):  # in no cluster, or not for this user's eyes
        return Place(root, api, network_run_dir=run_dir)
    return Place(root, api, int(node.listen_address.rpartition(":")[2]), node.data_path_port, run_dir)


def _capabilities() -> frozenset[str]:
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("CapEff:"):
            held = int(line.split()[1], 16)
            return frozenset(name for name, bit in CAPABILITIES.items() if held >> bit & 1)
    return frozenset()


def _kernel() -> tuple[int, int]:
    major, minor, *_ = platform.release().split(".")
    return int(major), int("".join(c for c in minor if c.isdigit()) or 0)


def _system() -> frozenset[str]:
    try:
        told = platform.freedesktop_os_release()
    except OSError:
        return frozenset()
    return frozenset((told.get("ID", ""), *told.get("ID_LIKE", "").split()))


def _imports() -> str:
    """Load what shoald and its manager are made of, in a process of its own."""
    command = python("shoal.tools.doctor.imports")
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=_IMPORT_SECONDS, check=False)
    except subprocess.TimeoutExpired:
        return ""  # a busy machine, and no lack
    except OSError as error:
        return str(error)
    return done.stderr.strip().splitlines()[-1] if done.returncode else ""


def _cgroups() -> str:
    mounts = mountinfo.parse(Path("/proc/self/mountinfo").read_text(errors="surrogateescape"))
    kinds = {each.kind for each in mounts} & {"cgroup", "cgroup2"}
    names = {"cgroup": "v1", "cgroup2": "v2"}
    return "hybrid" if len(kinds) > 1 else names.get(next(iter(kinds), ""), "none")


def _limits() -> dict[str, str]:
    """The controllers behind limits that containers can't have, each with the reason."""
    detected = cgroups.detect()
    if not detected.unified:
        return dict(detected.prepare("").refused)  # which makes nothing with version 1
    return dict(controllers.attempt(controllers.Hierarchy(detected.mounts[0])).refused)


def _managers() -> list[ManagerProcess]:
    processes = []
    for process in Path("/proc").iterdir():
        try:
            if not process.name.isdigit() or b"-m\0manager\0" not in (process / "cmdline").read_bytes():
                continue
            lines = (line.partition(":") for line in (process / "status").read_text().splitlines())
        except OSError:  # it has ended
            continue
        status = {name: value.split() for name, _, value in lines}
        held = 0
        for name in ("CapPrm", "CapInh", "CapBnd", "CapAmb"):
            held |= int(status[name][0], 16)
        processes.append(ManagerProcess(int(process.name), int(status["Uid"][0]), held))
    return processes


def is_shoald(pid: int) -> bool:
    """Return whether a process is one of Shoal's daemons."""
    try:
        command = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")
    except OSError:
        return False
    return listening.is_ours(command)


def _firewalls(place: Place, *, serving: bool) -> list[Obstacle]:
    """What other people's rules stop, but for what shoald lets through by itself once it runs."""
    ports = between_nodes(place.cluster_port, "tcp"), between_nodes(place.data_port, "udp")
    traffic = list(traffic_obstacles(place.network_run_dir)) if serving else []
    try:
        firewalls = obstacles(ports)
    except NetworkError:  # without nft, which has been told of
        return traffic
    told = (
        Obstacle(each.what, each.remedy, each.need.cost, each.need.port)
        for each in firewalls
        if each.by.sure and (serving or not each.by_itself)
    )
    return [*dict.fromkeys(told), *traffic]  # one table may stop the same by IPv4 and IPv6


def _legacy_iptables() -> bool:
    names = Path("/proc/net/ip_tables_names")
    return names.exists() and os.access(names, os.R_OK) and bool(names.read_text().strip())


def _free(path: Path) -> int:
    while not path.exists():
        path = path.parent
    return shutil.disk_usage(path).free
