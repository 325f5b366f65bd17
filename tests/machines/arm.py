"""An arm64 machine with Debian 13's own kernel, emulated by QEMU.

The host can't run its programs, and the emulation is slow. So its packages are only unpacked, and what does
not depend on the processor comes from the other machines' tree: /etc, and the Python that compiles modules.
"""

import lzma
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from tests.machines.debian import AGENT, INSTALL, MINIMAL, RELEASES, minimal
from tests.machines.image import NEEDED, RECOMMENDED, WEB, Image, equipped, shoal_wheel, to_disk, wheels
from tests.machines.machine import Machine
from tests.machines.workshop import in_root, kept, run, scratch
from tests.support.images import DEFAULT_CONFIG
from worker.images.build import write_archive

QEMU = "qemu-system-aarch64"
DEBIAN = RELEASES["13"]
PACKAGES = sorted({*MINIMAL, *NEEDED, *RECOMMENDED, "linux-image-cloud-arm64", "busybox", "docker-cli"})
PLATFORMS = tuple(f"manylinux{libc}_aarch64" for libc in ("2014", "_2_26", "_2_28", "_2_34"))
_PACKAGES = f"/srv/shoal/lib/python{DEBIAN.python}/site-packages"
INSTALLATION = (
    f"python3 -m venv --without-pip /srv/shoal; /srv/shoal/bin/python {_PACKAGES}/bin/shoal install"
)
"""The manual's installation from a wheel, but for pip's part, which the host has done."""

_UNPACK = f"""
mkdir -p /apt/lists/partial /apt/archives/partial /arm; touch /apt/status
foreign="-o APT::Architecture=arm64 -o APT::Architectures=arm64 -o Dir::Etc::SourceList=/sources.list"
foreign="$foreign -o Dir::State=/apt -o Dir::State::status=/apt/status -o Dir::Cache=/apt"
apt-get $foreign update
{INSTALL} $foreign --download-only '?essential' {" ".join(PACKAGES)}
for each in /apt/archives/base-files_*.deb /apt/archives/*.deb; do
  dpkg-deb --fsys-tarfile $each | tar --extract --keep-directory-symlink --directory /arm
done
kernel=$(ls /arm/usr/lib/modules); depmod --basedir /arm $kernel
modprobe --dirname /arm --set-version $kernel --show-depends --all virtio_pci virtio_blk ext4 >/modules
python3 -m compileall -q -s /arm -p / /arm/usr/lib/python{DEBIAN.python}
"""
_INIT = """#!/bin/sh
mount -t devtmpfs none /dev
for each in /modules/*; do insmod $each; done
until mount -t ext4 /dev/vda /mnt; do sleep 1; done
exec switch_root /mnt /sbin/init
"""
_APPLETS = ("sh", "mount", "insmod", "sleep", "switch_root", "httpd", "wget", "timeout", "hostname", "uname")
_LIBRARIES = ("ld-linux-aarch64.so.1", "libc.so.6", "libresolv.so.2")


@dataclass(frozen=True)
class ArmImage:
    """What the machine starts from."""

    kernel: Path
    initramfs: Path
    disk: Path


class ArmMachine(Machine):
    """Its disk is as new after each power cut, and `put` does not work."""

    def __init__(self, number: int, image: ArmImage, directory: Path, records: Path) -> None:
        super().__init__(number, Image(image.kernel, image.disk), directory, records)
        self._initramfs = image.initramfs

    def _command(self, console: int, agent: int) -> list[str]:
        address = f"ip={self.address}::{self.gateway}:255.255.255.0::eth0:none net.ifnames=0"
        return [
            *("setpriv", "--pdeathsig", "KILL", QEMU, "-nodefaults", "-display", "none", "-serial", "stdio"),
            *("-machine", "virt", "-cpu", "cortex-a72", "-smp", "2", "-m", str(self._memory_mib)),
            *("-kernel", str(self._image.kernel), "-initrd", str(self._initramfs)),
            *("-append", f"console=ttyAMA0 mitigations=off {address} systemd.hostname={self.name}"),
            *("-drive", f"file={self._image.disk},format=raw,if=virtio,snapshot=on"),
            *("-netdev", f"tap,id=lan,ifname={self.name},script=no,downscript=no"),
            *("-device", f"virtio-net-pci,netdev=lan,romfile=,mac=52:54:00:56:00:{self._number:02x}"),
            *("-chardev", f"socket,id=agent,fd={agent}", "-device", "virtio-serial-pci"),
            *("-device", "virtserialport,chardev=agent,name=agent", "-device", "virtio-rng-pci"),
        ]


def arm_image() -> ArmImage:
    """The machine with the working tree's Shoal at hand, made now unless it is there. Needs the workshop."""
    system, dependencies, wheel = _system(), wheels(DEBIAN, *PLATFORMS), shoal_wheel()
    release = kept("arm-release", arm_image, system.name, dependencies.name, wheel.parent.name)
    if not release.exists():
        with scratch() as folder, scratch() as work:
            tools = work / "tools"
            run("cp", "--archive", "--link", str(equipped(DEBIAN)), str(tools))
            run("cp", "--archive", "--link", str(system / "root"), str(tools / "arm"))
            shutil.copytree(dependencies, tools / "wheels")
            shutil.copy(wheel, tools / "wheels")
            platforms = " ".join(f"--platform {each}" for each in PLATFORMS)
            pip = "/root/clone/.venv/bin/pip install --find-links /wheels --only-binary :all:"
            in_root(tools, f"{pip} {platforms} --target /arm{_PACKAGES} /wheels/{wheel.name}")
            to_disk((tools / "arm").rename(folder / "root"))
            folder.rename(release)
    (kernel,) = system.glob("root/boot/vmlinuz-*")
    return ArmImage(kernel, system / "initramfs", release / "disk")


def _system() -> Path:
    """A folder with the machine's tree, `root`, and its `initramfs`."""
    settings = minimal(DEBIAN) / "etc"
    parts = (_system, _busybox, _initramfs, _UNPACK, _INIT, _APPLETS, _LIBRARIES, WEB, settings)
    system = kept("arm-system", *parts)
    if system.exists():
        return system
    print(f"unpacking Debian {DEBIAN.suite} for arm64", file=sys.stderr, flush=True)
    with scratch() as folder, scratch() as work:
        tools, root = work / "tools", folder / "root"
        run("cp", "--archive", "--link", str(equipped(DEBIAN)), str(tools))
        (tools / "sources.list").write_text((settings / "apt/sources.list").read_text())
        in_root(tools, _UNPACK)
        (tools / "arm").rename(root)
        run("cp", "--archive", str(settings), str(root))
        (root / "etc/ld.so.cache").unlink()
        agent = AGENT.replace("isa-serial --path=/dev/ttyS1", "virtio-serial --path=/dev/virtio-ports/agent")
        (root / "etc/systemd/system/agent.service").write_text(agent.replace("\n[I", "\nRestartSec=3\n[I"))
        (root / "srv/images").mkdir(parents=True)
        config = replace(DEFAULT_CONFIG, architecture="arm64")
        write_archive(_busybox(root, work / "web", WEB), root / "srv/images/web.tar", "web", config)
        lines = dict.fromkeys((tools / "modules").read_text().splitlines())
        modules = [folder / line.split()[1].replace("/arm", "root", 1) for line in lines if "insmod " in line]
        _initramfs(_busybox(root, work / "initramfs", {"init": _INIT}), modules, folder / "initramfs")
        folder.rename(system)
    return system


def _busybox(root: Path, tree: Path, scripts: dict[str, str]) -> Path:
    """Make a tree of the machine's busybox and some scripts."""
    for folder in ("bin", "lib", "dev", "mnt"):
        (tree / folder).mkdir(parents=True)
    shutil.copy(root / "usr/bin/busybox", tree / "bin")
    for applet in _APPLETS:
        (tree / "bin" / applet).symlink_to("busybox")
    for library in _LIBRARIES:
        shutil.copy(root / "usr/lib/aarch64-linux-gnu" / library, tree / "lib")
    for name, script in scripts.items():
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / name).write_text(script)
        (tree / name).chmod(0o755)
    return tree


def _initramfs(tree: Path, modules: list[Path], archive: Path) -> None:
    """Pack a tree with the modules that the kernel needs for its disk, named in the order of loading."""
    (tree / "modules").mkdir()
    for number, module in enumerate(modules):
        (tree / f"modules/{number:02}.ko").write_bytes(lzma.decompress(module.read_bytes()))
    run("sh", "-euc", 'cd "$1"; find . | busybox cpio -o -H newc >"$2"', "sh", str(tree), str(archive))
