"""Lists and `shoal status` say when a stack expires. It imports little, as `stack ls` must start quickly."""

from typing import TYPE_CHECKING

from shoal.client.engine.errors import OlderEngine
from shoal.client.engine.requests import Engine

if TYPE_CHECKING:
    from cluster.api.deployments import Expiry
    from shoal.client.answers import ExpiryJson


def expiries(engine: Engine) -> dict[str, "ExpiryJson"]:
    """Return the expiries by their stacks; none from dockerd."""
    try:
        listed: list[ExpiryJson] = engine.get("/shoal/expiries")
    except OlderEngine:
        return {}
    return {each["Stack"]: each for each in listed}


def when(at: str, *, volumes: bool) -> str:
    """Return an expiry's time, which the API gives in UTC, to the minute."""
    return f"{at[:10]} {at[11:16]} UTC" + (", with volumes" if volumes else "")


def expiry_text(expiry: "Expiry | None") -> str:
    """Return the sentence for a stack's expiry; "" without one."""
    return (
        f"Expires {when(expiry.at, volumes=expiry.volumes)}, unless it is deployed again." if expiry else ""
    )
