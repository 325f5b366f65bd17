"""The images that the manual's commands run."""

from pathlib import Path

from tests.support.images import build_image
from worker.images.oci.config import ImageConfig


def image(folder: Path, name: str, *command: str) -> Path:
    """An archive of busybox that runs the command. Its programs ignore SIGTERM, as process 1 does."""
    path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
    files = {"srv/index.html": "hello\n", "usr/sbin/nginx": "#!/bin/sh\necho nginx version: nginx/1.22.1\n"}
    return build_image(folder, name, files, ImageConfig(cmd=command, env=(path,), stop_signal="SIGKILL"))


WEB_SERVER = ("httpd", "-f", "-p", "80", "-h", "/srv")
