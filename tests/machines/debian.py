"""The releases of Debian that test machines run, each as a provider hands it out."""

import os
import shutil
import sys
from pathlib import Path
from typing import NamedTuple

from tests.machines.workshop import in_root, kept, output, run, scratch


class Debian(NamedTuple):
    """A release, with the version of its Python."""

    suite: str
    python: str


RELEASES = {"13": Debian("trixie", "3.13"), "12": Debian("bookworm", "3.11")}
CHOSEN = RELEASES[os.environ.get("SHOAL_MACHINES_DEBIAN", "13")]

MINIMAL = (
    *("systemd-sysv", "udev", "dbus", "iproute2", "procps", "kmod", "ca-certificates"),
    *("sudo", "openssh-server", "qemu-guest-agent"),
)
"""What a provider's minimal image has. No netbase, so /etc/protocols and /etc/services are missing."""
INSTALL = "apt-get install --yes --no-install-recommends -o Dpkg::Options::=--force-unsafe-io"

AGENT = """[Service]
ExecStart=/usr/sbin/qemu-ga --method=isa-serial --path=/dev/ttyS1
Restart=always
[Install]
WantedBy=multi-user.target
"""
"""The program by which the tests give commands; Debian's unit of it waits for a device of QEMU's."""
HOSTS = "127.0.0.1 localhost\n127.0.1.1 machine1 machine2 machine3 host1 host2 host3\n"
"""sudo looks up the machine's name."""


def minimal(debian: Debian) -> Path:
    """The tree of a machine that has nothing of what Shoal needs, made now unless it is there."""
    system = kept(f"minimal-{debian.suite}", minimal, MINIMAL, AGENT, HOSTS)
    if system.exists():
        return system
    print(f"installing Debian {debian.suite} for the test machines", file=sys.stderr, flush=True)
    with scratch() as root:
        run("debootstrap", "--variant=minbase", debian.suite, str(root), mirror())
        shutil.copy("/etc/resolv.conf", root / "etc/resolv.conf")
        in_root(root, f"{INSTALL} {' '.join(MINIMAL)}; apt-get clean; rm -r /var/lib/apt/lists")
        (root / "etc/systemd/system/agent.service").write_text(AGENT)
        in_root(root, "systemctl enable agent systemd-networkd systemd-network-generator")
        in_root(root, "systemctl disable apt-daily.timer apt-daily-upgrade.timer")
        (root / "etc/hosts").write_text(HOSTS)
        (root / "etc/machine-id").write_text("")  # each machine draws its own
        (root / "etc/hostname").unlink(missing_ok=True)  # from the kernel's command line
        root.rename(system)
    return system


def mirror() -> str:
    """Where this machine's apt takes Debian from; "" for debootstrap's default, on another distribution."""
    wanted = ("Identifier: Packages", "Label: Debian", "Component: main")
    servers = output("apt-get", "indextargets", "--format", "$(REPO_URI)", *wanted).split()
    return servers[0] if servers else ""
