"""Gives a module that has just loaded the earlier forms of call and the earlier members in the table."""

import sys
import warnings
from collections import defaultdict
from collections.abc import Callable, Sequence
from functools import cache, reduce, update_wrapper
from importlib import import_module
from inspect import iscoroutinefunction
from types import FrameType, ModuleType
from typing import Any

_PACKAGES = frozenset({"cluster", "netplane", "worker", "manager", "shoal"})


def adapt(module: ModuleType, lines: Sequence[Sequence[str]]) -> None:
    """Carry out a module's lines. Each is a name, a verb and the rest."""
    forms: dict[str, list[tuple[str, str]]] = defaultdict(list)
    for subject, verb, rest in lines:
        name, parenthesis, parameters = subject.partition("(")
        if parenthesis:
            forms[name].append((verb, f"({parameters} {rest}"))
        elif verb in ("was", "by"):
            forms[name].append((verb, rest))
        elif verb != "changed:":
            cls, _, members = name.partition(".")
            for member in members.split(","):
                title = f"{module.__name__}.{cls}.{member}"
                assert member not in vars(getattr(module, cls)), f"{title} is back: see cluster/released.txt"
                setattr(getattr(module, cls), member, Member(title, verb, rest))
    for name, its_forms in forms.items():
        _adapt_call(module, name, its_forms)


def named(reference: str) -> Any:
    """Import what `module:name` refers to."""
    module, _, name = reference.partition(":")
    return getattr(import_module(module), name)


class Member:
    """A member of an earlier release leads to another attribute, to an adapter, or to an error."""

    def __init__(self, title: str, verb: str, target: str) -> None:
        self.title, self.verb = title, verb
        self.target = target + title.rpartition(".")[2] if verb == "->" and target[-1] == "." else target

    def __get__(self, instance: object, owner: type | None = None) -> Any:
        if instance is None:
            return self._of_class(owner)
        self._warn()
        if ":" in self.target:
            return named(self.target).__get__(instance, owner)
        return reduce(getattr, self.target.split("."), instance)

    def _of_class(self, owner: type | None) -> Any:
        if self.verb != "->":
            return self
        return named(self.target) if ":" in self.target else getattr(owner, self.target, self)

    def __set__(self, instance: object, value: object) -> None:
        self._warn()
        if ":" not in self.target:
            *path, last = self.target.split(".")
            setattr(reduce(getattr, path, instance), last, value)
        elif isinstance(adapter := named(self.target), property):
            adapter.__set__(instance, value)
        else:
            raise AttributeError(f"{self.title} is only kept for older versions of Shoal, and can't be set")

    def _warn(self) -> None:
        if self.verb == "removed:":
            raise AttributeError(f"{self.title} was removed: {self.target}")
        warnings.warn(f"{self.title} is now {self.target}", DeprecationWarning, stacklevel=3)


def _adapt_call(module: ModuleType, name: str, forms: Sequence[tuple[str, str]]) -> None:
    first, _, method = name.partition(".")
    value, title = getattr(module, first), f"{module.__name__}.{name}"
    if not isinstance(value, type):
        adapted = _adapted(title, value, None, forms)
        package = module.__name__
        while package:  # a package may have taken the function over while it loaded
            if vars(sys.modules[package]).get(first) is value:
                vars(sys.modules[package])[first] = adapted
            package = package.rpartition(".")[0]
    elif not method and hasattr(value, "__struct_fields__"):
        meta: Any = type(value)
        members = {"__call__": _adapted(title, meta.__call__, value, forms), "__signature__": None}
        value.__class__ = type(meta.__name__, (meta,), members)
    else:
        method = method or ("__new__" if issubclass(value, tuple) else "__init__")
        today = vars(value)[method]
        if isinstance(today, classmethod | staticmethod):
            setattr(value, method, type(today)(_adapted(title, today.__func__, value, forms)))
        else:
            setattr(value, method, _adapted(title, today, value, forms))


def _adapted(
    title: str, today: Callable[..., Any], cls: type | None, forms: Sequence[tuple[str, str]]
) -> Callable[..., Any]:
    """Return a function that takes every form. Calls from Shoal's own code pass straight through."""

    @cache
    def calls() -> Any:
        return named("shoal.released.calls:Calls")(title, today, cls, forms)

    def call(*args: Any, **kwargs: Any) -> Any:
        return (today if _is_own(sys._getframe().f_back) else calls())(*args, **kwargs)

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await (today if _is_own(sys._getframe().f_back) else calls())(*args, **kwargs)

    adapted: Callable[..., Any] = call_async if iscoroutinefunction(today) else call
    update_wrapper(adapted, today)
    del vars(adapted)["__wrapped__"]  # or `inspect.signature` would refuse the earlier forms
    vars(adapted).update(today=today, calls=calls)
    return adapted


def _is_own(caller: FrameType | None) -> bool:
    return caller is not None and caller.f_globals.get("__name__", "").partition(".")[0] in _PACKAGES
