"""Loads an image archive on a host, as `docker load` does."""

from pathlib import Path

from shoal.client.engine.requests import Engine, json_lines
from shoal.tools.demo.waiting import check


def load(engine: Engine, archive: Path) -> None:
    """Load the archive's images. Raises ShoalError."""
    headers = {"Content-Type": "application/x-tar", "Content-Length": str(archive.stat().st_size)}
    with (
        archive.open("rb") as body,
        engine.stream("POST", "/images/load", body=body, headers=headers) as response,
    ):
        for message in json_lines(response):
            check("error" not in message, f"loading {archive.name}: {message.get('error')}")
