"""A daemon loads a feature's modules at their first use, so that an idle one stays small.

While a daemon starts, `from module import name` of a listed module gives a stand-in. Its first call or
attribute loads the module and puts the real object in its place, so later uses cost nothing. That is PEP 810
for the Pythons that lack it, but for one limit: a class that is caught, matched or passed on must be the real
one. `tests/unit/daemon/test_idle_imports.py` finds such uses; the module then has to leave the list.
"""

import asyncio
import builtins
import os
import ssl
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name
from types import SimpleNamespace
from typing import Any, cast

from cluster import lazy, released

Handler = Callable[[Any], Awaitable[Any]]

_LOADER = "loader"
_ROOM_TO_COMPILE = 64 << 20
"""On a full disk Python 3.11 keeps a part of a compiled file, and can never import its module again."""
_daemons: set[str] = set()  # the packages whose lists are in use
_loaders: list[ThreadPoolExecutor] = []


class FilesReplaced(Exception):
    """Code can't be loaded. It is no ShoalError, as those are taken for a verdict on an entry or a spec."""


class StandIn:
    """Stands for a module, or for a function or class in it, until it is used."""

    __slots__ = ("__home", "__module", "__name", "__real")

    def __init__(self, module: str, name: str, home: dict[str, Any]) -> None:
        """`name` is empty for the module itself. `home` is the namespace that holds the stand-in."""
        self.__module, self.__name, self.__home = module, name, home
        self.__real: Any = None

    def __load(self) -> Any:
        if self.__real is not None:
            return self.__real
        real = self.__real = _resolve(repr(self))
        self.__home.update({name: real for name, value in self.__home.copy().items() if value is self})
        return real

    def __call__(self, /, *arguments: Any, **keywords: Any) -> Any:
        return self.__load()(*arguments, **keywords)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_") and name.endswith("_"):  # annotations look for these
            raise AttributeError(name)
        return getattr(self.__load(), name)

    def __instancecheck__(self, instance: object) -> bool:
        return isinstance(instance, self.__load())

    def __or__(self, other: object) -> "StandIn":
        """Serve in an annotation."""
        return self

    __ror__ = __or__

    def __repr__(self) -> str:
        return f"{self.__module}:{self.__name}"


@contextmanager
def loading_thread() -> Iterator[None]:
    """Let a thread with the caller's rights load for all other threads, which may be in a container's mount
    namespace or act as its user."""
    with ThreadPoolExecutor(1, _LOADER) as loader:
        loader.submit(int).result()  # starts the thread
        _loaders.append(loader)
        try:
            yield
        finally:
            _loaders.remove(loader)


def _resolve(path: str) -> Any:
    thread = threading.current_thread()
    if _loaders and thread is not threading.main_thread() and not thread.name.startswith(_LOADER):
        return _loaders[0].submit(_load, path).result()
    return _load(path)


def _load(path: str) -> Any:
    """Load no code of another installation than the one that this process started from.

    `shoal install` and Ansible never write to a release in use, but pip and dpkg do.
    """
    if path.partition(":")[0] not in sys.modules:
        if _installation() != _STARTED_FROM:
            raise FilesReplaced(
                "Shoal's files on this node were replaced or removed while it ran, and this needs code that "
                "it has not loaded: restart shoald (containers go on running)"
            )
        disk = os.statvfs(_home())
        if disk.f_bavail * disk.f_frsize < _ROOM_TO_COMPILE:
            sys.dont_write_bytecode = True
    return resolve_name(path)


def _home() -> str:
    """Not by `__file__`: a confined manager has changed `__path__` to one that it can reach."""
    return sys.modules["cluster"].__path__[0]


def _installation() -> tuple[int, int] | None:
    """Return the identity of a file that every installer writes anew; None if it is gone."""
    try:
        status = os.stat(f"{_home()}/__init__.py")
    except FileNotFoundError:
        return None
    return status.st_ino, status.st_mtime_ns


_STARTED_FROM = _installation()


def late_handler(path: str) -> Handler:
    """Return the handler `module:name`. In a daemon its first request loads it, in a thread."""
    if not _daemons or path.partition(":")[0] in sys.modules:
        return cast(Handler, resolve_name(path))
    loaded: list[Handler] = []

    async def handle(request: Any) -> Any:
        if not loaded:
            loaded.append(await asyncio.to_thread(_load, path))
        return await loaded[0](request)

    return handle


def listed(package: str) -> frozenset[str]:
    """Return the modules in a package's `late_modules.txt`, one a line, and those of libraries.

    `PACKAGE.__init__` means that the package's modules load without it.
    """
    own = Path(import_module(package).__path__[0], "late_modules.txt")
    files = (own, Path(__file__).with_name("late_libraries.txt"))
    lines = (line for file in files for line in file.read_text(encoding="utf-8").splitlines())
    return frozenset(line for line in lines if line and not line.startswith("#"))


@contextmanager
def postponed(package: str) -> Iterator[None]:
    """Let the imports in this block leave the `listed` modules for their first use. Start no thread in it."""
    usual, modules = builtins.__import__, listed(package)
    _daemons.add(package)
    released.forget_names()
    for module in sorted(modules):
        if module.endswith(".__init__"):
            lazy.defer_init(module.removesuffix(".__init__"))

    def waits(module: str) -> bool:
        return module in modules and module not in sys.modules

    def import_(
        name: str,
        globals: Mapping[str, Any] | None = None,
        locals: Mapping[str, Any] | None = None,
        fromlist: Sequence[str] | None = (),
        level: int = 0,
    ) -> Any:
        if not level and isinstance(globals, dict) and globals is locals:  # not in a function
            if not fromlist:
                if fromlist is None and waits(name) and "." not in name:  # C code passes a list
                    return StandIn(name, "", globals)
            elif waits(name) and not any(map(str.isupper, fromlist)):
                return SimpleNamespace(**{each: StandIn(name, each, globals) for each in fromlist})
            elif late := {each for each in fromlist if waits(f"{name}.{each}")}:
                package = usual(name, globals, locals, [*set(fromlist) - late, "__name__"])
                names = {each: getattr(package, each) for each in set(fromlist) - late}
                return SimpleNamespace(**names, **{n: StandIn(f"{name}.{n}", "", globals) for n in late})
        if name.partition(".")[0] == "aiohttp" and "aiohttp" not in sys.modules:
            with _replaced(ssl.SSLContext, "set_default_verify_paths", _trust_system_later):
                usual("aiohttp")  # it makes two contexts, and would read the system's CAs for each
        return usual(name, globals, locals, fromlist or (), level)

    with _replaced(builtins, "__import__", import_):
        yield


def _trust_system_later(context: ssl.SSLContext) -> None:
    """Have a context read the system's CAs at its first connection. Until then it trusts nobody."""

    def wrap_bio(*arguments: Any, **keywords: Any) -> ssl.SSLObject:
        context.set_default_verify_paths()
        vars(context).pop("wrap_bio", None)
        return context.wrap_bio(*arguments, **keywords)

    if context.verify_mode == ssl.CERT_REQUIRED:
        vars(context)["wrap_bio"] = wrap_bio


@contextmanager
def _replaced(owner: object, name: str, replacement: Callable[..., Any]) -> Iterator[None]:
    usual = getattr(owner, name)
    setattr(owner, name, replacement)
    try:
        yield
    finally:
        setattr(owner, name, usual)
