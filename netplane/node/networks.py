"""Looks up all networks that a sandbox of this node can join: local and cluster ones."""

from collections.abc import Callable, Mapping

from netplane.model import Segment
from netplane.networks.local import LocalNetworks
from netplane.networks.overlay import Overlays
from netplane.networks.records import ClusterRecords

Notice = Callable[[str, str, Mapping[str, str]], None]
"""This callback gets "create", "destroy", "connect" and "disconnect", the network's id and attributes."""


def ignore(action: str, network_id: str, attributes: Mapping[str, str]) -> None:
    """Discard a network event; this is the default `Notice`."""


class Networks:
    """This class looks up local and overlay networks, and emits their events."""

    def __init__(self, local: LocalNetworks, overlays: Overlays, records: ClusterRecords) -> None:
        self._local = local
        self._overlays = overlays
        self._records = records
        self.notice: Notice = ignore

    def segments(self) -> list[Segment]:
        """Return the bridge segments of the local networks and the overlays."""
        return [*self._local.segments(), *self._overlays.segments()]

    def segment(self, network_id: str) -> Segment | None:
        """Return one network's segment, or None if this node has not created it."""
        return self._local.segment(network_id) or self._overlays.segment(network_id)

    def name(self, network_id: str) -> str:
        """Return a network's name, or its id if it is unknown."""
        record = self._records.networks.get(network_id)
        if record is not None:
            return record.name
        local = self._local.find(network_id)
        return local.name if local else network_id

    def tell(self, action: str, network_id: str, sandbox_id: str = "") -> None:
        """Emit an event for an existing network."""
        local = self._local.find(network_id)
        told = {"name": self.name(network_id), "type": local.driver if local else "overlay"}
        if sandbox_id:
            told["container"] = sandbox_id
        self.notice(action, network_id, told)
