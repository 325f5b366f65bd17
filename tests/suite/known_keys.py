"""A plugin of mypy: `get` and `in` must name a key that the TypedDict has, as an index must.

Mypy lets both pass, so a misspelt key would just never be there. It also knows the keys that a loop takes
from a written tuple only in an index; here they count in the TypedDict's methods, too.
"""

from collections.abc import Callable
from functools import partial

from mypy.errorcodes import TYPEDDICT_ITEM
from mypy.plugin import MethodContext, Plugin
from mypy.plugins.common import try_getting_str_literals
from mypy.plugins.default import DefaultPlugin
from mypy.types import Type, TypedDictType, UnionType, flatten_nested_unions

Hook = Callable[[MethodContext], Type]
_UNCHECKED = ("typing.Mapping.get", "typing.Mapping.__contains__")


class KnownKeys(Plugin):
    def get_method_hook(self, fullname: str) -> Hook | None:
        if fullname not in _UNCHECKED and "._TypedDict." not in fullname:
            return None
        return partial(_call, DefaultPlugin(self.options).get_method_hook(fullname), fullname in _UNCHECKED)


def _call(usual: Hook | None, unchecked: bool, call: MethodContext) -> Type:
    if isinstance(call.type, TypedDictType) and call.args and call.args[0]:
        keys = [
            getattr(each, "last_known_value", None) or each
            for each in flatten_nested_unions(call.arg_types[0])
        ]
        key, kind = call.args[0][0], UnionType.make_union(keys)
        call = call._replace(arg_types=[[kind], *call.arg_types[1:]])
        for name in (try_getting_str_literals(key, kind) or ()) if unchecked else ():
            if name not in call.type.items:
                errors = call.api.msg.errors
                watchers, errors._watchers = errors._watchers, []  # those of `in` would drop the error
                call.api.fail(f'TypedDict has no key "{name}"', key, code=TYPEDDICT_ITEM)
                errors._watchers = watchers
    return usual(call) if usual else call.default_return_type


def plugin(version: str) -> type[Plugin]:
    return KnownKeys
