"""Push an archive to a plain HTTP registry: `python -m shoal.tools.demo.push ARCHIVE REFERENCE`."""

import asyncio
import sys
from pathlib import Path

from cluster.errors import ShoalError
from cluster.seams import SystemClock
from cluster.values.reference import Reference
from worker.images.distribution.transport import HttpTransport
from worker.images.transfer.push import push_archive


async def push(archive: Path, ref: str) -> str:
    """Push an image archive, and return the manifest's digest."""
    transport = HttpTransport("shoal-demo")
    try:
        return await push_archive(
            archive,
            ref,
            transport=transport,
            clock=SystemClock(),
            insecure_registries=[Reference.parse(ref).domain],
        )
    finally:
        await transport.close()


def main() -> None:
    """Push the archive named on the command line, and print its digest."""
    archive, ref = sys.argv[1:]
    try:
        print(asyncio.run(push(Path(archive), ref)))
    except (ShoalError, OSError) as error:
        sys.exit(f"can't push {ref}: {error}")


if __name__ == "__main__":
    main()
