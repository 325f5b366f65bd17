"""The disk that test machines start from: a minimal Debian with all that installing Shoal takes.

Everything slow happens here, at the host's own speed: in a chroot, and cached by what went into it. Machines
write to disks of their own (machine.py), so this one stays as it was made.
"""

import json
import shutil
import sys
import tomllib
from pathlib import Path
from typing import NamedTuple

from shoal.needs import Level, needs
from tests.machines.kernel import kernel
from tests.machines.workshop import in_root, kept, output, run, scratch, workshop
from tests.support.cluster import docker_cli
from tests.support.images import build_image

SOURCE = Path(__file__).parents[2]
PACK = SOURCE / "ansible/roles/shoal/files/pack.py"
SUITE, PYTHON = "bookworm", "3.11"
SIZE = "8G"

SYSTEM = ("systemd-sysv", "udev", "dbus", "iproute2", "procps", "kmod", "ca-certificates")
"""What a provider's minimal image has. No netbase, so /etc/protocols and /etc/services are missing."""
NEEDED = tuple(need.packages["apt"][0] for need in needs() if need.level is Level.REQUIRED)
"""What `shoal install` would ask for: the machines have no way to the package servers."""
TOOLS = (
    *("qemu-guest-agent", "nftables", "firewalld", "ufw", "make", "git", "sudo", "openssh-server"),
    *("python3-apt", "tini", "rsync", "btrfs-progs", "drbd-utils", "e2fsprogs", "restic"),
)
"""What drives the machine, the firewalls that are turned on, and what readers and Ansible have."""
DOCKER = "/srv/docker"
"""Where the packages of Docker's daemon are, for a machine that has it before Shoal."""
_DOWNLOAD = "apt-get install --yes --no-install-recommends --download-only"
ARCHIVE = f"""
mkdir -p /srv/archive/partial; cd /srv/archive; apt-get update
{_DOWNLOAD} -o Dir::Cache::archives=/srv/archive haproxy
for each in *.deb; do
  dpkg-deb --field $each; echo "Filename: ./$each"; echo "Size: $(stat -c %s $each)"
  echo "SHA256: $(sha256sum <$each | cut -c -64)"; echo
done >Packages
rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/*
echo 'deb [trusted=yes] file:/srv/archive ./' >/etc/apt/sources.list
"""
"""This script puts a folder in the package servers' place, with what an installation recommends."""
NO_WHEEL = ("pysyncobj",)
"""Dependencies that are published as source only."""


WEB = {
    "srv/cgi-bin/name": "#!/bin/sh\necho; hostname\n",
    "srv/cgi-bin/count": "#!/bin/sh\necho; i=0; while echo $i; do i=$((i + 1)); sleep 1; done\n",
}
"""What the service of the tests answers: its container's name, or a number each second without an end."""


AGENT = """[Service]
ExecStart=/usr/sbin/qemu-ga --method=isa-serial --path=/dev/ttyS1
Restart=always
[Install]
WantedBy=multi-user.target
"""
"""The program by which the tests give commands; Debian's unit of it waits for a device of QEMU's."""


DEMO = """
from shoal.demo.main import DEFAULT_CACHE as cache
from shoal.demo.packages import download
from shoal.demo.web_image import PACKAGES
download(["docker-registry"], cache)
download(PACKAGES, cache, libraries=True)
"""
"""Has the packages at hand that `make demo` downloads."""


class Image(NamedTuple):
    """What a machine starts from."""

    kernel: Path
    disk: Path


def image() -> Image:
    """The disk with this tree's Shoal, made now unless it is there. Needs root, and the workshop."""
    system = _system()
    with scratch() as folder:
        packed = json.loads(output(sys.executable, str(PACK), str(SOURCE), str(folder)))
        parts = (_release, _clone, _wheels, WEB, AGENT, DEMO, ARCHIVE, system.name, packed["digest"])
        release = kept("release", *parts)
        if not release.exists():
            _release(system, Path(packed["path"]), folder)
            folder.rename(release)
        return Image(kernel(system), release / "disk")


def _system() -> Path:
    """The tree of a machine without Shoal."""
    system = kept("system", _system, SUITE, SYSTEM, NEEDED, TOOLS, DOCKER, _DOWNLOAD)
    if system.exists():
        return system
    print(f"installing Debian {SUITE} for the test machines", file=sys.stderr, flush=True)
    with scratch() as root:
        minimal = ("--variant=minbase", f"--include={','.join(SYSTEM)}")
        run("debootstrap", *minimal, SUITE, str(root), *_mirror())
        shutil.copy("/etc/resolv.conf", root / "etc/resolv.conf")
        in_root(root, f"apt-get install --yes --no-install-recommends {' '.join((*NEEDED, *TOOLS))}")
        in_root(root, f"mkdir -p {DOCKER}/partial; {_DOWNLOAD} -o Dir::Cache::archives={DOCKER} docker.io")
        in_root(root, "apt-get clean; rm -r /var/lib/apt/lists; systemctl disable firewalld ufw")
        in_root(root, "systemctl enable systemd-networkd systemd-network-generator")
        in_root(root, "systemctl disable apt-daily.timer apt-daily-upgrade.timer e2scrub_reap")
        (root / "etc/machine-id").write_text("")  # each machine draws its own
        (root / "etc/hostname").unlink(missing_ok=True)  # from the kernel's command line
        root.rename(system)
    return system


def _mirror() -> list[str]:
    """Where this machine's apt takes the suite from; nothing, if it is another distribution's."""
    wanted = ("Identifier: Packages", f"Codename: {SUITE}", "Component: main")
    found = output("apt-get", "indextargets", "--format", "$(REPO_URI)", *wanted).split()
    return found[:1]


def _release(system: Path, source: Path, directory: Path) -> None:
    """The disk of a machine on which Shoal can be installed, from a clone or from a wheel."""
    print("preparing Shoal for the test machines", file=sys.stderr, flush=True)
    root = directory / "root"
    run("cp", "--archive", "--reflink=auto", str(system), str(root))
    _wheels(source, root / "srv/wheels")
    (root / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /srv/wheels\n")
    _clone(root)
    in_root(root, ARCHIVE)
    shutil.copy(docker_cli() or "", root / "usr/local/bin/docker")
    (root / "etc/systemd/system/agent.service").write_text(AGENT)
    in_root(root, "systemctl enable agent")
    (root / "etc/hosts").write_text("127.0.0.1 localhost\n127.0.1.1 machine1 machine2 machine3\n")  # for sudo
    (root / "srv/images").mkdir()
    build_image(root / "srv/images", "web", WEB)
    run("mke2fs", "-q", "-t", "ext4", "-d", str(root), str(directory / "disk"), SIZE)
    shutil.rmtree(root)


def _clone(root: Path) -> None:
    """A clone in /root/clone, set up: the machines have no way to the package servers."""
    run("git", "clone", "--quiet", "--no-hardlinks", str(SOURCE), str(root / "root/clone"))
    (root / "root/packages.py").write_text(DEMO)
    in_root(
        root,
        "cd /root/clone; ./setup/system required playground; ./setup/python;"
        ".venv/bin/python -P ../packages.py",
    )


def _wheels(source: Path, directory: Path) -> None:
    """Shoal and its dependencies as packages for the machine's Python, whichever the host's is."""
    pip = (sys.executable, "-m", "pip")
    build = (*pip, "wheel", "--quiet", "--no-deps", "--use-pep517", "--wheel-dir", str(directory))
    project = tomllib.loads((SOURCE / "pyproject.toml").read_text())
    needs = project["project"]["dependencies"]
    run(*build, str(source), *(need for need in needs if need.startswith(NO_WHEEL)))
    (shoal,) = directory.glob("shoal-*.whl")
    run(
        *(*pip, "download", "--quiet", "--dest", str(directory), "--find-links", str(directory)),
        *(
            "--only-binary=:all:",
            "--python-version",
            PYTHON,
            str(shoal),
            *project["build-system"]["requires"],
        ),
    )


if __name__ == "__main__":
    with workshop():
        print(*image(), sep="\n")
