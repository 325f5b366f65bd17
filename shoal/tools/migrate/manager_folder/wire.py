"""Decodes the protobuf messages in a manager's folder, and reports malformed ones as `Damaged`."""

from typing import Any

from google.protobuf.empty_pb2 import Empty
from google.protobuf.message import DecodeError
from google.protobuf.unknown_fields import UnknownFieldSet

from cluster.errors import InvalidArgument

Value = int | bytes
_GROUP = 3
_FIXED_SIZES = {1: 8, 5: 4}


class Damaged(InvalidArgument):
    """A file of the manager's folder is malformed, or can't be decrypted."""


def parse(kind: Any, data: bytes) -> Any:
    """Decode a message of a class that `worker.protobuf.messages` has made. Raises Damaged."""
    try:
        message = kind.FromString(data)
    except DecodeError as error:
        raise Damaged("a message is truncated or malformed") from error
    for field in _unknown(message):  # the library keeps a field of the wrong type as an unknown one
        if field.wire_type == _GROUP or field.field_number in kind.DESCRIPTOR.fields_by_number:
            raise Damaged(f"field {field.field_number} of a message has the wrong type")
    return message


def _unknown(message: Any) -> Any:
    return UnknownFieldSet(message)  # iterable, which its type stubs do not say


def fields(data: bytes) -> dict[int, list[Value]]:
    """Return all values of each field, by its number. Fixed-size numbers stay bytes. Raises Damaged."""
    by_number: dict[int, list[Value]] = {}
    for field in _unknown(parse(Empty, data)):
        size = _FIXED_SIZES.get(field.wire_type)
        by_number.setdefault(field.field_number, []).append(
            field.data.to_bytes(size, "little") if size else field.data
        )
    return by_number


def number(values: list[Value] | None) -> int:
    """Return a field's last value as an unsigned integer, or 0 if it is absent. Raises Damaged."""
    value = values[-1] if values else 0
    if not isinstance(value, int):
        raise Damaged("a field is no integer")
    return value


def content(values: list[Value] | None) -> bytes:
    """Return a field's last value as bytes, which are empty if it is absent. Raises Damaged."""
    value = values[-1] if values else b""
    if not isinstance(value, bytes):
        raise Damaged("a field has no bytes")
    return value
