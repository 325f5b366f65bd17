"""`shoal install`, `shoald --validate` and Ansible's role ask here whether a version may replace this
machine's shoald."""

import os
import sys
from contextlib import suppress
from pathlib import Path

from cluster.errors import FailedPrecondition, InvalidArgument, ShoalError
from cluster.objects.formats import NEWEST_FORMAT
from shoal.client.engine.requests import Engine
from shoal.client.upgrades import Running, refusal, running_at
from shoal.daemon.settings.config import DaemonConfig, listeners
from shoal.daemon.settings.loading import load
from worker.migrations import last_version

_TIMEOUT_SECONDS = 20.0


def check(config: DaemonConfig, target: int = NEWEST_FORMAT) -> None:
    """Refuse to replace this machine's shoald with a version whose newest format is `target`.

    Raises:
        FailedPrecondition: says why, and names the way.
    """
    running = Running(None, {})
    socket = next((each for each in listeners(config) if each.path), None)
    if socket is not None and os.path.exists(config.pidfile):  # otherwise the socket may be Docker's
        with suppress(ShoalError):  # an installation may be the repair of a node that does not answer
            running = running_at(Engine(str(socket), timeout=_TIMEOUT_SECONDS))
    reason = refusal(target, running) or last_version.refusal(Path(config.data_root), Path(config.exec_root))
    if reason:
        raise FailedPrecondition(reason)


def main(target: str) -> None:
    """Exit with the refusal of a format, if there is one. Ansible's role calls this."""
    try:
        config = load({}, None)
    except InvalidArgument:  # the role is about to replace the settings
        config = DaemonConfig()
    try:
        check(config, int(target))
    except FailedPrecondition as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main(*sys.argv[1:])
