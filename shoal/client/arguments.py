"""Holds the arguments of the library's calls against their annotations, before anything is sent."""

from collections.abc import Callable, Mapping, Sequence
from functools import wraps
from types import FunctionType, UnionType
from typing import Any, TypeVar, get_args, get_origin

from cluster.errors import InvalidArgument

_C = TypeVar("_C", bound=type)


def checked(cls: _C) -> _C:
    """Make the public methods of a class raise InvalidArgument for a wrong type, or an empty list."""
    for name, method in list(vars(cls).items()):
        if isinstance(method, FunctionType) and (name == "__init__" or name[0] != "_"):
            setattr(cls, name, _checked(method))
    return cls


def _checked(method: FunctionType) -> Callable[..., object]:
    @wraps(method)
    def call(*args: object, **kwargs: object) -> object:
        positional = zip(method.__code__.co_varnames[: method.__code__.co_argcount], args, strict=False)
        for name, value in (*positional, *kwargs.items()):
            # An engine is a seam: anything that acts like one will do.
            if name != "engine" and not _fits(value, wanted := method.__annotations__.get(name, Any)):
                given = "an empty list" if value in ([], ()) else f"this {type(value).__name__}"
                shown = str(getattr(wanted, "__name__", wanted) if not get_args(wanted) else wanted)
                raise InvalidArgument(
                    f"{method.__name__}: {name} must be {shown.replace('collections.abc.', '')}, not {given}"
                    + "; no list in it may be empty" * isinstance(value, Mapping)
                )
        return method(*args, **kwargs)

    return call


def _fits(value: object, wanted: Any) -> bool:
    kind, inner = get_origin(wanted) or wanted, get_args(wanted)
    if kind is UnionType:
        return any(_fits(value, each) for each in inner)
    if kind is Sequence:  # as a filter, an empty one would match everything; as a command, run a shell
        return isinstance(value, list | tuple) and bool(value) and all(_fits(v, inner[0]) for v in value)
    if kind is Mapping:
        return isinstance(value, Mapping) and all(_fits(v, inner[1]) for v in value.values())
    return kind is Any or isinstance(value, int | float if kind is float else kind)
