"""Implements `shoal install` and `shoal uninstall`."""

import os
import shlex
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from pathlib import Path

import click

from cluster.errors import Conflict, InvalidArgument, ShoalError
from shoal import needs
from shoal.cli.forms import flag
from shoal.cli.output import activity, eprint
from shoal.client.engine.requests import Engine, Json
from shoal.daemon import upgrade_path
from shoal.daemon.membership import MembershipStore
from shoal.daemon.settings import config as settings
from shoal.daemon.settings.values import GROUP
from shoal.tools.install import (
    accounts,
    docker_service,
    libraries,
    memory,
    own_mounts,
    prerelease,
    release,
    remains,
    service,
    shell_files,
)
from shoal.tools.install.deletion import Deletion
from shoal.tools.install.unit_flags import drop_ins, service_settings

_COMMAND = Path("/usr/local/bin/shoal")
_COMMAND_FOR_SUDO = Path("/usr/bin/shoal")
"""This link is added where sudo's secure_path lacks /usr/local/bin, as on Rocky and Alma."""
_FORCE = "`shoal uninstall --force`"
"""Refusals name the whole command, since `apt-get remove` shows them, too."""
_SMALL_TOOLS = ("nft", "docker-init")


@click.command()
@flag("-y --yes", "Install missing system packages without asking")
@flag("--keep-libraries", "Copy this environment's libraries even if they are not the tested versions")
@flag("--ignore-memory", "Upgrade even if so little memory is left that the kernel may kill a container")
def install(yes: bool, keep_libraries: bool, ignore_memory: bool) -> None:
    """Install Shoal on this machine as a service, or upgrade it.

    The command copies Shoal to /opt/shoal, creates a systemd unit, starts the daemon, and enables it at boot.
    To upgrade, run the command from the next version of Shoal. Settings, data and running containers are
    preserved. The command refuses to skip a version while the older one runs.

    If the libraries in your Python environment are not the versions that Shoal was tested with, the command
    downloads the tested versions for the daemon from the Python package index.
    """
    _check_root("install")
    service.check_systemd()
    with service.alone():
        _install(service_settings(), yes=yes, keep_libraries=keep_libraries, ignore_memory=ignore_memory)


def _install(config: settings.DaemonConfig, *, yes: bool, keep_libraries: bool, ignore_memory: bool) -> None:
    upgrade_path.check(config)
    service.check_docker(config)
    memory.check_room(config, ignore=ignore_memory)
    _install_packages(yes)
    _bring_tools(yes)
    _bring_haproxy(yes)
    os.umask(0o022)  # the manager process, which is not root, reads what is written here
    eprint(f"Copying Shoal to {release.PREFIX}")
    with activity("copying", logged=False):
        copy = _copy(release.PREFIX, keep_libraries)
    _keep_python(release.interpreter())
    accounts.add()
    settings.DEFAULT_CONFIG_FILE.parent.mkdir(exist_ok=True)
    before = release.in_use()
    release.take_into_use(copy)
    if service.has_dockers_socket(config):
        docker_service.write()
    else:
        docker_service.remove()
    service.write_unit(release.PREFIX)
    _put_on_path(_COMMAND)
    if _sudo_lacks(_COMMAND.parent):
        _put_on_path(_COMMAND_FOR_SUDO)
    shell_files.write()
    if service.running() and not service.outdated(config):
        eprint("The daemon runs, and is up to date")
    else:
        eprint("Starting the daemon")
        with activity("waiting for the daemon", logged=False):
            _start(copy, before)
    release.remove_old()
    _recommend_docker_command()
    prerelease.warn()
    _print_next_steps(config)


def _copy(prefix: Path, keep_libraries: bool) -> Path:
    """Make the release, with the tested libraries unless the user wants those of this environment."""
    untested = ", ".join(release.untested())
    if untested and not keep_libraries:
        eprint(f"Fetching the tested libraries, since this environment has {untested}")
        try:
            with libraries.fetched() as packages:
                return release.make(prefix, packages)
        except libraries.NotFetched as error:  # a machine without a package index can still be installed
            eprint(f"warning: {error}")
    if untested:
        eprint(f"warning: the service gets untested libraries: {untested}")
    return release.make(prefix)


def _check_root(verb: str) -> None:
    if os.geteuid() != 0:
        program = shlex.quote(str(Path(sys.argv[0]).absolute()))
        raise InvalidArgument(f"this needs root: type sudo {program} {verb}")


def _install_packages(yes: bool) -> None:
    """Install what `needs.txt` says that the daemon needs, if the user wants that.

    Raises:
        ShoalError: the daemon can't run without what is missing.
    """
    missing = needs.missing(needs.Level.REQUIRED)
    if not missing:
        return
    for need in missing:
        eprint(f"Missing: {need.names[0]}, needed for {need.use}")
    command = needs.install_command(missing, needs.manager())
    if command and (yes or _wanted(f"Install them now ({command})?")):
        _run_package_manager(command)
    if needs.missing(needs.Level.REQUIRED):
        advice = f"type {command}, or run this again with --yes" if command else "no known package has them"
        raise ShoalError(f"packages are missing that the daemon needs: {advice}")


def _by_dpkg() -> bool:
    """Return whether Shoal's Debian package is being installed, while dpkg holds apt's lock."""
    return "DPKG_MAINTSCRIPT_PACKAGE" in os.environ


def _bring_tools(yes: bool) -> None:
    """Offer nft and an init at the first installation, and runc where crun is too old. Shoal runs without
    them."""
    first = release.in_use() is None
    lacking = [each for each in needs.needs() if each.names[0] in _SMALL_TOOLS and not each.found()]
    for need in (*needs.replaceable(needs.Level.REQUIRED), *lacking):
        may = not _by_dpkg() and (first or need not in lacking)
        if may and (yes or _wanted(f"Install a package for {need.use}?")):
            _read_package_lists()  # they decide the package's name
            if command := needs.install_command([need], needs.manager()):
                _run_package_manager(command)
        elif command := needs.install_command([need], needs.manager()):
            eprint(f"For {need.use}, this node needs a package: {command}")


def _keep_python(python: Path) -> None:
    """Tell apt that the release needs its Python, or `apt autoremove` takes it once a newer one is the
    default. The Debian package says so itself."""
    if python.parent == Path("/usr/bin") and shutil.which("apt-mark") and not _by_dpkg():
        done = subprocess.run(["apt-mark", "manual", python.name], capture_output=True, check=False)
        if done.returncode != 0:
            eprint(
                f"warning: apt may remove the Python that Shoal runs in: type apt-mark manual {python.name}"
            )


def _bring_haproxy(yes: bool) -> None:
    """Offer haproxy at the first installation, and switch the service of its package off: shoald runs the
    program itself. One that was there before is somebody's, and stays as it is."""
    (need,) = (each for each in needs.needs() if each.names == ("haproxy",))
    command = None if need.found() else needs.install_command([need], needs.manager())
    if command is None:
        return
    may = release.in_use() is None and not _by_dpkg()
    in_use = service.is_used("haproxy.service")  # as with a program outside the PATH
    if may and (yes or _wanted(f"Install haproxy, which `shoal ingress` needs ({command})?")):
        _run_package_manager(command)
    if not need.found():
        eprint(f"For the HTTP ingress (`shoal ingress`), this node needs haproxy: {command}")
        return
    if in_use:
        return
    try:
        service.disable("haproxy.service")
    except ShoalError as error:
        eprint(f"haproxy's own service, which Shoal does not need, could not be switched off: {error}")


@cache
def _read_package_lists() -> None:
    if needs.manager() == "apt":
        subprocess.run(["apt-get", "update", "-qq"], check=False)


def _run_package_manager(command: str) -> None:
    _read_package_lists()
    arguments = [*shlex.split(command), "--noconfirm" if needs.manager() == "pacman" else "-y"]
    subprocess.run(arguments, env=os.environ | {"DEBIAN_FRONTEND": "noninteractive"}, check=False)


def _wanted(question: str) -> bool:
    """Ask; without a terminal nobody answers, which is a no."""
    return sys.stdin.isatty() and click.confirm(question, default=True, err=True)


def _recommend_docker_command() -> None:
    if shutil.which("docker") is None:
        eprint("There is no docker command here, which tools such as Dokploy and Coolify need. Install one")
        eprint(
            "without Docker's daemon: the package docker-cli (Debian 13, Fedora), or Docker's docker-ce-cli"
        )


def _put_on_path(link: Path) -> None:
    target = release.PREFIX / release.CURRENT / "bin" / "shoal"
    if link.is_symlink() and link.readlink() == target:
        return
    if os.path.lexists(link):
        eprint(f"{link} exists and is left as it is; the command is {target}")
        return
    link.parent.mkdir(parents=True, exist_ok=True)
    link.symlink_to(target)


def _sudo_lacks(folder: Path) -> bool:
    """Return whether sudo takes a folder out of the PATH."""
    environment = os.environ | {"PATH": f"{os.environ.get('PATH', os.defpath)}:{folder}"}
    command = ["sudo", "-n", "printenv", "PATH"]
    try:
        path = subprocess.check_output(
            command, env=environment, stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL, text=True
        )
    except (OSError, subprocess.CalledProcessError):  # there is no sudo, or it does not tell
        return False
    return str(folder) not in path.strip().split(":")


def _start(copy: Path, before: Path | None) -> None:
    """Start the daemon; if it fails, go back to the release that ran before. One that was stopped
    stays so, as it may be too old to read what the new one has migrated."""
    ran = service.running()
    try:
        service.start()
    except ShoalError:
        if ran and before is not None and before != copy:
            release.take_into_use(before)
            service.start()
            eprint(f"The previous version of Shoal is running again ({before})")
        raise


def _print_next_steps(config: settings.DaemonConfig) -> None:
    socket = next((each for each in settings.listeners(config) if each.path), None)
    if socket is None:
        eprint("Shoal runs.")
        return
    swarm = Engine(str(socket)).get("/info")["Swarm"]
    eprint(f"Shoal runs, and answers on {socket}")
    user = os.environ.get("SUDO_USER", "USER")
    if swarm["LocalNodeState"] == "inactive":
        eprint("Next:")
        if str(socket) != settings.DEFAULT_HOST:
            eprint(f"  export DOCKER_HOST={socket}")
        eprint("  sudo shoal swarm init                 here, to begin a cluster with this machine")
        eprint(
            "  sudo shoal swarm join-token worker    on a manager, to see how this machine joins its cluster"
        )
        eprint(f"  sudo usermod -aG {GROUP} {user}          to use Shoal without sudo from the next login on")
        eprint("                                        (its members can become root, by way of a container)")


@click.command()
@flag("-f --force", "Leave the cluster and stop all containers first")
@flag("--purge", "Remove images, volumes, networks, the cluster's state and settings, too")
def uninstall(force: bool, purge: bool) -> None:
    """Remove the service and all that it has put into the kernel; keep data and settings.

    Refuses while containers run or the node is in a cluster. Disks that you have mounted stay mounted.
    With --purge, the command lists the data that it has kept or could not delete.
    """
    _check_root("uninstall")
    service.check_systemd()
    with service.alone():
        _uninstall(service_settings(), force=force, purge=purge)


def _uninstall(config: settings.DaemonConfig, *, force: bool, purge: bool) -> None:
    if service.running():
        _empty(config, force=force)
    elif not force and (remains.running(config) or MembershipStore(Path(config.data_root, "swarm")).exists()):
        raise Conflict(
            "this node is in a cluster or runs containers, though its daemon does not run: "
            f"`systemctl start shoald` and try again, or let {_FORCE} end what there is"
        )
    eprint("Stopping the daemon")
    service.remove()
    remains.remove(config)
    for link in (_COMMAND, _COMMAND_FOR_SUDO):
        if link.is_symlink() and link.readlink().is_relative_to(release.PREFIX):
            link.unlink()
    shell_files.remove()
    _delete_files(Path(config.data_root), purge=purge)


def _delete_files(data: Path, *, purge: bool) -> None:
    """Delete the program, and with `purge` the data and settings. Say what is left.

    Raises:
        ShoalError: files could not be deleted.
    """
    folder, deletion = settings.DEFAULT_CONFIG_FILE.parent, Deletion()
    if purge:
        deletion.delete_data(data)
        deletion.delete(folder)
    else:
        deletion.spare(data)
    deletion.delete(release.PREFIX)
    for line in deletion.report():
        eprint(line)
    if purge:
        accounts.remove()
    else:
        for what, path in (("settings are", folder), ("data, with all volumes, is", data)):
            if own_mounts.names_in(path):
                eprint(f"Shoal's {what} still in {path}")
    for drop_in in drop_ins():
        eprint(f"Kept {drop_in}: your settings of the unit also apply to a new installation")
    if deletion.failures:
        raise ShoalError("the service is gone, but not all files: remove the cause, and delete them yourself")
    if not purge:
        eprint("Shoal is gone")
    elif deletion.kept:
        eprint("Shoal is gone. Its data is deleted, except for what is listed above")
    else:
        eprint(f"Shoal is gone, with all its data in {data}")


def _how_to_leave(swarm: Json) -> str:
    if swarm.get("ControlAvailable") and swarm.get("Managers") == 1:
        return (
            "this node is its cluster's only manager, and without it the cluster ends: make another one a "
            f"manager first (`shoal node promote NODE`), or end the cluster with {_FORCE}"
        )
    demotion = f"  shoal node demote {swarm['NodeID']}\n" if swarm.get("ControlAvailable") else ""
    return (
        "this node is in a cluster. To let its tasks move elsewhere, type on another manager\n"
        f"  shoal node update --availability drain {swarm['NodeID']}\n{demotion}"
        f"and when `shoal ps` shows none here any more\n  shoal swarm leave\n{_FORCE} leaves at once"
    )


def _empty(config: settings.DaemonConfig, *, force: bool) -> None:
    """See that the node is in no cluster and runs no container; if forced, make it so.

    Raises:
        Conflict: it is not so; says what to type.
    """
    socket = next((each for each in settings.listeners(config) if each.path), None)
    if socket is None:
        if not force:
            raise Conflict(
                f"the daemon serves no unix socket to ask by what runs here; {_FORCE} ends all of it"
            )
        return
    engine = Engine(str(socket))
    swarm = engine.get("/info")["Swarm"]
    if swarm["LocalNodeState"] != "inactive":
        if not force:
            raise Conflict(_how_to_leave(swarm))
        eprint("Leaving the cluster")
        engine.post("/swarm/leave", force=True)
    running = engine.get("/containers/json")
    if running and not force:
        names = ", ".join(each["Names"][0].removeprefix("/") for each in running)
        raise Conflict(f"containers run here: {names}. Stop them, or let {_FORCE} do it")
    if running:
        eprint(f"Stopping {len(running)} containers")
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(lambda each: engine.post(f"/containers/{each['Id']}/stop"), running))
