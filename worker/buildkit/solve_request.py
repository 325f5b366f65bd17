"""Holds a Solve request against the support tables, and passes results between solves."""

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any

from google.protobuf.unknown_fields import UnknownFieldSet

from cluster.errors import NotImplementedHere
from worker.build import support
from worker.buildkit.messages import wire

_RESULT = "shoal-result://"
"""A source with this prefix and an image id stands for the result of an earlier solve."""


def check(request: Any) -> list[str]:
    """Return the warnings for a Control.Solve request. Raises InvalidArgument for what is refused."""
    fields = [field.name for field, _ in request.ListFields()]
    if not request.source_policy:
        fields = [name for name in fields if name != "source_policy"]
    if request.source_policy_session and "context" in request.attrs:
        fields[fields.index("source_policy_session")] += " of a remote context"
    unknown: Any = UnknownFieldSet(request)
    fields += [f"number {field.field_number}" for field in unknown]
    warnings = support.SOLVE.check(fields)
    for cache in request.cache.exports:
        warnings += support.CACHE_EXPORTS.check([cache.type]) or support.CACHE_OPTIONS.check(cache.attrs)
    if request.cache.export_ref:
        warnings += support.CACHE_EXPORTS.check(["registry"])
    return warnings


def exporters(request: Any) -> Sequence[Any]:
    """Return a request's exporters; older clients give a single one in fields of its own."""
    if request.exporters or not request.exporter:
        return list(request.exporters)
    return [wire.Exporter(type=request.exporter, attrs=request.exporter_attrs)]


def definition(image_id: str) -> Any:
    """Return a definition that stands for a built image, which a client can give to another solve."""
    source = wire.Operation(source=wire.Source(identifier=f"{_RESULT}{image_id}")).SerializeToString()
    digest = f"sha256:{hashlib.sha256(source).hexdigest()}"
    last = wire.Operation(inputs=[wire.Input(digest=digest)]).SerializeToString()
    return wire.Definition(operations=[source, last], metadata={digest: b""})


def input_images(inputs: Mapping[str, bytes]) -> dict[str, str]:
    """Return the image id of each input, by name. Raises NotImplementedHere for any other definition."""
    images = {}
    for name, encoded in inputs.items():
        match [wire.Operation.FromString(each) for each in wire.Definition.FromString(encoded).operations]:
            case [first, _] if first.source.identifier.startswith(_RESULT):
                images[name] = first.source.identifier.removeprefix(_RESULT)
            case _:
                raise NotImplementedHere(
                    f"the input {name!r} is not the result of a build on this node: "
                    "give a directory, a URL or an image instead"
                )
    return images
