"""Runs `shoal` as on macOS or Windows, as far as Linux can show it: `python other_system.py PLATFORM HOST`.

Modules that the system or an installation there lacks can't be imported, and Shoal's own code reads its
name in `sys.platform`. Prints, as JSON, how each command has ended.
"""

import contextlib
import importlib
import importlib.metadata
import io
import json
import os
import pkgutil
import signal
import socket
import sys
import tomllib
import traceback
import types
from collections.abc import Iterator
from pathlib import Path

import click
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

HOME = Path(__file__).parents[3]
CLIENT = (
    "cli",
    "client",
    "commands",
    "compose",
    "deploy",
    "stack",
    "tools.migrate",
    "tools.provision",
    "tools.upgrade",
)
"""These packages of `shoal` make up the client."""
_OURS = ("shoal", "cluster", "worker", "manager", "netplane")
_POSIX = ("fcntl", "termios", "tty", "pty", "pwd", "grp", "resource", "syslog", "readline", "curses")
_NOT_ON_WINDOWS = {
    os: (
        "getuid",
        "geteuid",
        "getgid",
        "chown",
        "fchmod",
        "fork",
        "killpg",
        "O_NOFOLLOW",
        "O_CLOEXEC",
        "O_DIRECTORY",
    ),
    signal: ("SIGHUP", "SIGPIPE", "SIGWINCH", "SIGKILL", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGTSTP"),
    socket: ("AF_UNIX",),
}


def requirements(**system: str) -> dict[str, SpecifierSet]:
    """The versions of Shoal's dependencies that pip takes on a system; without one, all dependencies."""
    versions: dict[str, SpecifierSet] = {}
    for text in tomllib.loads((HOME / "pyproject.toml").read_text())["project"]["dependencies"]:
        each = Requirement(text)
        if not system or not each.marker or each.marker.evaluate(system):
            name = canonicalize_name(each.name)
            versions[name] = versions.get(name, SpecifierSet()) & each.specifier
    return versions


def not_installed(platform: str) -> set[str]:
    """The modules of those of Shoal's dependencies that pip leaves out on that system."""
    left_out = requirements().keys() - requirements(sys_platform=platform).keys()
    owners = importlib.metadata.packages_distributions()
    return {module for module, names in owners.items() if left_out & set(map(canonicalize_name, names))}


def pretend(platform: str) -> None:
    """Have Shoal's own modules find that system; other projects' see Linux, on which they run."""
    import builtins

    blocked = not_installed(platform) | {"ctypes", *(_POSIX if platform == "win32" else ())}
    seen = {"sys": _seen(sys, (), platform=platform)}
    if platform == "win32":
        seen |= {module.__name__: _seen(module, names) for module, names in _NOT_ON_WINDOWS.items()}
    real = builtins.__import__

    def guarded(name, globals=None, locals=None, fromlist=(), level=0):  # type: ignore[no-untyped-def]
        if (globals or {}).get("__name__", "").partition(".")[0] in _OURS:
            if name.partition(".")[0] in blocked:
                raise ModuleNotFoundError(f"{globals['__name__']} imports {name}, which {platform} lacks")
            if name in seen:
                return seen[name]
        return real(name, globals, locals, fromlist, level)

    builtins.__import__ = guarded


def _seen(module: types.ModuleType, hidden: tuple[str, ...], **changed: object) -> object:
    class Seen:
        def __getattr__(self, name: str) -> object:
            if name in hidden:
                raise AttributeError(f"{module.__name__}.{name} is not on this system")
            return changed[name] if name in changed else getattr(module, name)

    return Seen()


def _lines(command: click.Command, *path: str) -> Iterator[list[str]]:
    """Each command with the least that it must be given."""
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            found = command.get_command(context, name)
            assert found is not None
            yield from _lines(found, *path, name)
        return
    words = list(path)
    for parameter in (each for each in command.params if each.required):
        words += [parameter.opts[0]] if isinstance(parameter, click.Option) else []
        words += [next(iter(getattr(parameter.type, "choices", ["./name"])))] * max(parameter.nargs, 1)
    yield words


def main(platform: str, host: str) -> None:
    pretend(platform)
    for package in (f"shoal.{name}" for name in CLIENT):
        for module in pkgutil.walk_packages(importlib.import_module(package).__path__, f"{package}."):
            if module.name != "shoal.commands.top.terminal":  # imported only where there is curses
                importlib.import_module(module.name)
    from shoal import client
    from shoal.cli import main as cli

    with client.Client(host) as library, contextlib.suppress(client.Unreachable):
        library.exec("web", ["true"])
    Path("name").touch()
    ended = {}
    for words in [*_lines(cli.shoal), ["doctor", "--cluster"], ["cluster", "backup", "--verify", "name"]]:
        said = io.StringIO()
        with contextlib.redirect_stderr(said), contextlib.redirect_stdout(io.TextIOWrapper(io.BytesIO())):
            try:
                cli.main(["--host", host, *words])
            except SystemExit:
                pass
            except Exception:  # noqa: BLE001 - the test shows it
                traceback.print_exc()
        ended[" ".join(words)] = said.getvalue()
    print(json.dumps(ended))


if __name__ == "__main__":
    main(*sys.argv[1:])
