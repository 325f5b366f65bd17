"""Resolves `userns-remap` to the subordinate ids that containers' users are mapped to.

As with dockerd, `default` stands for the user dockremap, who is made with ranges of his own where he is
missing, and `root` for no remapping.
"""

import grp
import logging
import pwd
import subprocess
from pathlib import Path

from cluster.errors import InvalidArgument, Unavailable
from cluster.values.quantities import whole
from worker.model.id_map import DEFAULT_RANGE_SIZE, IdMap, Range, free_start, parse, ranges
from worker.runtime.spawn import PATH, find

log = logging.getLogger("shoal.daemon")

DEFAULT = "default"
_USER = "dockremap"
_MAX_ID = (1 << 32) - 2
_FILES = {"u": Path("/etc/subuid"), "g": Path("/etc/subgid")}


def owner(text: str) -> str:
    """Return the setting if its user and group exist. Raises InvalidArgument."""
    if text != DEFAULT:
        _names(text)
    return text


def id_map(setting: str) -> IdMap | None:
    """Return the containers' id mapping, or None without remapping. It creates the user of `default`; blocks.

    Raises InvalidArgument, Unavailable.
    """
    if not setting:
        return None
    if setting == DEFAULT:
        _make_user()
        names = [_USER]
    else:
        names = _names(setting)
    if names[0] == "root":
        log.warning("userns-remap names root, so containers get no user namespace")
        return None
    mapping = IdMap(_ranges("u", names), _ranges("g", names))
    for kind, own in (("user", mapping.uids), ("group", mapping.gids)):
        if (size := sum(each.size for each in own)) < DEFAULT_RANGE_SIZE:
            log.warning("containers have few ids: others in images can't be used", extra={kind: size})
    return mapping


def _names(text: str) -> list[str]:
    """How the files may call a user who is given as USER[:GROUP] or UID[:GID], the name first."""
    user, colon, group = text.partition(":")
    try:
        number = whole(user, _MAX_ID)
        entry = pwd.getpwnam(user) if number is None else pwd.getpwuid(number)
    except KeyError:
        raise InvalidArgument(
            f"found no user {user!r}, expected default, USER[:GROUP] or UID[:GID]"
        ) from None
    if colon:
        try:
            number = whole(group, _MAX_ID)
            grp.getgrnam(group) if number is None else grp.getgrgid(number)
        except KeyError:
            raise InvalidArgument(
                f"found no group {group!r}, expected default, USER[:GROUP] or UID[:GID]"
            ) from None
    return [entry.pw_name, str(entry.pw_uid)]


def _ranges(kind: str, names: list[str]) -> tuple[Range, ...]:
    file = _FILES[kind]
    try:
        return ranges(parse(_text(file)), names)
    except InvalidArgument as error:
        raise InvalidArgument(
            f"userns-remap: {file}: {error}. Give one by `usermod --add-sub{kind}ids FIRST-LAST {names[0]}`"
        ) from error


def _text(file: Path) -> str:
    try:
        return file.read_text(errors="replace")
    except FileNotFoundError:
        return ""


def _make_user() -> None:
    """Have the user dockremap, and ranges of his own."""
    try:
        pwd.getpwnam(_USER)
    except KeyError:
        _run("useradd", "--system", "--user-group", "--no-create-home", "--shell", "/bin/false", _USER)
    for kind, file in _FILES.items():
        lines = parse(_text(file))
        if not any(line.owner in _names(_USER) for line in lines):
            start = free_start(lines)
            file.touch()  # usermod leaves a machine alone that has none
            _run("usermod", f"--add-sub{kind}ids", f"{start}-{start + DEFAULT_RANGE_SIZE - 1}", _USER)


def _run(program: str, *arguments: str) -> None:
    path = find(program)
    said = "it is not installed"
    if path is not None:
        done = subprocess.run(
            [path, *arguments],
            capture_output=True,
            text=True,
            errors="replace",
            env={"PATH": PATH},
            check=False,
        )
        if done.returncode == 0:
            return
        said = done.stderr.strip()
    raise Unavailable(
        f"userns-remap: {program} can't make the user {_USER}: {said}. Make one, with ranges in /etc/subuid "
        "and /etc/subgid, or name another user"
    )
