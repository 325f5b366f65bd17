"""Adds and removes the system user and group that shoald needs."""

import grp
import pwd
import shutil
import subprocess

from cluster.errors import ShoalError
from shoal.daemon.settings.manager_account import USER
from shoal.daemon.settings.values import GROUP


def add() -> None:
    """Add the manager process's user, and the group whose members may use the API's socket, where missing."""
    if not _exists(pwd.getpwnam, USER):
        comment = ("--comment", "Shoal's manager process")
        home = ("--no-create-home", "--home-dir", "/nonexistent", "--shell", "/usr/sbin/nologin")
        _run("useradd", "--system", "--user-group", *home, *comment, USER)
    if not _exists(grp.getgrnam, GROUP):
        _run("groupadd", "--system", GROUP)


def remove() -> None:
    """Remove the user, and the group if nobody is in it and no daemon of Docker's needs it."""
    if _exists(pwd.getpwnam, USER):
        _run("userdel", USER)
    if _exists(grp.getgrnam, GROUP) and not grp.getgrnam(GROUP).gr_mem and not shutil.which("dockerd"):
        _run("groupdel", GROUP)


def _exists(look: object, name: str) -> bool:
    assert callable(look)
    try:
        look(name)
    except KeyError:
        return False
    return True


def _run(*command: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise ShoalError(f"{command[0]}: {done.stderr.strip()}")
