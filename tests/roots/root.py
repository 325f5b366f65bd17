"""A minimal Debian in a folder, entered as a container is: with its own root, processes and devices."""

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from shoal.tools.playground.playground import Playground

INCLUDED = "git,sudo"
"""What its reader has; minbase has nothing else but what apt needs."""
SETTINGS = {
    "etc/apt/apt.conf.d/reader": 'APT::Get::Assume-Yes "true";\n',
    "etc/sudoers.d/reader": "Defaults !env_reset\n",
}
"""The reader says yes to apt; the way to the package servers is in the environment."""

ENTER = """
mount --rbind /sys "$root/sys"
mount --rbind /dev "$root/dev"
mount -t tmpfs tmpfs "$root/run"
mount -t proc proc "$root/proc"
cd "$root"
mkdir -p .outside
pivot_root . .outside
hash -r
umount -l /.outside
cd /
"""
"""A shell with mounts of its own makes the mount point $root its root."""

_BOOT = f"""
bind() {{ mkdir -p "$1" "$root/$2"; mount --bind "$1" "$root/$2"; }}
mount --make-rprivate /
mount --bind "$root" "$root"
bind "$cache/apt-$suite" var/cache/apt/archives
bind "$cache/pip" root/.cache/pip
{ENTER}
echo up
exec sleep infinity
"""


def base(suite: str, cache: Path) -> Path:
    """The archive of the minimal system, made on the first call."""
    archive = cache / f"{suite}-{INCLUDED.replace(',', '-')}.tar"
    if not archive.exists():
        cache.mkdir(parents=True, exist_ok=True)
        folder, unfinished = cache / f"{suite}.new", archive.with_suffix(".new.tar")
        shutil.rmtree(folder, ignore_errors=True)
        command = ["debootstrap", "--variant=minbase", f"--include={INCLUDED}", suite, str(folder)]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        subprocess.run(["tar", "-C", folder, "-cf", unfinished, "."], check=True)
        unfinished.rename(archive)
        shutil.rmtree(folder)
    return archive


class Root:
    """One such system, with a clone of this repository in /root/shoal."""

    def __init__(self, folder: Path, suite: str, cache: Path, tests: str) -> None:
        self._tests = tests
        self._settings = {"root": str(folder), "suite": suite, "cache": str(cache)}

    @contextmanager
    def on(self) -> Iterator[Callable[..., "subprocess.Popen[str]"]]:
        """Give it power; all its processes are gone at the end. Yields what starts a command in the clone."""
        spaces = ["unshare", "--mount", "--pid", "--fork", "--kill-child"]
        settings = os.environ | self._settings
        with subprocess.Popen(
            [*spaces, "sh", "-ec", _BOOT], env=settings, stdout=subprocess.PIPE, text=True
        ) as outer:
            try:
                assert outer.stdout is not None
                assert outer.stdout.readline() == "up\n"
                first = Path(f"/proc/{outer.pid}/task/{outer.pid}/children").read_text().split()[0]

                def start(*command: str) -> "subprocess.Popen[str]":
                    enter = ["nsenter", f"--target={first}", "--mount", "--pid"]
                    enter += ["sh", "-ec", 'cd /root/shoal; exec "$@"', "sh"]
                    return subprocess.Popen(
                        [*enter, *command],
                        env=environment(self._tests),
                        text=True,
                        stdin=subprocess.DEVNULL,
                        stdout=subprocess.PIPE,
                        stderr=subprocess.STDOUT,
                    )

                yield start
            finally:
                outer.kill()


def _playground() -> Path:
    return Path(f"/var/lib/playground-{os.getpid()}")


def environment(tests: str = "") -> dict[str, str]:
    """What a root shell has there, and this machine's way to the package servers.

    Control groups are the machine's, where the usual playground's name may be taken: it gets another folder.
    """
    ways = {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}
    if "PIP_CERT" in os.environ:
        ways["PIP_CERT"] = "/etc/pip-certificates.pem"
    own = {"SHOAL_PLAYGROUND_DIR": str(_playground()), "SHOAL_TESTS": tests}
    return {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "TERM": "dumb"} | own | ways


@contextmanager
def fresh(suite: str, cache: Path, source: Path, tests: str) -> Iterator[Root]:
    """A system as it comes, gone at the end. `make test` runs there what `tests` selects, as pytest's -k."""
    folder = cache / f"{suite}.root"
    _remove(folder)
    folder.mkdir(parents=True)
    try:
        subprocess.run(["tar", "-C", folder, "-xf", base(suite, cache)], check=True)
        subprocess.run(["git", "clone", "-q", "--no-hardlinks", source, folder / "root/shoal"], check=True)
        shutil.copy("/etc/resolv.conf", folder / "etc/resolv.conf")
        for name, text in SETTINGS.items():
            (folder / name).write_text(text)
        if certificates := os.environ.get("PIP_CERT"):
            shutil.copy(certificates, folder / "etc/pip-certificates.pem")
        yield Root(folder, suite, cache, tests)
    finally:
        Playground(_playground()).down()  # its control groups; all else of it went with the system
        _remove(folder)


def _remove(folder: Path) -> None:
    """Mounts are in namespaces that ended with their last process."""
    subprocess.run(["rm", "-rf", "--one-file-system", folder], check=True)
