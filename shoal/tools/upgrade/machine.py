"""Copies a release to one machine by ssh, checks it there, and installs it as an operator
would."""

import re
import shlex
import subprocess
from pathlib import Path
from typing import IO, NamedTuple

from cluster.errors import InvalidArgument, ShoalError

_RECEIVE = """\
set -eu
as_root=
[ "$(id -u)" = 0 ] || as_root="sudo -n"
folder=$(mktemp -d /var/tmp/shoal-upgrade.XXXXXX)
trap 'rm -rf "$folder"' EXIT
trap 'exit 1' HUP INT TERM
chmod 755 "$folder" # apt reads it as a user of its own
cat >"$folder/$1"
"""
_PACKAGE = """\
$as_root env DEBIAN_FRONTEND=noninteractive apt-get install --yes --reinstall --allow-downgrades "$folder/$1"
"""
# A new environment, since pip leaves a package alone that has the version of the installed one. An upgrade of
# the distribution takes the module venv from the release's Python.
_ENVIRONMENT = """\
/opt/shoal/current/bin/python -m venv "$folder/new" || /usr/bin/python3 -m venv --clear "$folder/new"
mkdir "$folder/files"
case $1 in
  *.whl) "$folder/new/bin/python" -I -m zipfile -e "$folder/$1" "$folder/files" ;;
  *) tar -xzf "$folder/$1" --no-same-owner -C "$folder/files" ;;
esac
find "$folder/files" -maxdepth 3 -path '*/shoal/constraints.txt' -exec cat {} + >"$folder/constraints.txt"
"$folder/new/bin/pip" install --quiet --disable-pip-version-check -c "$folder/constraints.txt" "$folder/$1"
"""
_INSTALL = """\
$as_root "$folder/new/bin/shoal" install --yes
"""
_UNPACK = """\
dpkg-deb --extract "$folder/$1" "$folder/new"
"""
# The running daemon's flags are the words behind its name. Root must leave no compiled files in the folder.
_VALIDATE = """\
python=$(dirname "$(find "$folder/new" -path '*/bin/shoald')")/python
[ -x "$python" ] || { # a package has only a link to the system's Python
  echo "the package needs $(readlink "$python"), which this machine lacks:" \\
    "give this node the package for its version of Debian"
  exit 1
}
"$python" -I -B -c '
from cluster.objects.formats import NEWEST_FORMAT
from cluster.values.version import VERSION
print(f"shoal-format={NEWEST_FORMAT:d} version={VERSION}")
'
pid=$(systemctl show --property MainPID --value shoald 2>/dev/null) || pid=0
[ "${pid:-0}" != 0 ] || pid=$($as_root cat /run/shoald.pid 2>/dev/null) || pid=0
$as_root sed -z '1,/shoald/d' "/proc/$pid/cmdline" 2>/dev/null |
  $as_root xargs -0 "$python" -I -B -m shoal.daemon.main --validate
"""
_UNLOCK = """\
as_root=
[ "$(id -u)" = 0 ] || as_root="sudo -n"
$as_root shoal swarm unlock
"""
_OPTIONS = ("-o", "ConnectTimeout=30", "-o", "ServerAliveInterval=15")
_RELEASE_LINE = re.compile(r"^shoal-format=(\d+) version=(\S+)$\n?", re.MULTILINE)


class Checked(NamedTuple):
    """A release reads formats up to `format` (0: not known); `obstacle` says why it would not start."""

    format: int = 0
    obstacle: str = ""
    version: str = ""


def installation(file: Path) -> str:
    """Return the shell script that installs a release from its standard input; $1 is the file's name.

    Raises:
        InvalidArgument: the file is of no kind that can be installed.
    """
    return _RECEIVE + (_PACKAGE if _is_package(file) else _ENVIRONMENT + _INSTALL)


def validation(file: Path) -> str:
    """Return the shell script that has a release judge the daemon's flags and daemon.json, uninstalled."""
    return _RECEIVE + (_UNPACK if _is_package(file) else _ENVIRONMENT) + _VALIDATE


def _is_package(file: Path) -> bool:
    if not file.name.endswith((".deb", ".whl", ".tar.gz")):
        raise InvalidArgument(f"{file.name} is not a Shoal package: give a .whl, a .tar.gz or a .deb")
    return file.name.endswith(".deb")


def command(address: str, login: str, script: str, *arguments: str) -> list[str]:
    """Return the ssh command that has the machine at `address` run a shell script. login: a user, or ""."""
    far = shlex.join(["sh", "-c", script, "sh", *arguments])
    return ["ssh", *_OPTIONS, *(["-l", login] if login else []), "--", address, far]


def install(file: Path, address: str, login: str) -> list[str]:
    """Have the machine install the release, and return the installer's warnings. Its daemon has been
    restarted when this returns.

    Raises:
        ShoalError: it could not; has what the machine said.
    """
    with file.open("rb") as release:
        said = _run(command(address, login, installation(file), file.name), stdin=release)
    return [line for line in said.splitlines() if line.startswith("warning: ")]


def check(file: Path, address: str, login: str) -> Checked:
    """Return what the release says of itself and of the settings on a machine. The machine stays as it is."""
    try:
        with file.open("rb") as release:
            said = _run(command(address, login, validation(file), file.name), stdin=release)
        obstacle = ""
    except ShoalError as error:
        said = str(error)
        obstacle = _RELEASE_LINE.sub("", said).strip()
        obstacle = obstacle or "this version of Shoal can't check the daemon's settings"
    match = _RELEASE_LINE.search(said)
    return Checked(int(match[1]), obstacle, match[2]) if match else Checked(obstacle=obstacle)


def unlock(key: str, address: str, login: str) -> None:
    """Give a restarted manager the cluster's unlock key; one that is not locked refuses it.

    Raises:
        ShoalError: has what the machine said.
    """
    _run(command(address, login, _UNLOCK), told=f"{key}\n".encode())


def _run(arguments: list[str], stdin: IO[bytes] | None = None, told: bytes | None = None) -> str:
    try:
        done = subprocess.run(
            arguments, stdin=stdin, input=told, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=False
        )
    except FileNotFoundError:
        raise ShoalError("there is no ssh command here: install openssh-client") from None
    said = done.stdout.decode(errors="replace").strip()
    if done.returncode != 0:
        raise ShoalError(said or f"ssh ended with status {done.returncode}")
    return said
