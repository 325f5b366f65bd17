"""Makes stand-ins for Docker Hub's `postgres`, `redis` and `python` from this system's packages.

They take what examples/shop gives to the originals, and have the distribution's versions, whatever their tags
say. The archives are kept between runs.
"""

import hashlib
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from shoal.tools.demo.packages import download, unpack
from worker.images.build import write_archive
from worker.images.oci.config import ImageConfig
from worker.node import architecture

CACHE = Path("/var/cache/shoal")
_PATH = "PATH=/usr/local/bin:/usr/bin:/bin"
_UNNEEDED = (
    *("usr/share/doc", "usr/share/man", "usr/share/locale", "usr/share/postgresql/*/man", "usr/lib/*/gconv"),
    # PostgreSQL's JIT compiler, which is two thirds of it
    *("usr/lib/*/libLLVM*", "usr/lib/*/libz3*", "usr/lib/llvm*", "usr/lib/postgresql/*/lib/bitcode"),
    "usr/lib/postgresql/*/lib/llvmjit*",
)
_POSTGRES_ENTRYPOINT = """\
#!/bin/sh
set -eu
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  chown postgres: "$PGDATA" && chmod 700 "$PGDATA"
  exec start-stop-daemon --start --chuid postgres:postgres --pidfile /none --exec "$0" -- "$@"
fi
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  password=${POSTGRES_PASSWORD:-$(cat "$POSTGRES_PASSWORD_FILE")} user=${POSTGRES_USER:-postgres}
  printf '%s\\n' "$password" |
    initdb --locale C --encoding UTF8 --data-checksums --auth trust --username "$user" --pwfile /dev/stdin \\
      ${POSTGRES_INITDB_ARGS:-}
  echo "host all all all password" >>"$PGDATA/pg_hba.conf"
  printf '%s\\n' "listen_addresses = '*'" "jit = off" >>"$PGDATA/postgresql.conf"
  database=${POSTGRES_DB:-$user}
  [ "$database" = postgres ] || echo "CREATE DATABASE $database" | postgres --single postgres
fi
exec "$@"
"""


@dataclass(frozen=True)
class Image:
    """How an image is made: `finish` does what the packages' scripts would."""

    name: str
    tag: str
    packages: tuple[str, ...]
    finish: Callable[[Path], None]
    config: ImageConfig
    modules: tuple[str, ...] = ()
    """More packages: Python's."""
    programs: tuple[Path, ...] = ()
    """Files to copy into the image's root folder."""

    @property
    def reference(self) -> str:
        """The name under which the archive is loaded."""
        return f"{self.name}:{self.tag}"

    def archive(self) -> Path:
        """Return the archive for `docker load`; it is built anew when what goes into it has changed."""
        packages = download(("busybox", *self.packages), CACHE / "packages", libraries=True)
        if self.modules:
            packages += download(self.modules, CACHE / "packages", libraries=True)
        sources = b"".join(each.read_bytes() for each in (Path(__file__), *self.programs))
        digest = hashlib.sha256(sources + " ".join(each.name for each in packages).encode()).hexdigest()
        archive = CACHE / "images" / f"{self.name}-{digest[:12]}.tar"
        if not archive.exists():
            archive.parent.mkdir(exist_ok=True)
            with tempfile.TemporaryDirectory(prefix=".", dir=archive.parent) as scratch:
                rootfs, new = Path(scratch, "rootfs"), Path(scratch, "image.tar")
                unpack(list({each.name: each for each in packages}.values()), rootfs)
                _base(rootfs)
                for program in self.programs:
                    _write(rootfs / program.name, program.read_text())
                self.finish(rootfs)
                config = replace(self.config, architecture=architecture())
                write_archive(rootfs, new, self.reference, config)
                for older in set(archive.parent.glob(f"{self.name}-*.tar")) - {archive}:
                    older.unlink(missing_ok=True)
                new.rename(archive)
        return archive


def _inside(rootfs: Path, *command: str) -> str:
    return subprocess.check_output(["chroot", rootfs, *command], text=True)


def _base(rootfs: Path) -> None:
    for path in [path for pattern in _UNNEEDED for path in rootfs.glob(pattern)]:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
    for folder in ("bin", "etc", "tmp", "usr/local/bin"):
        (rootfs / folder).mkdir(parents=True, exist_ok=True)
    (rootfs / "tmp").chmod(0o1777)
    busybox = "/bin/busybox" if (rootfs / "bin/busybox").exists() else "/usr/bin/busybox"
    for applet in set(_inside(rootfs, busybox, "--list").split()) - {"busybox"}:
        (rootfs / "bin" / applet).symlink_to(busybox)
    _write(rootfs / "etc/passwd", "root:x:0:0::/:/bin/sh\npostgres:x:999:999::/var/lib/postgresql:/bin/sh\n")
    _write(rootfs / "etc/group", "root:x:0:\npostgres:x:999:\n")


def _write(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o755 if text.startswith("#!") else 0o644)


def _postgres(rootfs: Path) -> None:
    for program in rootfs.glob("usr/lib/postgresql/*/bin/*"):
        (rootfs / "usr/local/bin" / program.name).symlink_to(f"/{program.relative_to(rootfs)}")
    folders = ("/var/lib/postgresql/data", "/var/run/postgresql")
    _inside(rootfs, "/bin/sh", "-c", 'umask 022; mkdir -p "$@"; chown 999:999 "$@"', "sh", *folders)
    _write(rootfs / "usr/local/bin/docker-entrypoint.sh", _POSTGRES_ENTRYPOINT)


def _redis(rootfs: Path) -> None:
    (rootfs / "data").mkdir()
    # One program that looks at its name; the package redis-server adds only this link, and a service.
    (rootfs / "usr/bin/redis-server").symlink_to("redis-check-rdb")
    script = '#!/bin/sh\n[ "$1" != redis-server ] || set -- "$@" --protected-mode no\nexec "$@"\n'
    _write(rootfs / "usr/local/bin/docker-entrypoint.sh", script)


def _python(rootfs: Path) -> None:
    (python,) = rootfs.glob("usr/bin/python3.*")
    (rootfs / "usr/bin/python3").symlink_to(python.name)
    (rootfs / "usr/local/bin/python").symlink_to("/usr/bin/python3")
    modules = "http.server, pathlib, psycopg2, redis, signal, sqlite3, urllib.request, uuid"
    _inside(rootfs, "/usr/bin/python3", "-E", "-c", f"import {modules}")  # compiles what each start would


def _any(pattern: str, versions: str) -> str:
    return "|".join(pattern.format(version) for version in versions.split())


_POSTGRES_VERSIONS, _PYTHON_VERSIONS = "18 17 16 15 14", "3.13 3.12 3.11"
POSTGRES = Image(
    "postgres",
    "17",
    (*(_any(each, _POSTGRES_VERSIONS) for each in ("postgresql-{}", "postgresql-client-{}")), "tzdata"),
    _postgres,
    ImageConfig(
        entrypoint=("docker-entrypoint.sh",),
        cmd=("postgres",),
        env=(_PATH, "PGDATA=/var/lib/postgresql/data"),
        stop_signal="SIGINT",
    ),
)
REDIS = Image(
    "redis",
    "7",
    ("redis-tools",),
    _redis,
    ImageConfig(
        entrypoint=("docker-entrypoint.sh",), cmd=("redis-server",), env=(_PATH,), working_dir="/data"
    ),
)
PYTHON = Image(
    "python",
    "3.13-slim",
    tuple(
        _any(each, _PYTHON_VERSIONS)
        for each in ("libpython{}-minimal", "libpython{}-stdlib", "python{}-minimal")
    ),
    _python,
    ImageConfig(cmd=("/usr/bin/python3",), env=(_PATH,)),
    tuple(
        f"python3-{name}"
        for name in ("psycopg2", "redis", "async-timeout", "deprecated", "wrapt", "packaging")
    ),
)
