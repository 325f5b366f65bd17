"""The form of a public name says how it is called. It is written alike on every version of Python.

`(a, b=, *, c=)` takes a, and b and c if they are given. `async(…)` is awaited, and `static(…)` is called on
the class too. A name that is only read has the empty form. This file also runs beside each release's code,
so it imports nothing of Shoal's.
"""

import ast
import dis
import enum
import inspect
from collections.abc import Iterator
from inspect import Parameter, Signature
from types import FunctionType, MethodType
from typing import Any

import msgspec

PACKAGES = ("cluster", "netplane", "worker", "manager", "shoal")


def is_shoals(value: object) -> bool:
    return str(getattr(value, "__module__", "")).partition(".")[0] in PACKAGES


def defined(body: list[ast.stmt]) -> Iterator[str]:
    """Yield the public names that the body of a module defines, or lists in `__all__`."""
    for node in body:
        names = []
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            names = [node.name]
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            names = [each.id for target in targets for each in ast.walk(target) if _is_assigned(each)]
            if names == ["__all__"] and isinstance(node.value, ast.List | ast.Tuple):
                names = ast.literal_eval(node.value)
        yield from (name for name in names if not name.startswith("_") and name != "log")


def _is_assigned(node: ast.AST) -> bool:
    return isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)


def members(cls: type) -> dict[str, str]:
    """Return the forms of the public members that a class has from Shoal's code, its instances' included."""
    forms: dict[str, str] = {}
    for base in filter(is_shoals, reversed(cls.__mro__)):
        assigned = instance_attributes(vars(base).get("__init__"))
        forms |= dict.fromkeys([*inspect.get_annotations(base), *assigned], "")
        forms |= {name: member_form(value) for name, value in vars(base).items() if name[0] != "_"}
    if issubclass(cls, enum.Enum):
        forms |= dict.fromkeys(cls.__members__, "")
    return {name: form for name, form in forms.items() if name[0] != "_"}


def instance_attributes(method: Any) -> Iterator[str]:
    """Yield what a method assigns to `self`."""
    if isinstance(method, FunctionType):
        loaded: object = None
        for step in dis.get_instructions(inspect.unwrap(unadapted(method))):
            if step.opname == "STORE_ATTR" and loaded == "self":
                yield step.argval
            if step.opname != "EXTENDED_ARG":  # since Python 3.13, one step may load two variables
                loaded = step.argval[-1] if isinstance(step.argval, tuple) and step.argval else step.argval


def unadapted(function: Any) -> Any:
    """Return today's function, if shoal.released has put another in its place."""
    return vars(function).get("today", function) if isinstance(function, FunctionType) else function


def member_form(value: Any) -> str:
    """Return the form of what a class has under a name."""
    if isinstance(value, staticmethod | classmethod):
        return "static" + _call_form(value.__func__, bound=isinstance(value, classmethod))
    return _call_form(value, bound=True) if _is_function(value) else ""


def _is_function(value: Any) -> bool:
    return callable(value) and isinstance(inspect.unwrap(value), FunctionType) and is_shoals(value)


def form(value: Any) -> str:
    """Return the form of what a module has under a name."""
    if not isinstance(value, type):
        if isinstance(value, MethodType):
            return _call_form(value.__func__, bound=True)
        return _call_form(value) if _is_function(value) else ""
    if not is_shoals(value) or issubclass(value, enum.Enum) or vars(value).get("_is_protocol"):
        return ""
    if issubclass(value, msgspec.Struct):
        return written(vars(msgspec.StructMeta)["__signature__"].__get__(value))
    for base in value.__mro__[:-1]:
        for name in ("__init__", "__new__"):
            if is_shoals(base) and name in vars(base) and not vars(base).get("_is_protocol"):
                return _call_form(getattr(base, name), bound=True)
        if not is_shoals(base) and base.__module__ not in ("abc", "typing"):
            return ""
    return "()"


def _call_form(function: Any, bound: bool = False) -> str:
    inner = inspect.unwrap(function := unadapted(function))
    awaited = inspect.iscoroutinefunction(inner) or inspect.isasyncgenfunction(inner)
    parameters = list(inspect.signature(function).parameters.values())
    if bound and parameters and parameters[0].kind is not Parameter.VAR_POSITIONAL:
        del parameters[0]
    return "async" * awaited + written(Signature(parameters))


def written(signature: Signature) -> str:
    """Write a signature without its types and the values of its defaults."""
    bare = [
        Parameter(each.name, each.kind, default=each.empty if each.default is each.empty else ...)
        for each in signature.parameters.values()
    ]
    return str(Signature(bare)).replace("=Ellipsis", "=")


def parameters(form: str) -> list[Parameter]:
    """Read the parameters of a form."""
    listed = form[form.index("(") + 1 : -1].replace("=", "=...")
    return list(inspect.signature(eval(f"lambda {listed}: None")).parameters.values())


def mismatch(old: str, new: str) -> str:
    """Return why some call of the old form fails with the new one or means something else, or nothing."""
    if old == new or not old:
        return ""
    if not new:
        return "it is no longer called"
    if ("async" in old.partition("(")[0]) != ("async" in new.partition("(")[0]):
        return "one is async, and the other is not"
    if old.startswith("static") and not new.startswith("static"):
        return "it needs an instance now"
    before, now = parameters(old), parameters(new)
    kinds, by_name = {each.kind for each in now}, {each.name: each for each in now}
    given = set()
    for place, each in enumerate(before):
        match = by_name.get(each.name)
        if each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD):
            at_its_place = place < len(now) and now[place].kind is each.kind
            if not (at_its_place if each.kind is each.VAR_POSITIONAL else each.kind in kinds):
                return f"{each} is gone or has moved"
            continue
        if each.kind is not each.KEYWORD_ONLY:
            match = now[place] if place < len(now) and now[place].kind <= each.POSITIONAL_OR_KEYWORD else None
            if not match or (each.kind is not each.POSITIONAL_ONLY and match.name != each.name):
                return f"{each.name} is no longer argument {place + 1}"
        is_keyword = match.kind is not each.POSITIONAL_ONLY if match else each.VAR_KEYWORD in kinds
        if each.kind is not each.POSITIONAL_ONLY and not is_keyword:
            return f"{each.name} is no longer a keyword"
        if match and each.default is each.empty:
            given.add(match.name)
    variable = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)
    required = [each.name for each in now if each.default is each.empty and each.kind not in variable]
    return next((f"{name} needs a default" for name in required if name not in given), "")
