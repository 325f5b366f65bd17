"""The first release's shoal.doctor.probe, which asks the machine one question at a time."""

import ctypes.util
import errno
import importlib.util
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

from cluster.children import python
from cluster.errors import InvalidArgument
from manager import landlock
from shoal.tools.doctor import inspection, machine, trials

CAPABILITIES = {"CAP_NET_ADMIN": 12, "CAP_SYS_ADMIN": 21, "CAP_SYS_RESOURCE": 24}
"""Those that Shoal uses by name, with their numbers in <linux/capability.h>."""

_NFT_NAT = """table ip doctor {
 map backends { type ipv4_addr : verdict; }
 chain one { dnat to numgen inc mod 2 map { 0 : 10.0.0.1, 1 : 10.0.0.2 }; }
 chain out { type nat hook output priority -100; ip daddr vmap @backends; }
 chain post { type nat hook postrouting priority 100; masquerade; }
}
"""
_EBPF = "eBPF at connect()"
_NFT_NAT6 = "table ip6 doctor { chain post { type nat hook postrouting priority 100; masquerade; }; }\n"
_SCTP = """import socket
try:
    socket.socket(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_SCTP)
except OSError as error:
    raise SystemExit(error.strerror)
"""
_NFT_BRIDGE = "table bridge doctor { chain forward { type filter hook forward priority 0; drop; }; }\n"

FEATURES: dict[str, tuple[list[str], str]] = {
    "bridge": (["ip", "link", "add", "doctor0", "type", "bridge"], ""),
    "veth": (["ip", "link", "add", "doctor0", "type", "veth", "peer", "name", "doctor1"], ""),
    "vxlan": (["ip", "link", "add", "doctor0", "type", "vxlan", "id", "7", "dstport", "4789"], ""),
    "macvlan": (
        ["sh", "-c", "ip link add d0 type veth peer name d1 && ip link add m0 link d0 type macvlan"],
        "",
    ),
    "ipvlan": (
        ["sh", "-c", "ip link add d0 type veth peer name d1 && ip link add i0 link d0 type ipvlan"],
        "",
    ),
    "vlan": (
        ["sh", "-c", "ip link add d0 type veth peer name d1 && ip link add v0 link d0 type vlan id 7"],
        "",
    ),
    "wireguard": (["ip", "link", "add", "doctor0", "type", "wireguard"], ""),
    "sctp": ([sys.executable, "-I", "-c", _SCTP], ""),
    "nat of IPv6": (["nft", "-f", "-"], _NFT_NAT6),
    "nat": (["nft", "-f", "-"], _NFT_NAT),
    "bridge filter": (["nft", "-f", "-"], _NFT_BRIDGE),
    _EBPF: ([*python("shoal.tools.doctor.trials.runner", "14", "/", _EBPF)], ""),
    "conntrack": (["test", "-e", "/proc/sys/net/netfilter/nf_conntrack_max"], ""),
    "overlayfs": (
        [
            "sh",
            "-ec",
            "mount -t tmpfs tmpfs /mnt; cd /mnt; mkdir l u w m; "
            "mount -t overlay overlay -o lowerdir=/mnt/l,upperdir=/mnt/u,workdir=/mnt/w /mnt/m",
        ],
        "",
    ),
}
"""For each feature, the command that works only where the kernel has it, and what it reads."""


ManagerSeen = machine.ManagerProcess


class Machine:
    """This probe asks the machine that it runs on."""

    def root(self) -> bool:
        return os.geteuid() == 0

    def capabilities(self) -> frozenset[str]:
        return inspection._capabilities().intersection(CAPABILITIES)

    def feature(self, name: str) -> str | None:
        if name == _EBPF:  # its command tells the result on its output
            tried, untried = trials.run([name], Path("/"))
            return tried.get(name, untried) or None
        command, script = FEATURES[name]
        try:
            done = subprocess.run(
                ["unshare", "--net", "--mount", "--", *command],
                input=script,
                capture_output=True,
                text=True,
                timeout=20,
                check=False,
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            return str(error)
        if done.returncode == 0:
            return None
        return (done.stderr.strip().splitlines() or [f"exit status {done.returncode}"])[0]

    def cgroups(self) -> tuple[str, frozenset[str]]:
        controllers: set[str] = set()
        kinds: set[str] = set()
        for line in Path("/proc/self/mountinfo").read_text().splitlines():
            left, _, right = line.partition(" - ")
            kind, _, options = right.split(maxsplit=2)
            if kind == "cgroup":
                kinds.add("v1")
                controllers |= set(options.split(","))
            elif kind == "cgroup2":
                kinds.add("v2")
                controllers |= set(Path(left.split()[4], "cgroup.controllers").read_text().split())
        mode = "hybrid" if len(kinds) > 1 else next(iter(kinds), "none")
        return mode, frozenset(controllers)

    def seccomp(self) -> bool:
        return Path("/proc/sys/kernel/seccomp/actions_avail").exists()

    def landlock(self) -> bool:
        return landlock.version() > 0

    def managers(self) -> list[ManagerSeen]:
        return inspection._managers()

    def program(self, name: str) -> str | None:
        return shutil.which(name, path=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin")

    def library(self, name: str) -> bool:
        return ctypes.util.find_library(name) is not None

    def module(self, name: str) -> bool:
        return importlib.util.find_spec(name) is not None

    def port_taken(self, protocol: str, port: int) -> bool:
        if protocol not in ("tcp", "udp"):
            raise InvalidArgument(f"protocol {protocol!r} is neither tcp nor udp")
        kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
        with socket.socket(socket.AF_INET, kind) as trial:
            if protocol == "tcp":
                trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                trial.bind(("0.0.0.0", port))
            except OSError as error:
                if error.errno == errno.EADDRINUSE:
                    return True
                raise
        return False

    def free_bytes(self, path: Path) -> int:
        while not path.exists():
            path = path.parent
        return shutil.disk_usage(path).free

    def clock_synchronised(self) -> bool | None:
        if not (program := self.program("timedatectl")):
            return None
        done = subprocess.run(
            [program, "show", "--property=NTPSynchronized", "--value"],
            capture_output=True,
            text=True,
            timeout=20,
            check=False,
        )
        return {"yes": True, "no": False}.get(done.stdout.strip())

    def kernel(self) -> tuple[int, int]:
        return inspection._kernel()

    def legacy_iptables(self) -> bool:
        return inspection._legacy_iptables()


Probe = Machine
