"""Lets shoald answer to the name `docker.service` on a machine without Docker.

An `Alias=` would be a link in /etc, which hides the unit of a Docker that is installed later. A generator
puts the link where systemd looks last.
"""

from importlib import resources
from pathlib import Path

GENERATOR = Path("/etc/systemd/system-generators/shoal-docker-service")
_SCRIPT = "docker-service.sh"


def write(generator: Path = GENERATOR) -> None:
    """Install the generator, which takes effect at systemd's next reload."""
    generator.parent.mkdir(parents=True, exist_ok=True)
    generator.write_bytes(resources.files("shoal.tools.install").joinpath(_SCRIPT).read_bytes())
    generator.chmod(0o755)


def remove(generator: Path = GENERATOR) -> None:
    """Remove the generator; the name is gone after systemd's next reload."""
    generator.unlink(missing_ok=True)
