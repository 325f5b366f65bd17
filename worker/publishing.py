"""Connects a node's components to its event stream, for GET /events."""

from collections.abc import Mapping

from worker.engine import Engine
from worker.volumes.store import Volume


def publish_events(engine: Engine) -> None:
    """Make the engine's components publish their events from now on."""
    events = engine.events

    def network(action: str, network_id: str, attributes: Mapping[str, str]) -> None:
        events.tell("network", action, network_id, attributes)

    def volume(action: str, volume: Volume) -> None:
        events.tell("volume", action, volume.name, {"driver": volume.driver})

    def image(action: str, image_id: str, attributes: Mapping[str, str]) -> None:
        events.tell("image", action, image_id, attributes)

    engine.runtime.observe(events.container_changed, events.container)
    engine.network.notice = network
    engine.volumes.notice = volume
    engine.images.notice = image
