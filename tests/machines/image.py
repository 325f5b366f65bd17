"""The disks that test machines start from.

Everything slow happens here, at the host's own speed: in a chroot, and cached by what went into it. Only the
last step, which is short, depends on Shoal's code. Machines write to disks of their own (machine.py), so
these stay as they were made.
"""

import argparse
import json
import shutil
import sys
import tomllib
from pathlib import Path
from typing import NamedTuple

from shoal.needs import Level, needs
from shoal.tools.demo.base_images import POSTGRES, PYTHON, REDIS
from shoal.tools.install.libraries import CONSTRAINTS
from tests.machines.debian import CHOSEN, INSTALL, RELEASES, Debian, minimal
from tests.machines.kernel import kernel
from tests.machines.workshop import in_root, kept, output, run, scratch, workshop
from tests.support.cluster import docker_cli
from tests.support.images import build_image

SOURCE = Path(__file__).parents[2]
PACK = SOURCE / "ansible/roles/shoal/files/pack.py"
PROJECT = tomllib.loads((SOURCE / "pyproject.toml").read_text())
SIZE = "8G"

NEEDED = tuple(need.packages["apt"][0] for need in needs() if need.level is not Level.OPTIONAL)
"""What `shoal install` and `make demo` would ask for: the machines have no way to the package servers."""
RECOMMENDED = ("haproxy", "rsync", "btrfs-progs")
TOOLS = (
    *("nftables", "firewalld", "ufw", "make", "git", "apparmor"),
    *("python3-apt", "tini", "rsync", "btrfs-progs", "drbd-utils", "e2fsprogs", "restic"),
)
"""The firewalls that are turned on, and what readers and Ansible have."""
DOCKER = "/srv/docker"
"""Where the packages of Docker's daemon are, for a machine that has it before Shoal."""
_DOWNLOAD = f"{INSTALL} --download-only"
ARCHIVE = f"""
mkdir -p /srv/archive/partial; cd /srv/archive; apt-get update
{_DOWNLOAD} -o Dir::Cache::archives=/srv/archive {" ".join(sorted({*NEEDED, *RECOMMENDED, "restic"}))}
for each in *.deb; do
  dpkg-deb --field $each; echo "Filename: ./$each"; echo "Size: $(stat -c %s $each)"
  echo "SHA256: $(sha256sum <$each | cut -c -64)"; echo
done >Packages
rm -rf /etc/apt/sources.list.d/* /var/lib/apt/lists/*
echo 'deb [trusted=yes] file:/srv/archive ./' >/etc/apt/sources.list
"""
"""This script puts a folder in the package servers' place, with what an installation may ask for."""
PIP = "[global]\nno-index = true\nfind-links = /srv/wheels\n"
"""And this setting puts one in the place of Python's package index."""
NO_WHEEL = ("pysyncobj",)
"""Dependencies that are published as source only."""
_BUILD = (sys.executable, "-m", "pip", "wheel", "--quiet", "--no-deps", "--use-pep517", "--wheel-dir")


WEB = {
    "srv/cgi-bin/name": "#!/bin/sh\necho; hostname\n",
    "srv/cgi-bin/count": "#!/bin/sh\necho; i=0; while echo $i; do i=$((i + 1)); sleep 1; done\n",
}
"""What the service of the tests answers: its container's name, or a number each second without an end."""


DEMO = """
from shoal.tools.demo.main import DEFAULT_CACHE as cache
from shoal.tools.demo.packages import download
from shoal.tools.demo.web_image import PACKAGES
download(["docker-registry"], cache)
download(PACKAGES, cache, libraries=True)
"""
"""Has the packages at hand that `make demo` downloads."""


class Image(NamedTuple):
    """What a machine starts from."""

    kernel: Path
    disk: Path


def image(debian: Debian = CHOSEN) -> Image:
    """A machine with all that the tests use, a wheel of the working tree, and a clone of its last commit.

    It is made now unless it is there. Needs root, and the workshop.
    """
    system, wheel = equipped(debian), shoal_wheel()
    commit = output("git", "-C", str(SOURCE), "rev-parse", "HEAD")
    release = kept(f"release-{debian.suite}", image, _clone, system.name, wheel.parent.name, commit)
    if not release.exists():
        with scratch() as folder:
            root = folder / "root"
            run("cp", "--archive", "--link", str(system), str(root))  # so no file may be changed in place
            shutil.copy(wheel, root / "srv/wheels")
            (root / "root/clone").rename(folder / "earlier")
            _clone(root)
            (folder / "earlier/.venv").rename(root / "root/clone/.venv")
            (root / "root/clone/.venv/.ready").touch()
            shutil.rmtree(folder / "earlier")
            to_disk(root)
            folder.rename(release)
    return Image(_kernel(), release / "disk")


def bare_image(debian: Debian = CHOSEN) -> Image:
    """A machine as it comes, without Python: it has only the folders that stand for the package servers."""
    system, dependencies = minimal(debian), wheels(debian)
    bare = kept(f"bare-{debian.suite}", bare_image, system.name, dependencies.name, ARCHIVE, PIP)
    if not bare.exists():
        with scratch() as folder:
            root = folder / "root"
            run("cp", "--archive", "--reflink=auto", str(system), str(root))
            shutil.copytree(dependencies, root / "srv/wheels")
            (root / "etc/pip.conf").write_text(PIP)
            in_root(root, ARCHIVE)
            to_disk(root)
            folder.rename(bare)
    return Image(_kernel(), bare / "disk")


def _kernel() -> Path:
    """One kernel serves all releases, as it takes long to build. Debian 12's libc lets it run on both."""
    return kernel(minimal(RELEASES["12"]))


def to_disk(root: Path) -> None:
    """Put a file `disk` in a tree's place."""
    run("mke2fs", "-q", "-t", "ext4", "-d", str(root), str(root.with_name("disk")), SIZE)
    shutil.rmtree(root)


def equipped(debian: Debian) -> Path:
    """The tree of a machine with all that installing Shoal takes, from a clone or from a wheel."""
    system, dependencies = minimal(debian), wheels(debian)
    packages = " ".join(sorted({*NEEDED, *TOOLS}))
    parts = (system.name, dependencies.name, packages, PROJECT["project"]["scripts"], WEB, DEMO, ARCHIVE, PIP)
    tree = kept(f"equipped-{debian.suite}", equipped, *parts)
    if tree.exists():
        return tree
    print(f"equipping Debian {debian.suite} for the tests", file=sys.stderr, flush=True)
    with scratch() as folder:
        root = folder / "root"
        run("cp", "--archive", "--reflink=auto", str(system), str(root))
        in_root(root, f"apt-get update; {INSTALL} {packages}; apt-get clean")
        in_root(root, "systemctl disable firewalld ufw e2scrub_reap")
        in_root(root, f"mkdir -p {DOCKER}/partial; {_DOWNLOAD} -o Dir::Cache::archives={DOCKER} docker.io")
        shutil.copytree(dependencies, root / "srv/wheels")
        (root / "etc/pip.conf").write_text(PIP)
        _clone(root)
        (root / "root/packages.py").write_text(DEMO)
        in_root(root, "cd /root/clone; ./setup/python; .venv/bin/python -P ../packages.py")
        in_root(root, ARCHIVE)
        shutil.copy(docker_cli() or "", root / "usr/local/bin/docker")
        (root / "srv/images").mkdir()
        build_image(root / "srv/images", "web", WEB)
        root.rename(tree)
    return tree


def _clone(root: Path) -> None:
    run("git", "clone", "--quiet", "--no-hardlinks", str(SOURCE), str(root / "root/clone"))


def shoal_wheel() -> Path:
    """The working tree as a wheel, made now unless it is there."""
    with scratch() as folder:
        packed = json.loads(output(sys.executable, str(PACK), str(SOURCE), str(folder)))
        built = kept("shoal", packed["digest"])
        if not built.exists():
            run(*_BUILD, str(folder / "wheel"), packed["path"])
            (folder / "wheel").rename(built)
    (wheel,) = built.glob("*.whl")
    return wheel


def wheels(debian: Debian, *platforms: str) -> Path:
    """A folder with Shoal's dependencies for a release's Python, on this platform or on others."""
    dependencies = [*PROJECT["project"]["dependencies"], *PROJECT["build-system"]["requires"]]
    downloaded = kept(f"wheels-{debian.suite}", wheels, dependencies, CONSTRAINTS.read_text(), platforms)
    if not downloaded.exists():
        with scratch() as folder:
            run(*_BUILD, str(folder), *(each for each in dependencies if each.startswith(NO_WHEEL)))
            run(
                *(sys.executable, "-m", "pip", "download", "--quiet", "--dest", str(folder)),
                *("--find-links", str(folder), "--only-binary=:all:", "--python-version", debian.python),
                *(f"--platform={platform}" for platform in platforms),
                f"--constraint={CONSTRAINTS}",
                *dependencies,
            )
            folder.rename(downloaded)
    return downloaded


def main() -> None:
    """Build the kernel, the disks and the container images that the chosen Debian's tests need."""
    parser = argparse.ArgumentParser(prog="python -m tests.machines.image", description=main.__doc__)
    parser.add_argument("arm", nargs="?", choices=["arm"], help="also build the arm64 machine")
    arguments = parser.parse_args()
    with workshop():
        print(*image(), bare_image().disk, *(each.archive() for each in (POSTGRES, PYTHON, REDIS)), sep="\n")
        if arguments.arm:
            from tests.machines.arm import arm_image  # that module imports this one

            print(arm_image().disk)


if __name__ == "__main__":
    main()
