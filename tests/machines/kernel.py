"""The machines' kernel: Debian's source, built as user-mode Linux, which runs as an ordinary process.

Debian's own build of that lacks WireGuard, the memory controller and nftables' family inet.
The source is from Debian 13's backports: Linux 6.1 can't start a process on a processor with AMX, and lacks
the faster mode that catches system calls with seccomp.
"""

import shutil
import sys
from pathlib import Path

from tests.machines.workshop import in_root, kept, run, scratch

CONFIG = Path(__file__).with_name("kernel.config")
BACKPORTS = "trixie-backports"
PACKAGES = ("xz-utils", "gcc", "libc6-dev", "make", "flex", "bison", "bc")


def kernel(system: Path) -> Path:
    """The program that is the kernel, made now unless it is there. Args: system: a tree with Debian."""
    made = kept("kernel", kernel, build, BACKPORTS, PACKAGES, CONFIG.read_text())
    if not made.exists():
        print("building the test machines' kernel: some ten minutes", file=sys.stderr, flush=True)
        with scratch() as folder:
            root = folder / "root"
            run("cp", "--archive", "--reflink=auto", str(system), str(root))
            build(root)
            (root / "build/linux").rename(folder / "linux")
            shutil.rmtree(root)
            folder.rename(made)
    return made / "linux"


def build(root: Path) -> None:
    """Build it in a tree, as /build/linux."""
    in_root(root, f"apt-get update; apt-get install --yes --no-install-recommends {' '.join(PACKAGES)}")
    in_root(
        root,
        f"read -r _ url _ </etc/apt/sources.list; echo deb $url {BACKPORTS} main >>/etc/apt/sources.list;"
        f"apt-get update; apt-get install --yes --no-install-recommends -t {BACKPORTS} linux-source;"
        "mkdir build; tar -x --strip-components 1 -C build -f /usr/src/linux-source-*.tar.xz",
    )
    shutil.copy(CONFIG, root / "build/shoal.config")
    in_root(
        root,
        "cd build; export ARCH=um; make defconfig; scripts/kconfig/merge_config.sh -m .config shoal.config;"
        "make olddefconfig; make --jobs $(nproc) linux; strip --strip-debug linux",
    )
    missing = set(CONFIG.read_text().split()) - set((root / "build/.config").read_text().split())
    assert not {each for each in missing if each.endswith("=y")}, f"this kernel can't have {missing}"
