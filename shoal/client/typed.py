"""Converts the engine's JSON to `cluster.spec` types, where a misspelt field is an error."""

from typing import TypeVar

import msgspec

from cluster.api.request_body import without_nulls
from cluster.errors import ShoalError
from cluster.spec import ServiceSpec
from cluster.spec.stored_form import stored_service
from shoal.client.answers import ServiceJson

S = TypeVar("S", bound=msgspec.Struct)


def typed(value: object, cls: type[S]) -> S:
    """Convert the engine's JSON to a typed value. Raises ShoalError when it does not fit the type."""
    try:
        return msgspec.convert(without_nulls(value), cls)
    except msgspec.ValidationError as error:
        raise ShoalError(f"the engine's answer can't be understood: {error}") from error


def spec_of(service: ServiceJson) -> ServiceSpec:
    """Return a service's whole spec as a struct."""
    return typed(service["Spec"], ServiceSpec)


def same_spec(one: object, other: object) -> bool:
    """Return whether two specs of services, in the engine's JSON, differ in nothing but empty objects."""
    return one == other or stored_service(typed(one, ServiceSpec)) == stored_service(
        typed(other, ServiceSpec)
    )


def changed(value: S, **fields: object) -> S:
    """Return the value with the fields that were given; None leaves one as it is.

    Raises AttributeError for a field that it doesn't have, given or not.
    """
    return msgspec.structs.replace(
        value, **{name: getattr(value, name) if new is None else new for name, new in fields.items()}
    )
