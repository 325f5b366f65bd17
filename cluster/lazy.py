"""These functions say what packages export."""

from collections.abc import Callable, Mapping
from importlib import import_module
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
