"""A stack records each service's inputs under a fingerprint of the spec that they gave.

So the running spec finds its own record, however it came back: by a rollback, a failure or a restore.
"""

import hashlib
from collections.abc import Sequence
from typing import NamedTuple

from msgspec.structs import replace

from cluster.inputs.specs import container_of, files_of, object_of
from cluster.objects.stacks.inputs import Input, InputKind, ServiceInputs
from cluster.spec import ServiceSpec

_RECORDS = 4
_FINGERPRINTS = 12
"""A service keeps so many different records, each for so many specs."""


class Running(NamedTuple):
    """A service runs with this spec, which these inputs gave; None if no client has reported any.

    The record is not `exact` if a client that reports nothing has changed the service since.
    """

    spec: ServiceSpec
    inputs: Sequence[Input] | None = None
    exact: bool = False

    def recorded(self, given: Input) -> Input | None:
        """Return the record of an input that a client reports now."""
        same = (each for each in self.inputs or () if _identity(each) == _identity(given))
        return next(same, None)


def _identity(given: Input) -> tuple[InputKind, str, str]:
    return given.kind, given.name, given.target


def text_hash(text: str) -> str:
    """Return a short hash, by which a text is recognised."""
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:12]


def _fingerprint(spec: ServiceSpec) -> str:
    container = container_of(spec)
    files = sorted(map(object_of, files_of(spec).values()))
    parts = (container.image, sorted(container.env or ()), container.command, container.args, files)
    return text_hash(repr(parts))


def running_with(spec: ServiceSpec, records: Sequence[ServiceInputs]) -> Running:
    """Return a running service with the record of its spec, or else with the newest record."""
    if not records:
        return Running(spec)
    fingerprint = _fingerprint(spec)
    own = next((each for each in records if fingerprint in each.fingerprints), None)
    return Running(spec, (own or records[0]).inputs, exact=own is not None)


def with_record(
    records: Sequence[ServiceInputs], inputs: tuple[Input, ...], spec: ServiceSpec, old: ServiceSpec | None
) -> tuple[ServiceInputs, ...]:
    """Return a service's records, the newest first, once these inputs give `spec` in place of `old`."""
    inputs_by_spec = {each: record.inputs for record in records for each in record.fingerprints}
    new, running = _fingerprint(spec), _fingerprint(old or spec)
    inputs_by_spec[new] = inputs
    # The running spec comes second, so that no number of failed releases pushes it out.
    order = sorted(inputs_by_spec, key=lambda each: (each != new, each != running))
    grouped: list[ServiceInputs] = []
    while order and len(grouped) < _RECORDS:
        first = inputs_by_spec[order[0]]
        same = [each for each in order if inputs_by_spec[each] == first]
        grouped.append(ServiceInputs(fingerprints=tuple(same[:_FINGERPRINTS]), inputs=first))
        order = [each for each in order if each not in same]
    return tuple(grouped)


def stored_form(given: Input) -> Input:
    """Return an input without the facts that only hold for one client."""
    return replace(given, place="", readable=(), unavailable=())
