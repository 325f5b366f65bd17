"""Decides which versions of Shoal may replace the ones that run (docs/concepts/versions.md).

`shoal upgrade`, `shoal install`, `shoald --validate` and Ansible's role ask here before they change anything.
"""

import os
import re
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from cluster.errors import FailedPrecondition, InvalidArgument, ShoalError
from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT, Format
from cluster.values.version import shoal_version_in
from shoal.client.engine.requests import Engine
from shoal.daemon.settings.config import DaemonConfig, listeners
from shoal.daemon.settings.loading import load
from worker.migrations import last_version

_TIMEOUT_SECONDS = 20.0
_FINALIZE = "`shoal cluster finalize`"
_WITH_DOWNTIME = (
    "create a backup, run `sudo systemctl disable shoald && sudo reboot` on every machine, the managers "
    "last, and when all have rebooted, install the new version on each. There is no way back "
    "(docs/how-to/upgrade.md#older-clusters)"
)


class Running(NamedTuple):
    """An engine knows these formats: that of its cluster's state, and the newest that each node reads, by
    hostname. A worker knows only its own."""

    state: int | None
    nodes: Mapping[str, int]


def refusal(target: int, running: Running) -> str:
    """Return why a version whose newest format is `target` can't be installed, and the way on; or ""."""
    previous, state = PREVIOUS_FORMAT.release, running.state
    older = sorted(name for name, format in running.nodes.items() if format < PREVIOUS_FORMAT)
    if older and (state is None or state < max(target, PREVIOUS_FORMAT)):
        return (
            f"this version upgrades only from Shoal {previous}, but an older one runs on {', '.join(older)}. "
            f"Without downtime: upgrade all nodes to {previous} with that version's `shoal upgrade FILE`, "
            f"run {_FINALIZE}, and try again. With downtime: {_WITH_DOWNTIME}"
        )
    if state is not None and state < PREVIOUS_FORMAT:
        return f"the upgrade to Shoal {previous} is not finalized: run {_FINALIZE}, and try again"
    if target < (state or PREVIOUS_FORMAT):
        return (
            f"Shoal {Format(target).release} can't read this cluster's data. A cluster can go back only to "
            f"the previous version, and only until {_FINALIZE}: restore a backup that the older version made"
        )
    return ""


def format_of_version(version: str) -> int:
    """Return the newest format that a version certainly reads. 0.5.0.dev0 comes before 0.5.0."""

    def order(text: str) -> tuple[list[int], bool]:
        return [int(number) for number in re.findall(r"\d+", text)[:3]], ".dev" not in text

    return max((each for each in Format if order(each.release) <= order(version)), default=Format.FIRST)


def running_at(engine: Engine) -> Running:
    """Ask an engine what runs. Raises ShoalError."""
    info = engine.get("/info")
    own = format_of_version(shoal_version_in(info["ServerVersion"]))
    if own < PREVIOUS_FORMAT or not info["Swarm"].get("ControlAvailable"):
        return Running(None, {info["Name"]: own})
    status = engine.get("/shoal/cluster/format")
    described = (node for node in status["Nodes"] if node["Format"])
    return Running(status["Format"], {node["Hostname"]: node["Format"] for node in described})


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
