"""Classes of protobuf messages, made of a short description instead of generated code."""

from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

_Field = descriptor_pb2.FieldDescriptorProto
_SCALARS = {
    "": _Field.TYPE_STRING,
    "int": _Field.TYPE_INT64,  # of the same form on the wire as all other integers and enums that are used
    "uint": _Field.TYPE_UINT64,
    "bool": _Field.TYPE_BOOL,
    "bytes": _Field.TYPE_BYTES,
}


def messages(package: str, fields: Mapping[str, str]) -> Any:
    """A namespace with a class for each message.

    `fields` has them as `name=NUMBER:KIND`, with a space between. A kind is int, uint, bool, bytes, map (of
    texts), bytesmap or another message, and text if it is left out; `*` before it: many.
    """
    file = descriptor_pb2.FileDescriptorProto(name=f"{package}.proto", package=package, syntax="proto3")
    for title, listed in fields.items():
        message = file.message_type.add(name=title)
        for text in listed.split():
            name, _, rest = text.partition("=")
            number, _, kind = rest.partition(":")
            _add(package, message, name, number, kind)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    types = {title: pool.FindMessageTypeByName(f"{package}.{title}") for title in fields}
    return SimpleNamespace(**{title: message_factory.GetMessageClass(each) for title, each in types.items()})


def _add(package: str, message: Any, name: str, number: str, kind: str) -> None:
    field = message.field.add(name=name, number=int(number), label=_Field.LABEL_OPTIONAL)
    if kind.startswith("*"):
        field.label, kind = _Field.LABEL_REPEATED, kind[1:]
    if kind in ("map", "bytesmap"):
        title = "".join(part.title() for part in name.split("_"))
        entry = message.nested_type.add(name=f"{title}Entry")
        entry.options.map_entry = True
        _add(package, entry, "key", "1", "")
        _add(package, entry, "value", "2", "bytes" if kind == "bytesmap" else "")
        field.label, field.type = _Field.LABEL_REPEATED, _Field.TYPE_MESSAGE
        field.type_name = f".{package}.{message.name}.{title}Entry"
    elif kind in _SCALARS:
        field.type = _SCALARS[kind]
    else:
        field.type, field.type_name = _Field.TYPE_MESSAGE, f".{package}.{kind}"
