"""Decides which versions of Shoal may replace the ones that run (docs/concepts/versions.md)."""

import re
from collections.abc import Mapping
from typing import NamedTuple

from cluster.objects.formats import PREVIOUS_FORMAT, Format
from cluster.values.version import shoal_version_in
from shoal.client.engine.requests import Engine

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
