"""These functions say what packages export, and put off imports so that an idle daemon stays small."""

import sys
from collections.abc import Callable, Mapping
from importlib import import_module
from importlib.machinery import SourceFileLoader
from importlib.util import find_spec, module_from_spec
from types import ModuleType


def exports(package: str, modules: Mapping[str, str]) -> Callable[[str], object]:
    """Return a package's `__getattr__` (PEP 562). `modules` maps each name to the submodule that has it."""

    def find(name: str) -> object:
        if name not in modules:
            raise AttributeError(f"module {package!r} has no attribute {name!r}", name=name)
        return getattr(import_module(f"{package}.{modules[name]}"), name)

    return find


def fill_all(namespace: dict[str, object]) -> None:
    """Set a package's `__all__` to its public names, so that `import *` brings none of its submodules."""
    namespace["__all__"] = [
        name for name, value in namespace.items() if name[0] != "_" and not isinstance(value, ModuleType)
    ]


def defer_init(package: str) -> None:
    """Let a library's submodules be imported without its `__init__.py`, which imports all of them.

    That file runs as soon as anybody asks the package for a name that is no submodule.
    """
    if package in sys.modules or (spec := find_spec(package)) is None:
        return
    from threading import RLock  # only the daemons come here

    module = sys.modules[package] = module_from_spec(spec)
    lock, running = RLock(), False

    def find(name: str) -> object:
        nonlocal running
        missing = AttributeError(f"module {package!r} has no attribute {name!r}", name=name)
        if (name.startswith("__") and name != "__version__") or find_spec(f"{package}.{name}") is not None:
            raise missing
        with lock:  # another thread waits until the file has run
            if running:
                raise missing
            if vars(module).get("__getattr__") is find:
                running = True
                try:  # by `__path__`, which a confined manager has changed to one that it can reach
                    SourceFileLoader(package, f"{module.__path__[0]}/__init__.py").exec_module(module)
                finally:
                    running = False
                if vars(module)["__getattr__"] is find:
                    del vars(module)["__getattr__"]
        return getattr(module, name)

    vars(module)["__getattr__"] = find
