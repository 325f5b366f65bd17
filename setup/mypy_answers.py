"""A plugin of mypy's that makes every misspelt key of the engine's JSON or of a Compose file an error.

By itself mypy checks `task["Status"]`, but neither `task.get("Status")` nor `"Status" in task`, and it takes
the engine's answers as Any. In the `TYPED` modules an answer has the type that it is declared with, or none.
"""

from collections.abc import Callable
from functools import partial

from mypy.nodes import StrExpr
from mypy.plugin import MethodContext, Plugin
from mypy.plugins.common import try_getting_str_literals
from mypy.plugins.default import DefaultPlugin
from mypy.types import (
    AnyType,
    Instance,
    Type,
    TypedDictType,
    UnionType,
    flatten_nested_unions,
    get_proper_type,
)

Hook = Callable[[MethodContext], Type]
TYPED = (
    *("shoal.compose.", "shoal.deploy.", "shoal.stack.", "shoal.commands.stacks.", "shoal.client.stacks."),
    *(
        "shoal.client.convergence",
        "shoal.client.observing",
        "shoal.client.task_ends",
    ),
)
_REQUESTS = {f"shoal.client.engine.requests.Engine.{name}" for name in ("get", "post", "request")}
_LOOKUPS = ("typing.Mapping.", "typing._TypedDict.", "builtins.dict.")


def _is_typed(context: MethodContext) -> bool:
    return context.api.tree.fullname.startswith(TYPED)


def _answer(context: MethodContext) -> Type:
    if not _is_typed(context):
        return context.default_return_type
    declared = context.api.type_context[-1]
    return context.default_return_type if declared else context.api.named_generic_type("builtins.object", [])


def _fail(context: MethodContext, message: str) -> None:
    """mypy drops the errors of `in` when it can try iteration, so its filters are set aside for this one."""
    errors = context.api.errors
    watchers, errors._watchers = errors._watchers, []
    context.api.fail(message, context.context)
    errors._watchers = watchers


def _with_loop_keys(context: MethodContext) -> MethodContext:
    """mypy knows the keys that a loop takes from a written tuple only in an index; tell its methods, too."""
    kinds = flatten_nested_unions(context.arg_types[0])
    keys = UnionType.make_union([getattr(each, "last_known_value", None) or each for each in kinds])
    return context._replace(arg_types=[[keys], *context.arg_types[1:]])


def _lookup(usual: Hook | None, context: MethodContext) -> Type:
    holder, key = get_proper_type(context.type), context.args[0][0]
    if isinstance(holder, TypedDictType):
        context = _with_loop_keys(context)
        for name in try_getting_str_literals(key, context.arg_types[0][0]) or ():
            if name not in holder.items:
                _fail(context, f'{holder.fallback.type.name} has no key "{name}"')
    elif isinstance(key, StrExpr):
        values = holder.args[-1:] if isinstance(holder, Instance) else ()
        if any(isinstance(get_proper_type(each), AnyType) for each in values) and _is_typed(context):
            _fail(context, f'"{key.value}" is a key of untyped JSON: use shoal.client.answers')
    return usual(context) if usual else context.default_return_type


class _Answers(Plugin):
    def get_method_hook(self, fullname: str) -> Hook | None:
        if fullname in _REQUESTS:
            return _answer
        if fullname.startswith(_LOOKUPS) and fullname.endswith((".get", ".__contains__", ".__getitem__")):
            return partial(_lookup, DefaultPlugin(self.options).get_method_hook(fullname))
        if "._TypedDict." in fullname and (usual := DefaultPlugin(self.options).get_method_hook(fullname)):
            return lambda context: usual(_with_loop_keys(context))
        return None


def plugin(version: str) -> type[Plugin]:
    """Return the plugin, as mypy asks for it."""
    return _Answers
