"""Connects a node's components to its event stream, for GET /events."""

from functools import partial

from worker.engine import Engine
from worker.volumes.store import Volume


def publish_events(engine: Engine) -> None:
    """Make the engine's components publish their events from now on."""
    events = engine.events

    def volume(action: str, volume: Volume) -> None:
        events.tell("volume", action, volume.name, {"driver": volume.driver})

    engine.runtime.observe(events.container_changed, events.container)
    engine.network.notice = partial(events.tell, "network")
    engine.volumes.notice = volume
    engine.images.notice = partial(events.tell, "image")
