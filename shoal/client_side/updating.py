"""dockerd and earlier releases refuse the update of a service whose status they have just written."""

from collections.abc import Mapping

from shoal.client.answers import ServiceJson, SpecJson
from shoal.client.engine.errors import StaleVersion
from shoal.client.engine.requests import Engine
from shoal.client.observing import get_service

_ATTEMPTS = 5


def update_service(
    engine: Engine, stored: ServiceJson, spec: SpecJson, headers: Mapping[str, str] | None = None
) -> None:
    """Give a service a spec; try again if only its status has changed since it was read as `stored`."""
    path = f"/services/{stored['ID']}"
    version = stored["Version"]["Index"]
    for left in reversed(range(_ATTEMPTS)):
        try:
            engine.request("POST", f"{path}/update", body=spec, headers=headers, query={"version": version})
        except StaleVersion:
            if not left:
                raise
            now = get_service(engine, stored["ID"])
            if now["Spec"] != stored["Spec"]:
                raise
            version = now["Version"]["Index"]
        else:
            return
