"""The images that the requests speak of: `busybox`, and `app:1`, which sets all that an image can."""

from pathlib import Path
from typing import Any

from cluster.spec import HealthConfig
from tests.support.images import DEFAULT_CONFIG, build_image
from worker.images.oci.config import HistoryEntry, ImageConfig

_MADE: dict[str, Any] = {
    "created": "2024-01-01T00:00:00Z",
    "history": (HistoryEntry(created="2024-01-01T00:00:00Z", created_by="made for tests"),),
}
BUSYBOX = ImageConfig(cmd=("sh",), env=DEFAULT_CONFIG.env, **_MADE)
APP = ImageConfig(
    entrypoint=("/bin/sh", "-c"),
    cmd=("sleep 1000",),
    env=(*DEFAULT_CONFIG.env, "COLOUR=blue"),
    working_dir="/srv",
    user="nobody",
    labels={"made.by": "image"},
    exposed_ports=("80/tcp", "53/udp"),
    volumes=("/data",),
    stop_signal="SIGINT",
    healthcheck=HealthConfig(test=["CMD-SHELL", "true"], interval=3600 * 10**9),
    **_MADE,
)


def build(folder: Path) -> list[Path]:
    """Their archives."""
    return [build_image(folder, config=BUSYBOX), build_image(folder, "app:1", config=APP)]
