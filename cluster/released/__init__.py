"""Keeps the module paths and public names of earlier releases importable, by the table `released.txt`.

An old path gives the very module that has the new path, and an old name the very object, each with a
DeprecationWarning that names the new place. The table's header describes its lines. Those on arguments and
members are carried out by shoal.released.
"""

import os
import sys
import warnings
from importlib import import_module
from importlib.machinery import ModuleSpec, SourceFileLoader
from types import CodeType, ModuleType

from cluster.released.neighbours import share_name

_modules: dict[str, str] = {}  # old path -> new path
_names: dict[str, list[tuple[str, str, str]]] = {}  # old attribute -> (its module, verb, target)
_owners: set[str] = set()  # the modules whose attributes have lines
_replaced: dict[tuple[str, str], list[object]] = {}  # what assignments to old names have replaced
_unadapted: dict[str, list[list[str]]] = {}  # module -> its lines on arguments and members, until it loads


def install(package: str) -> None:
    """Make the old paths and names in a top-level package work. Its `__init__.py` calls this."""
    if _Finder not in sys.meta_path:
        _read_table()
        # First, or the files of a moved package would be executed again under its old path.
        sys.meta_path.insert(0, _Finder)
    _adopt(sys.modules[package])
    if package != "shoal":  # a folder of that name is a clone
        share_name(
            sys.modules[package], lambda name: name in _modules or name in _owners or bool(_file(name))
        )


def skip_adapters() -> None:
    """Adapt no more arguments or members. Shoal's own programs need none, and call this as they start."""
    _unadapted.clear()


def forget_names() -> None:
    """Free the table of old names, which takes a daemon's memory. The old paths of modules stay."""
    _names.clear()


def lines() -> list[list[str]]:
    """Return the table's lines, each as its subject, its verb and the rest."""
    with open(f"{os.path.dirname(__file__)}.txt", encoding="utf-8") as table:
        return [line.split(" ", 2) for line in table.read().splitlines() if line and line[0] != "#"]


def _read_table() -> None:
    for old, verb, target in lines():
        module, _, name = old.partition(":")
        if "." in name or verb not in ("->", "="):
            _unadapted.setdefault(module, []).append([name, verb, target])
            continue
        if not name:
            _modules[old] = target
            module, _, name = old.rpartition(".")
            verb = "module"
        _owners.add(module)
        _names.setdefault(name, []).append((module, verb, target))


def _file(module: str) -> str | None:
    # Not by `__file__`: a confined manager reaches its code by other paths, which it puts in `__path__`.
    base = os.path.join(os.path.dirname(sys.modules["cluster"].__path__[0]), *module.split("."))
    return next(filter(os.path.isfile, (f"{base}/__init__.py", f"{base}.py")), None)


def _current(module: str) -> str:
    """Return the path that a module has today: follow the most specific line until a file is there."""
    prefix = module
    while prefix and prefix not in _modules:
        prefix = prefix.rpartition(".")[0]
    if not prefix or _file(prefix):
        return module
    return _current(_modules[prefix] + module.removeprefix(prefix))


def _line(module: str, name: str) -> tuple[str, str]:
    """Return the verb and target of an attribute's line, under whichever path it names the module."""
    lines = (line[1:] for line in _names.get(name, ()) if _current(line[0]) == module)
    return next(lines, ("", ""))


def _follow(module: str, name: str) -> tuple[str, str]:
    """Return the module and the dotted attribute at the end of a name's chain of lines."""
    first, dot, rest = name.partition(".")
    verb, target = _line(module, first)
    if verb != "->" or first in vars(import_module(module)):
        return module, name
    other, _, new = target.rpartition(":")
    return _follow(_current(other or module), new + dot + rest)


def _holder(module: str, name: str) -> tuple[object, str]:
    """Return the object that has a moved attribute today, and the attribute's name there."""
    new_module, new_name = _follow(module, name)
    _warn(f"{module}.{name} is now {new_module}.{new_name}", depth=3)
    holder: object = import_module(new_module)
    *parents, last = new_name.split(".")
    for parent in parents:
        holder = getattr(holder, parent)
    return holder, last


def _warn(message: str, depth: int = 2) -> None:
    warnings.warn(message, DeprecationWarning, stacklevel=depth + 1)


def _adopt(module: ModuleType) -> None:
    """Give a module, and the submodules that it has loaded so far, their old attributes."""
    module.__class__ = _Module
    for name, value in list(vars(module).items()):
        if type(value) is ModuleType and value.__name__ == f"{module.__name__}.{name}":
            _adopt(value)


def _adapt(name: str) -> None:
    """Give a module that has loaded, and its submodules so far, their old arguments and members."""
    for each in [each for each in _unadapted if each.startswith(name) and each in sys.modules]:
        if each == name or each[len(name)] == ".":
            import_module("shoal.released.adapting").adapt(sys.modules[each], _unadapted.pop(each))


class _Module(ModuleType):
    """A module of Shoal's, which looks up in the table the attributes that it lacks."""

    def __getattr__(self, name: str) -> object:
        verb, target = _line(self.__name__, name)
        if verb == "->":
            return getattr(*_holder(self.__name__, name))
        if verb == "module":
            _warn(f"{self.__name__}.{name} is now {_current(target)}")
            return import_module(_current(target))
        if verb == "=":
            _warn(f"{self.__name__}.{name} is no longer used; its value was {target}")
            return import_module("ast").literal_eval(target)
        raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}", name=name, obj=self)

    def __setattr__(self, name: str, value: object) -> None:
        if type(value) is ModuleType and value.__name__ == f"{self.__name__}.{name}":
            _adopt(value)  # the import system binds each submodule to its package like this
            _adapt(value.__name__)
        elif name not in vars(self) and _line(self.__name__, name)[0] == "->":
            holder, new = _holder(self.__name__, name)
            _replaced.setdefault((self.__name__, name), []).append(getattr(holder, new))
            return setattr(holder, new, value)
        return super().__setattr__(name, value)

    def __delattr__(self, name: str) -> None:
        """Undo an assignment to an old name, as pytest and unittest.mock end a patch by deleting it."""
        if values := _replaced.get((self.__name__, name)):
            return setattr(*_holder(self.__name__, name), values.pop())
        return super().__delattr__(name)


class _Alias(SourceFileLoader):
    """Loads a moved module under its new path, and enters it in `sys.modules` under the old one."""

    def exec_module(self, module: ModuleType) -> None:
        _warn(f"{module.__name__} is now {self.name}")
        sys.modules[module.__name__] = import_module(self.name)

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the code that `python -m OLD` runs."""
        _warn(f"{fullname} is now {self.name}")
        return super().get_code(self.name)


class _Finder:
    """Finds moved modules. One that was split up is an empty module, whose names are in the table."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        new = _current(name)
        if new != name and (file := _file(new)):
            package = file.endswith("/__init__.py")
            spec = ModuleSpec(name, _Alias(new, file), origin=file, is_package=package)
            spec.has_location = True
            return spec
        if new in _owners and not _file(new):
            return ModuleSpec(name, None if new == name else _Alias(new, ""), is_package=True)
        return None
