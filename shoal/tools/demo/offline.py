"""Give a playground what the tutorial would take from the Internet: `python -m shoal.tools.demo.offline`."""

import os
import subprocess
import sys

from cluster.errors import ShoalError
from shoal.tools.demo.base_images import POSTGRES, PYTHON, REDIS
from shoal.tools.demo.loading import load
from shoal.tools.playground.layout import default_directory
from shoal.tools.playground.playground import Playground


def supply(playground: Playground) -> None:
    """Load the base images on every host. Raises ShoalError."""
    hosts = playground.hosts()
    for image in (PYTHON, POSTGRES, REDIS):
        archive = image.archive()
        for host in hosts:
            load(playground.engine(host.name), archive)
        print(f"Loaded a stand-in for {image.reference} on every host", flush=True)


def main() -> None:
    """Supply the playground of SHOAL_PLAYGROUND_DIR, or else the usual one."""
    if sys.argv[1:] or os.geteuid() != 0:
        sys.exit("Run this as root, without arguments: it gives the playground base images.")
    try:
        supply(Playground(default_directory()))
    except (ShoalError, subprocess.SubprocessError, OSError) as error:
        sys.exit(f"can't supply the playground: {error}")


if __name__ == "__main__":
    main()
