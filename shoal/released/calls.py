"""Tells which release a call was written for, by the number, the names and the types of its arguments.

The form whose annotations fit the arguments best is called. If forms fit equally well and mean different
things, a predicate decides that an adapter gives by `Annotated`. Without one, today's form is called with a
RuntimeWarning; between two earlier forms, the call raises TypeError.
"""

import ast
import inspect
import sys
import warnings
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from inspect import Parameter, Signature
from types import SimpleNamespace, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    NamedTuple,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from shoal.released.adapting import named

_COLLECTIONS = (list, tuple, set, frozenset)
_PLAIN = (*_COLLECTIONS, dict, str, bytes, int, float, type(None))


class Form(NamedTuple):
    """A form is one release's way to call. The signature of a method is without `self`."""

    signature: Signature
    call: Callable[..., Any]
    renamed: Mapping[str, str] = {}
    """This has today's names of parameters."""
    removed: bool = False


class _Reading(NamedTuple):
    """A reading has the parameter that a form gives each argument: first the positional ones."""

    form: Form
    parameters: Sequence[Parameter]

    def misfits(self, values: Sequence[object]) -> float:
        """Count the arguments of a wrong type. A removed form is the last resort."""
        pairs = zip(self.parameters, values, strict=True)
        return sum(not fits(value, each.annotation) for each, value in pairs) + self.form.removed / 2

    def differs(self, other: "_Reading") -> bool:
        """Return whether any values could tell two readings apart. Most calls by keyword read alike."""
        pairs = zip(self.parameters, other.parameters, strict=True)
        return any((one.name, one.annotation) != (another.name, another.annotation) for one, another in pairs)

    def has_stand_in(self, values: Sequence[object], others: Sequence["_Reading"]) -> bool:
        """Return whether the readings part at an object that fits none of them, such as a test's fake."""
        return any(
            each.name != other.parameters[place].name
            and not isinstance(values[place], _PLAIN)
            and not fits(values[place], each.annotation)
            for other in others
            for place, each in enumerate(self.parameters)
        )

    def verdict(self, values: Sequence[object]) -> bool | None:
        """Return whether the call has this form, if a predicate knows."""
        for each, value in zip(self.parameters, values, strict=True):
            if get_origin(each.annotation) is Annotated and callable(knows := get_args(each.annotation)[1]):
                return bool(knows(value))
        return None

    def disagreement(self, other: "_Reading", values: Sequence[object]) -> str:
        """Return the two parameters that one value would be, or "". An empty value for two optional ones is
        the same to both."""
        for one, another, value in zip(self.parameters, other.parameters, values, strict=True):
            names = (
                self.form.renamed.get(one.name, one.name),
                other.form.renamed.get(another.name, another.name),
            )
            optional = one.default is not one.empty and another.default is not one.empty
            if names[0] != names[1] and not (optional and isinstance(value, _PLAIN) and not value):
                return " or ".join(names)
        return ""


class Calls:
    """This callable has today's form of a function, method or constructor, and then the earlier ones."""

    def __init__(
        self, title: str, today: Callable[..., Any], cls: type | None, lines: Iterable[tuple[str, str]]
    ) -> None:
        self._title, self._skipped = title, int(cls is not None)
        self._readings: dict[tuple[object, ...], list[_Reading]] = {}
        if inspect.isfunction(today):
            signature = self._signature(today)
        else:  # msgspec's constructor
            signature = vars(named("msgspec:StructMeta"))["__signature__"].__get__(cls)
        self.forms = [Form(signature, today)]
        for verb, rest in lines:
            if verb == "by":
                self.forms.append(Form(self._signature(named(rest)), named(rest)))
            else:
                self.forms.append(self._declared(rest.split()) if verb == "was" else self._removed(rest))

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        form = self._form_of(args[self._skipped :], kwargs)
        if form is not self.forms[0] and not form.removed:
            message = (
                f"{self._title} is called as in an older version of Shoal; "
                f"today it takes {self._parameters()}"
            )
            warnings.warn(message, DeprecationWarning, stacklevel=3)
        return form.call(*args, **kwargs)

    def _form_of(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Form:
        shape = (len(args), *kwargs)
        if shape not in self._readings:
            every = (_read(form, len(args), kwargs, self.forms[0].signature) for form in self.forms)
            readings = [each for each in every if each]
            self._readings[shape] = readings[:1] + [
                each for each in readings[1:] if each.differs(readings[0])
            ]
        readings, values = self._readings[shape], [*args, *kwargs.values()]
        if len(readings) < 2:
            return readings[0].form if readings else self.forms[0]
        misfits = [each.misfits(values) for each in readings]
        best = [each for each, count in zip(readings, misfits, strict=True) if count == min(misfits)]
        best = (
            [each for each in best if each.verdict(values)]
            or [each for each in best if each.verdict(values) is None]
            or best
        )
        if best[0].form is self.forms[0] and best[0].has_stand_in(values, best[1:]):
            return best[0].form
        if unclear := next(filter(None, (best[0].disagreement(other, values) for other in best[1:])), ""):
            message = (
                f"{self._title}: versions of Shoal differ on whether this call gives {unclear}. "
                f"Pass that by keyword; today it takes {self._parameters()}"
            )
            if best[0].form is not self.forms[0]:
                raise TypeError(message)
            warnings.warn(message, RuntimeWarning, stacklevel=4)
        return best[0].form

    def _parameters(self) -> str:
        return f"({', '.join(self.forms[0].signature.parameters)})"

    def _signature(self, function: Callable[..., Any]) -> Signature:
        parameters = list(inspect.signature(function).parameters.values())[self._skipped :]
        names = vars(sys.modules.get(function.__module__, sys))
        return Signature([each.replace(annotation=_evaluated(each.annotation, names)) for each in parameters])

    def _declared(self, words: Iterable[str]) -> Form:
        """Return the form that the words of a `was` line make of today's."""
        today = self.forms[0]
        parameters = dict(today.signature.parameters)
        renamed: dict[str, str] = {}
        defaults: dict[str, str] = {}
        for word in words:
            name, _, default = word.removeprefix("-").partition("=")
            old, _, name = name.rpartition(">")
            if default:
                defaults[name] = default
                parameters[name] = parameters[name].replace(default=default)
            if old:
                renamed[old] = name
                parameters[name] = parameters[name].replace(name=old)
            if word[0] == "-":
                del parameters[name]
        signature = Signature(list(parameters.values()))

        def call(*args: Any, **kwargs: Any) -> Any:
            given = signature.bind(*args[self._skipped :], **kwargs).arguments
            bound = today.signature.bind_partial()
            bound.arguments = {renamed.get(name, name): value for name, value in given.items()}
            bound.arguments |= {name: _value(text) for name, text in defaults.items() if name not in given}
            return today.call(*args[: self._skipped], *bound.args, **bound.kwargs)

        return Form(signature, call, renamed)

    def _removed(self, text: str) -> Form:
        listed, _, reason = text.partition(" ")
        names = filter(None, listed.strip("()").split(","))
        signature = Signature([Parameter(name, Parameter.POSITIONAL_OR_KEYWORD) for name in names])
        return Form(signature, partial(_refuse, f"{self._title}{listed} was removed: {reason}"), removed=True)


def _refuse(message: str, /, *args: object, **kwargs: object) -> None:
    raise TypeError(message)


def _value(text: str) -> object:
    """Return a literal, or the result of calling `module:name`."""
    return named(text)() if ":" in text else ast.literal_eval(text)


def _evaluated(annotation: object, names: dict[str, Any]) -> object:
    if isinstance(annotation, str):
        with suppress(NameError):  # it is imported for mypy alone
            holder = SimpleNamespace(__annotations__={"value": annotation})
            return get_type_hints(holder, names, include_extras=True)["value"]
    return annotation


def _read(form: Form, count: int, keywords: Collection[str], today: Signature) -> _Reading | None:
    """Return how a form reads a call, if it can. Where it names no type, today's holds."""
    try:
        form.signature.bind(*range(count), **dict.fromkeys(keywords))
    except TypeError:
        return None
    parameters = form.signature.parameters
    ordered = [each for each in parameters.values() if each.kind <= each.VAR_POSITIONAL]
    by_place = [ordered[min(place, len(ordered) - 1)] for place in range(count)]
    by_name = [parameters.get(name) or Parameter(name, Parameter.KEYWORD_ONLY) for name in keywords]
    typed = [
        each.replace(annotation=today.parameters.get(each.name, each).annotation)
        if each.annotation in (Any, each.empty)
        else each
        for each in (*by_place, *by_name)
    ]
    return _Reading(form, typed)


def fits(value: object, annotation: Any) -> bool:
    """Return False if a value is certainly not of a type. A collection is judged by its first item."""
    origin, arguments = get_origin(annotation) or annotation, get_args(annotation)
    if origin is Annotated:
        return fits(value, arguments[0])
    if is_typeddict(origin):
        return isinstance(value, dict)
    if origin in (Union, UnionType):
        return any(fits(value, each) for each in arguments)
    if origin is Literal:
        return value in arguments
    if origin is None or not isinstance(origin, type) or origin in (Any, Parameter.empty):
        return origin is not None or value is None
    if getattr(origin, "_is_protocol", False):
        return not isinstance(value, _PLAIN)
    if origin in (int, float):
        return isinstance(value, int | origin) and not isinstance(value, bool)
    if isinstance(value, str | bytes) and origin is not Hashable:  # text is not taken for a collection
        return origin is object or (issubclass(origin, str) if isinstance(value, str) else origin is bytes)
    if not isinstance(value, _COLLECTIONS if origin in _COLLECTIONS else origin):
        return False
    if isinstance(value, dict) and value and len(arguments) == 2:
        return fits(next(iter(value.values())), arguments[1])
    if isinstance(value, (*_COLLECTIONS, dict)) and value and arguments:
        return fits(next(iter(value)), arguments[0])
    return True
