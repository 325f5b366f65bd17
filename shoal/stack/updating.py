"""dockerd and earlier releases refuse the update of a service whose status they have just written."""

from collections.abc import Mapping

from cluster.errors import OutOfSequence
from shoal.client.engine.requests import Engine, EngineError, Json

_ATTEMPTS = 5


def update_service(engine: Engine, found: Json, spec: Json, headers: Mapping[str, str] | None = None) -> None:
    """Give a service a spec; try again if only its status has changed since it was read as `found`."""
    path = f"/services/{found['ID']}"
    version = found["Version"]["Index"]
    for left in reversed(range(_ATTEMPTS)):
        try:
            engine.request("POST", f"{path}/update", body=spec, headers=headers, query={"version": version})
        except EngineError as error:
            if not left or str(OutOfSequence()) not in str(error):
                raise
            now = engine.get(path)
            if now["Spec"] != found["Spec"]:
                raise
            version = now["Version"]["Index"]
        else:
            return
