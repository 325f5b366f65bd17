"""Name and find the objects that the engine lists."""

from typing import cast

from shoal.client.answers import NetworkJson, ObjectJson
from shoal.client.engine.requests import Engine


def name_of(named: ObjectJson | NetworkJson) -> str:
    """Return the name of a service, network, secret or config."""
    return cast(NetworkJson, named).get("Name") or cast(ObjectJson, named).get("Spec", {}).get("Name", "")


def find(engine: Engine, kind: str, name: str) -> ObjectJson | None:
    """Return the secret or config of exactly this name."""
    listed: list[ObjectJson] = engine.get(f"/{kind}s", filters={"name": [name]}) or []
    return next((each for each in listed if name_of(each) == name), None)
