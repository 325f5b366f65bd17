"""These readers take plain values from a Compose file's tree. Each raises ComposeError with the place.

What they give is what `docker stack config` shows: every short form in full, durations and sizes as Go writes
them. Read again, it gives the same.
"""

import difflib
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import cache, partial
from typing import Any, Final, TypeVar, cast, get_args, get_origin, get_type_hints, is_typeddict

from cluster.values import quantities
from cluster.values.booleans import yes_or_no
from shoal.compose.syntax import command_words
from shoal.compose.syntax.interpolation import Filled
from shoal.compose.syntax.node import ComposeError, Node, placed
from shoal.compose.syntax.plain_words import written

T = TypeVar("T")
_Record = TypeVar("_Record", bound=Mapping[str, object])
Reader = Callable[[Node], object]

KEPT = "kept"
"""In a key's annotation: the key means something also when its value is empty."""
X_SHOAL: Final = "x-shoal"
_OF_COMPOSE = frozenset({
    "annotations", "attach", "blkio_config", "cpu_count", "cpu_percent", "cpu_period", "cpu_rt_period",
    "cpu_rt_runtime", "develop", "device_cgroup_rules", "gw_priority", "include", "interface_name",
    "label_file", "link_local_ips", "mac_address", "mem_swappiness", "models", "oom_kill_disable", "provider",
    "pull_refresh_after", "recursive", "runtime", "storage_opt", "use_api_socket", "uts",
})  # fmt: skip
"""Stack files lack these keys of the Compose specification, which are no typos."""
_DECIMAL = re.compile(r"[-+]?[0-9]{1,19}")
_NO_CHARACTER = re.compile("[\0\ud800-\udfff]")


# --- mappings and lists -----------------------------------------------------------------------------------


def section(
    node: Node, readers: Mapping[str, Callable[[Node], T]], kept: Collection[str] = ()
) -> dict[str, T]:
    """Read a mapping with known keys, each by its reader; extension fields (`x-…`) are left out.

    What is empty counts as not written, but for the keys in `kept`. All mistakes are told at once.
    """
    values: dict[str, T] = {}
    wrong: list[ComposeError] = []
    for key, item in mapping(node).items():
        reader = readers.get(key)
        if reader is None:
            if key == X_SHOAL:
                wrong.append(ComposeError(item, f"{key} is not allowed here: it is a key of a service"))
            elif not key.startswith("x-"):
                wrong.append(_unknown(key, item, readers))
        elif item.value is not None:
            try:
                value = reader(item)
            except ComposeError as error:
                wrong.append(error)
                continue
            if value or (key in kept and value is not None):
                values[key] = value
    if wrong:
        raise ComposeError.of(wrong)
    return values


def record(
    node: Node, form: type[_Record], own: Mapping[str, Reader] | None = None, kept: Collection[str] = ()
) -> _Record:
    """Read a section whose keys are those of a TypedDict; `own` has other readers, and more."""
    return cast("_Record", section(node, {**readers(form), **(own or {})}, (*_kept(form), *kept)))


@cache
def readers(form: type) -> Mapping[str, Reader]:
    """Return the readers that the annotations of a TypedDict give its keys."""
    hints = get_type_hints(form, include_extras=True)
    return {key: reader for key, hint in hints.items() if (reader := _reader(hint))}


@cache
def _kept(form: type) -> list[str]:
    return [key for key, hint in get_type_hints(form, include_extras=True).items() if KEPT in get_args(hint)]


def _reader(hint: type) -> Reader | None:
    if hasattr(hint, "__metadata__"):
        kind, *marks = (each for each in get_args(hint) if each != KEPT)
        return marks[0] if marks else _reader(kind)
    if is_typeddict(hint):
        return partial(record, form=hint)
    if get_origin(hint) is list and is_typeddict(item := get_args(hint)[0]):
        return partial(items, reader=partial(record, form=item))
    return _BY_TYPE[hint]


def _unknown(key: str, item: Node, known: Collection[str]) -> ComposeError:
    close = difflib.get_close_matches(key, known, 1)
    hint = f"; did you mean {close[0]!r}?" if close else ""
    if key in _OF_COMPOSE:
        hint = "; this key of the Compose specification is not supported here"
    return ComposeError(item, f"Additional property {key} is not allowed{hint}")


def mapping(node: Node) -> Mapping[str, Node]:
    """Return a mapping's items; null has none."""
    if node.value is None:
        return {}
    if not isinstance(node.value, dict):
        raise ComposeError(node, f"this is {node.kind}, but it must be a mapping")
    return node.value


def entries(node: Node, reader: Callable[[Node], T]) -> dict[str, T]:
    """Read a mapping whose keys are the user's own. All mistakes are told at once."""
    given = mapping(node)
    return dict(zip(given, each(given.values(), reader), strict=True))


def items(node: Node, reader: Callable[[Node], T]) -> list[T]:
    """Read a list. All mistakes are told at once."""
    if node.value is None:
        return []
    if not isinstance(node.value, list):
        raise ComposeError(node, f"this is {node.kind}, but it must be a list")
    return each(node.value, reader)


def each(nodes: Iterable[Node], reader: Callable[[Node], T]) -> list[T]:
    """Read each of the nodes. All mistakes are told at once."""
    values: list[T] = []
    wrong: list[ComposeError] = []
    for node in nodes:
        try:
            values.append(reader(node))
        except ComposeError as error:
            wrong.append(error)
    if wrong:
        raise ComposeError.of(wrong)
    return values


def extensions(node: Node) -> dict[str, object]:
    """Return the extension fields of a mapping as they stand, but `x-shoal`, which has a reader."""
    return {key: plain(item) for key, item in node.items.items() if key.startswith("x-") and key != X_SHOAL}


def with_extensions(given: _Record, node: Node) -> _Record:
    """Return what was read of a mapping with its extension fields, which no type can list."""
    return cast("_Record", {**given, **extensions(node)})


def plain(node: Node) -> Any:  # type: ignore[explicit-any]
    """Return the tree as plain values."""
    if isinstance(node.value, list):
        return [plain(item) for item in node.value]
    if isinstance(node.value, dict):
        return {key: plain(item) for key, item in node.value.items()}
    return str(node.value) if isinstance(node.value, str) else node.value


# --- values -----------------------------------------------------------------------------------------------


def text(node: Node) -> str:
    """Read a text."""
    value = node.value
    if not isinstance(value, str):
        raise ComposeError(node, f"this is {node.kind}, but it must be a text: put it into quotes")
    if ("\0" in value or not value.isascii()) and _NO_CHARACTER.search(value):
        raise ComposeError(node, "a text can't hold NUL or half of a surrogate pair")
    return str(value)


def word(node: Node) -> str:
    """Read a text, number or boolean as a text, as in labels and variables."""
    value = node.value
    return written(value) if isinstance(value, int | float) else text(node)


def choice(*allowed: str) -> Callable[[Node], str]:
    """Return a reader of one of these words."""

    def read(node: Node) -> str:
        if (chosen := text(node)) not in allowed:
            raise ComposeError(node, f"{chosen!r} is not one of {', '.join(allowed)}")
        return chosen

    return read


def integer(node: Node) -> int:
    """Read a whole number, also one that is written as a text."""
    value = node.value
    if isinstance(value, str) and _DECIMAL.fullmatch(value):
        return int(value)
    if isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, bool) or not isinstance(value, int):
        shown = f" {value!r}" if isinstance(value, str | float) else ""
        raise ComposeError(node, f"this is {node.kind}{shown}, but it must be a whole number")
    return value


def count(node: Node) -> int:
    """Read a whole number from 0."""
    if not 0 <= (value := integer(node)) < 1 << 63:
        raise ComposeError(node, f"{value} is out of range: the least is 0")
    return value


def file_mode(node: Node) -> int:
    """Read a file's permissions: 0444 and "0444" are octal, 444 is not, and neither is what a variable
    gives."""
    value = node.value
    if isinstance(value, str) and not isinstance(value, Filled) and re.fullmatch("0[0-7]{1,6}", value):
        return int(value, 8)
    return count(node)


def ratio(node: Node) -> float:
    """Read a number from 0 to 1."""
    try:
        value = float(node.value) if isinstance(node.value, str | int | float) else -1.0
    except (ValueError, OverflowError):
        value = -1.0
    if isinstance(node.value, bool) or not 0 <= value <= 1:
        raise ComposeError(node, "this must be a number from 0 to 1")
    return value


def truth(node: Node) -> bool:
    """Read true or false, also as a text that says so."""
    value = node.value
    if isinstance(value, str) and (answer := yes_or_no(value)) is not None:
        return answer
    if not isinstance(value, bool):
        shown = f" {value!r}" if isinstance(value, str) else ""
        raise ComposeError(node, f"this is {node.kind}{shown}, but it must be true or false")
    return value


def strings(node: Node) -> list[str]:
    """Read a list of texts (or numbers)."""
    return items(node, word)


def one_or_more(node: Node) -> list[str]:
    """Read a text, or a list of texts."""
    return [text(node)] if isinstance(node.value, str) else strings(node)


def command(node: Node) -> list[str]:
    """Read a command: a list as it is, a text split as a shell would."""
    if isinstance(node.value, list):
        return strings(node)
    try:
        return command_words.split(text(node))
    except ValueError as error:
        raise ComposeError(node, f"the command can't be split into words: {error}") from error


def pairs(node: Node) -> dict[str, str | None]:
    """Read a mapping, or a list of `NAME=VALUE`; None for a name without a value."""
    if isinstance(node.value, list):
        values: dict[str, str | None] = {}
        for item in node.value:
            name, equals, value = word(item).partition("=")
            values[name] = value if equals else None
    else:
        values = entries(node, _word_or_none)
    if "" in values:
        raise ComposeError(node, "a name is empty: write NAME=VALUE")
    return values


def _word_or_none(node: Node) -> str | None:
    return None if node.value is None else word(node)


def labels(node: Node) -> dict[str, str]:
    """Read pairs in which a missing value is an empty one."""
    return {key: value or "" for key, value in pairs(node).items()}


def located(node: Node, convert: Callable[[str], T]) -> T:
    """Return what `convert` makes of the text, with the place added to its complaint."""
    with placed(node):
        return convert(word(node))


def duration(node: Node) -> str:
    """Read a duration, and return it as Go writes it."""
    return quantities.duration_text(located(node, quantities.duration))


def size(node: Node) -> str:
    """Read a size in bytes."""
    return str(located(node, quantities.size))


def cpus(node: Node) -> str:
    """Read a number of CPUs, as it is written."""
    located(node, quantities.nano_cpus)
    return word(node)


def ignored(node: Node) -> None:
    """Skip a value that plays no part in a stack."""


_BY_TYPE: dict[object, Reader] = {
    str: text,
    int: integer,
    bool: truth,
    list[str]: strings,
    dict[str, str]: labels,
    dict[str, str | None]: pairs,
    type(None): ignored,
}
