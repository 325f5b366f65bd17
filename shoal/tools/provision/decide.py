"""Decides what `shoal node add` does with a machine, from what it and the cluster say."""

import re
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from cluster.objects.claims import Claim
from cluster.protocol.namesakes import RENAME, shared_text
from shoal.client.engine.requests import Json
from shoal.client.engine.transport import DEFAULT_HOST

USUAL_SOCKET = DEFAULT_HOST.removeprefix("unix://")

MANAGERS = 3
"""This many first nodes become managers: the fewest that survive the loss of one."""


@dataclass(frozen=True)
class Survey:
    """A survey is what a machine has."""

    systemd: bool = True
    docker: bool = False
    """Another engine has Shoal's socket, or gets it at boot."""
    digest: str = ""
    """This names the code of the Shoal that is installed; older releases have none."""
    swarm: Json | None = None
    """This is `Swarm` of the engine's /info, or None if no engine answers."""
    member_on_disk: bool = False
    lacks: tuple[str, ...] = ()
    """These recommended programs are missing."""
    broken: str | None = None
    """This is the version of an installed Shoal that can't start, as without its Python; "" for 0.1.0."""
    claims: tuple[Claim, ...] = ()
    """The machine uses these addresses."""

    @property
    def joined(self) -> bool:
        """Return whether its engine is in some cluster."""
        return self.swarm is not None and self.swarm["LocalNodeState"] != "inactive"

    @property
    def manages(self) -> bool:
        """Return whether it is a manager of some cluster of Shoal's."""
        swarm = self.swarm or {}  # a manager whose process does not answer has no ControlAvailable
        managers = [each["NodeID"] for each in swarm.get("RemoteManagers") or ()]
        return not self.docker and self.joined and swarm["NodeID"] in managers


def is_shoal(version: Json) -> bool:
    """Return whether an answer of /version is Shoal's."""
    return "shoal" in str(version.get("Platform", {}).get("Name", "")).lower()


def login_socket(engine: str) -> str | None:
    """Return the socket that a login's SHOAL_HOST or DOCKER_HOST means; None if it names another engine."""
    if engine in ("", "unix:///run/docker.sock"):  # /var/run is a link to /run
        return USUAL_SOCKET
    return engine.removeprefix("unix://") if engine.startswith("unix:///") else None


def needs_installation(survey: Survey, digest: str) -> bool:
    """Return whether to install the code with that digest. Members are left to `shoal upgrade`."""
    return not survey.joined and (survey.swarm is None or survey.digest != digest)


def needs_repair(survey: Survey) -> bool:
    """Return whether it is a member of some cluster whose Shoal can't start: `shoal upgrade` can't help."""
    return survey.broken is not None and survey.member_on_disk and survey.systemd and not survey.docker


def repair_obstacle(survey: Survey, version: str) -> str:
    """Return why Shoal of this version must not repair the machine, or ""."""
    there, here = (
        [int(part) for part in re.findall(r"\d+", each)[:3]] for each in (survey.broken or "", version)
    )
    if there <= here:
        return ""
    return f"its Shoal {survey.broken} can't start, and this one is older ({version}): upgrade this client"


def obstacle(survey: Survey, members: Collection[str], digest: str) -> str:
    """Return why a machine can't be added to the cluster whose nodes have the ids `members`, or ""."""
    if survey.docker:
        return (
            "Docker's daemon has the socket there. To put Shoal in its place, which ends Docker's "
            "containers, run `systemctl disable --now docker.socket docker.service` there"
        )
    if survey.swarm is None and survey.member_on_disk:
        return "it is in a cluster, but its daemon does not answer: run `systemctl start shoald` there"
    state = survey.swarm["LocalNodeState"] if survey.swarm else ""
    if state == "locked":
        return "it is a locked manager: run `shoal swarm unlock` there"
    if state == "pending":
        return "it is still joining a cluster: run the command again in a minute"
    if survey.swarm and survey.joined and survey.swarm["NodeID"] not in members:
        return "it is in another cluster, or was removed from this one: run `shoal swarm leave` there first"
    if needs_installation(survey, digest) and not survey.systemd:
        return (
            "systemd does not run it, and this Shoal does not answer at its /var/run/docker.sock: "
            "install Shoal there by hand, and join with `shoal swarm join`"
        )
    return ""


def shared_hostnames(nodes: Sequence[Json]) -> list[str]:
    """Return a warning for each hostname that several of a cluster's nodes have, unless they are down."""
    addresses = defaultdict(list)
    for node in nodes:
        if node["Status"]["State"] != "down" and (hostname := node["Description"].get("Hostname")):
            addresses[hostname].append(node["Status"].get("Addr") or node["ID"])
    return [
        f"{shared_text(hostname, places)}. {RENAME}"
        for hostname, places in addresses.items()
        if len(places) > 1
    ]


def role(nodes: Sequence[Json], manager: bool | None) -> str:
    """Return the role of the next node, in a cluster that has `nodes`; `manager` is the user's wish."""
    return "manager" if (len(nodes) < MANAGERS if manager is None else manager) else "worker"
