"""A deployment has succeeded only if nobody else has changed or removed its services meanwhile."""

from collections.abc import Iterator, Mapping
from contextlib import suppress

from cluster.api.spec_json import spec_json
from cluster.errors import Conflict, NotFound
from cluster.extensions.autoscaling import PREFIX as AUTOSCALING
from cluster.spec import ServiceSpec
from cluster.spec.stored_form import stored_service
from shoal.client.answers import SpecJson
from shoal.client.engine.requests import Engine
from shoal.client.observing import get_service, list_services
from shoal.client.stacks.namespace import Namespace
from shoal.client.typed import typed


def check_untouched(engine: Engine, namespace: Namespace, written: Mapping[str, SpecJson]) -> None:
    """Raise Conflict unless each service still has its spec in `written`, which is by id."""
    now = {each["ID"]: each["Spec"] for each in list_services(engine, namespace.filter)}
    for id in written.keys() - now.keys():  # it may only have lost the stack's label
        with suppress(NotFound):
            now[id] = get_service(engine, id)["Spec"]
    if lines := list(interference(written, now)):
        raise Conflict(
            "\n".join(
                [*lines, "These changes were left in place. Run the same command to deploy the files again"]
            )
        )


def interference(written: Mapping[str, SpecJson], now: Mapping[str, SpecJson]) -> Iterator[str]:
    """Yield a line for each service that is not as it was written. Both have specs by id. Pure."""
    for id, spec in written.items():
        if id not in now:
            yield f"somebody else has removed service {spec['Name']} during this deployment"
        elif spec != now[id] and (paths := list(_differences(_compared(spec), _compared(now[id])))):
            yield f"somebody else has changed service {spec['Name']} during this deployment: " + (
                ", ".join(paths)
            )


def _compared(spec: SpecJson) -> SpecJson:
    """Return the spec in its stored form, without a replica count that the autoscaler sets."""
    stored: SpecJson = spec_json(stored_service(typed(spec, ServiceSpec)))
    scaled = any(key.startswith(AUTOSCALING) for key in stored.get("Labels") or ())
    return {**stored, "Mode": None} if scaled else stored


def _differences(one: Mapping[str, object], other: Mapping[str, object], prefix: str = "") -> Iterator[str]:
    """Yield the paths of the fields that differ. Their values may be confidential."""
    for key in sorted(one.keys() | other.keys()):
        old, new = one.get(key), other.get(key)
        if isinstance(old, dict) and isinstance(new, dict):
            yield from _differences(old, new, f"{prefix}{key}.")
        elif old != new:
            yield prefix + key
