"""Joins the node's own ports of the HTTP ingress with the cluster's settings, kept on disk."""

import logging
from collections.abc import Mapping
from pathlib import Path

import msgspec

from cluster.files import replace_synced, sync_directory
from cluster.objects.ingress import NodeIngress
from cluster.protocol.codec import UNREADABLE

log = logging.getLogger("shoal.netplane")


class HttpSettings:
    """A port of the node's own wins over the cluster's, also 0, which keeps it closed."""

    def __init__(self, state_dir: Path, http_port: int | None, https_port: int | None) -> None:
        """Args: http_port, https_port: of the daemon's settings; None where it has none."""
        self._file = state_dir / "ingress.json"
        self._own = http_port, https_port
        self.cluster = NodeIngress()
        """The leader has told the node these settings."""

    @property
    def own(self) -> tuple[str, ...]:
        """Return the names of the daemon's settings that are given."""
        names = ("http-port", "https-port")
        return tuple(name for name, port in zip(names, self._own, strict=True) if port is not None)

    @property
    def ports(self) -> dict[str, int]:
        """Return the ports that the node is to open, by the names HTTP and HTTPS."""
        told = self.cluster.http_port, self.cluster.https_port
        http, https = (
            own if own is not None else 0 if port in self._own else port
            for own, port in zip(self._own, told, strict=True)
        )
        return {name: port for name, port in (("HTTP", http), ("HTTPS", https)) if port}

    def reported(self, opened: Mapping[str, int]) -> tuple[int, int]:
        """Return the ports to tell the managers: the node's own, and those of the cluster's that it has
        `opened`. So a node that can't serve gets no keys by the cluster's settings."""
        return self._own[0] or opened.get("HTTP", 0), self._own[1] or opened.get("HTTPS", 0)

    def load(self) -> None:
        """Take the cluster's settings as an earlier run saved them."""
        try:
            self.cluster = msgspec.json.decode(self._file.read_bytes(), type=NodeIngress)
        except FileNotFoundError:
            pass
        except (OSError, *UNREADABLE) as error:
            log.warning("%s can't be read, so the HTTP ingress waits for a manager: %s", self._file, error)

    def save(self) -> None:
        """Save the cluster's settings for the next run. It blocks; a failure is logged."""
        try:
            replace_synced(self._file, self._file.with_suffix(".partial"), msgspec.json.encode(self.cluster))
            sync_directory(self._file.parent)
        except OSError as error:
            log.warning("the settings of the HTTP ingress will not outlast a restart: %s", error)
