"""Find the variables that a part of a project uses, what each one feeds, and whether it is set. Pure."""

import re
from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from cluster.errors import InvalidArgument
from cluster.inputs.gaps import EDGE, TEXT_KEYS, plain
from cluster.objects.stacks.inputs import ENVIRONMENT, STACK_SETTING, Gap, Input
from shoal.compose.project.inputs.noted import FILE, Inputs, place_of
from shoal.compose.project.origin import origin
from shoal.compose.project.variables import substitute
from shoal.compose.syntax.interpolation import Filled
from shoal.compose.syntax.node import Node

_PAIRS = ("environment", "labels", "deploy.labels", "sysctls", "build.args")
_INHERITING = ("environment", "build.args")
_EXPRESSION = re.compile(r"\$\$|\$\w+|\$\{(?:[^{}]|\{(?:[^{}]|\{[^{}]*\})*\})*\}")
# Only the nearest word or punctuation is recorded, so that an edit elsewhere in the field hides no gap.
_BEFORE = re.compile(r"(\S* |[\w-]*=|\w+|[^\w\s]+)$")
_AFTER = re.compile(r" \S* ?|\w+|[^\w\s]+")
_CONTEXT = 80
_USED = re.compile(r"\$\{?(\w+)")


def variable_uses(item: Node, inputs: Inputs, incomplete: Mapping[str, str], feeds: str = "") -> list[Input]:
    """Return an input for each use of a variable in a service, or in an object that `feeds` this key.

    `incomplete` maps env files' variables to the unset ones in them.
    """
    uses, own = list[Input](), set[str]()

    def add_unset(name: str, key: str, node: Node) -> None:
        uses.append(inputs.variable(name, key, is_set=False, optional=False, place=place_of(node)))

    for key, node, inherited in _values(item, ""):
        own.add(key)
        inherits = bool(inherited) and key.startswith(_INHERITING)
        used = {inherited: True} if inherits else _used_in(node)
        # An env file's empty line may be a placeholder, so it is judged like a line that is not there.
        empty = [
            name
            for name in ([inherited] if inherits else _without_effect(node, used))
            if origin(node).variables.get(name) == ""
            and inputs.variable_sources.get(name, "").startswith(FILE)
            and name not in incomplete
        ]
        for name, optional in (used | dict.fromkeys(empty, True)).items():
            is_set = name in origin(node).variables and name not in empty
            use = inputs.variable(name, feeds or key, is_set=is_set, optional=optional, place=place_of(node))
            if name in empty:
                use = replace(use, absence=f"the variable {name} is empty here")
            if key.startswith(TEXT_KEYS) and not feeds:
                written = f"${{{name}}}" if inherited else _field_text(item, key, node)
                use = replace(use, gaps={key: tuple(_gaps(written, name))})
            elif isinstance(node.value, Filled) and not feeds and (unset := _unfilled(node.value.written)):
                use = replace(use, gaps={key: (Gap(default=unset),)})  # the whole value, such as `64M`
            uses.append(use)
            if is_set and name in incomplete:
                add_unset(incomplete[name], feeds or key, node)
    for name, needed in incomplete.items() if "env_file" in item.items else ():
        if ENVIRONMENT + name not in own:
            add_unset(needed, ENVIRONMENT + name, item.items["env_file"])
    return uses


def setting_variables(settings: Mapping[str, Node], inputs: Inputs) -> list[Input]:
    """Return the variables in the top-level `x-shoal` that decide about a stack's defaults and expiry."""
    names = (name for name in ("defaults", "expires") if name in settings)
    return by_variable(
        use for name in names for use in variable_uses(settings[name], inputs, {}, STACK_SETTING + name)
    )


def by_variable(uses: Iterable[Input]) -> list[Input]:
    """Return one input for all uses of each variable."""
    joined: dict[tuple[str, bool], Input] = {}
    for use in uses:
        first = joined.get((use.name, use.missing), use)
        gaps = {key: tuple(dict.fromkeys(first.gaps.get(key, ()) + new)) for key, new in use.gaps.items()}
        joined[use.name, use.missing] = replace(
            first,
            optional=first.optional and use.optional,
            feeds=first.feeds | use.feeds,
            gaps=first.gaps | gaps,
        )
    return list(joined.values())


def _values(node: Node, key: str) -> Iterator[tuple[str, Node, str]]:
    """Yield each value with its key, and with the name of the variable that it would be taken from."""
    if isinstance(node.value, dict):
        for name, item in node.value.items():
            inner = f"{key}.{name}".removeprefix(".")
            yield from [(inner, item, name if key else "")] if item.value is None else _values(item, inner)
    elif isinstance(node.value, list):
        for item in node.value:
            if key in _PAIRS:
                name, equals, _ = str(item.value).partition("=")
                yield f"{key}.{name}", item, "" if equals else name
            else:
                yield from ((key, each, "") for each in item.within())
    else:  # a secret's `environment` names a variable
        yield key, node, str(node.value) if key == "environment" else ""


def _used_in(node: Node) -> dict[str, bool]:
    """Return the variables that make a difference to a text, each with whether it has a default."""
    if not isinstance(node.value, Filled):
        return {}
    written, variables = node.value.written, origin(node).variables
    names = dict.fromkeys(_USED.findall(written.replace("$$", "")))
    values = {name: variables[name] for name in names if name in variables}
    whole, used = _filled(written, values, []), {}
    for name in names:
        unset: list[str] = []
        without = _filled(written, {key: value for key, value in values.items() if key != name}, unset)
        otherwise = without if name in values else _filled(written, values | {name: "\0"}, [])
        if otherwise != whole:
            used[name] = without is not None and name not in unset
    return used


def _without_effect(node: Node, used: Mapping[str, bool]) -> list[str]:
    """Return the variables that a text names besides the `used` ones."""
    written = node.value.written if isinstance(node.value, Filled) else ""
    return [name for name in _USED.findall(written.replace("$$", "")) if name not in used]


def _filled(written: str, values: Mapping[str, str], unset: list[str]) -> str | None:
    """Return a text with these values; None if it requires another."""
    try:
        return substitute(written, values, unset.append)
    except InvalidArgument:
        return None


def _field_text(service: Node, key: str, node: Node) -> str:
    """Return the field that a value belongs to, as it is written."""
    words = service.items[key].listed if key in ("command", "entrypoint") else [node]
    if key == "healthcheck.test":
        words = service.items["healthcheck"].items["test"].listed[1:] or words
    text = " ".join(
        each.value.written if isinstance(each.value, Filled) else str(each.value) for each in words
    )
    name, equals, value = text.partition("=")
    return value if equals and key.endswith(f".{name}") else text


def _unfilled(written: str) -> str:
    """Return a text as it is if no variable is set."""
    return plain(_EXPRESSION.sub(lambda use: _filled(use[0], {}, []) or "", written))


def _gaps(written: str, name: str) -> Iterator[Gap]:
    """Yield what each use of a variable in a field leaves if the variable is not set."""
    for use in _EXPRESSION.finditer(written):
        if name not in _USED.findall(use[0]):
            continue
        left, right = EDGE + written[: use.start()], written[use.end() :] + EDGE
        before, after = plain(_EXPRESSION.split(left)[-1]), plain(_EXPRESSION.split(right)[0])
        # Without literal text between them, a neighbouring variable is taken to be unset too.
        before = _BEFORE.findall((before if before.strip() else _unfilled(left))[-_CONTEXT:])[0]
        after = _AFTER.findall((after if after.strip() else _unfilled(right))[:_CONTEXT])[0]
        default = _unfilled(use[0])
        if before.endswith(" ") and after.startswith(" ") and not default:  # a whole word vanishes
            yield Gap(before=before, after=after[1:])
            if before.startswith("-"):  # after an edit, another option may follow this one, or nothing
                yield Gap(before=before, after="--")
                yield Gap(before=before, after=EDGE.lstrip())
        else:
            yield Gap(before=before, default=default, after=" " if after.startswith(" ") else after)
