"""What the readers return has the types that the long form declares: mypy takes that on trust."""

import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from types import UnionType
from typing import Any, Union, get_args, get_origin, get_type_hints, is_typeddict

from shoal.compose.compose_file import read
from shoal.compose.project.origin import Origin
from shoal.compose.project.service import ServiceReader
from shoal.compose.syntax.document import parse
from shoal.compose.syntax.long_form import LongFile, LongService
from shoal.compose.syntax.node import ComposeError, Remarks
from tests.unit.stack.compose import source

KEYS = Path(__file__).with_name("specification_keys.txt").read_text().splitlines()[2:]
VALUES = ("1", "1s", True, ["a"], {"a": "1"})
NEEDED = {
    "ports": {"target": 1},
    "volumes": {"type": "bind", "source": "/s", "target": "/t"},
    "post_start": {"command": "a"},
}
"""An item of these lists is refused without such keys."""


def files() -> Iterator[Any]:
    """Each key of the specification with each kind of value."""
    for parts, value in ((key.split("."), value) for key in KEYS for value in VALUES):
        made: Any = value
        for at, part in reversed(list(enumerate(parts))):
            if part == "[]" and isinstance(made, dict):
                made = NEEDED.get(parts[at - 1], {}) | made
            made = [made] if part == "[]" else {"a" if part == "*" else part: made}
        yield made


def has_type(value: Any, kind: Any) -> bool:
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if origin in (Union, UnionType):
        return any(has_type(value, each) for each in arguments)
    if is_typeddict(kind):
        hints = get_type_hints(kind)
        return isinstance(value, dict) and all(k in hints and has_type(v, hints[k]) for k, v in value.items())
    if not isinstance(value, origin):
        return False
    inside = value.values() if origin is dict else value if origin is list else ()
    return all(has_type(each, arguments[-1]) for each in inside)


def test_a_stack_file_is_read_into_the_declared_types() -> None:
    configs = [read(source(json.dumps(file)), Remarks()).config for file in files()]
    assert [each for each in configs if not has_type(each, LongFile)] == []
    assert len({key for each in configs for key in each["services"].get("a", ())}) > 50


def test_a_project_s_service_is_read_into_the_declared_types(tmp_path: Path) -> None:
    services, name = [], Origin.of("compose.yaml", tmp_path, {})
    for file in files():
        root = parse(json.dumps(file), name, Remarks())
        for node in root.items.get("services", root.of(None)).items.values():
            with suppress(ComposeError):
                services.append(ServiceReader(Remarks())("a", node))
    assert [each for each in services if not has_type(each, LongService)] == []
    assert len({key for each in services for key in each}) > 65
