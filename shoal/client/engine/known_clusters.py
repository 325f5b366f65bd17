"""Remembers the clusters that a client has used, in `shoal/clusters.json` of Docker's folder.

The file has addresses and ids, and nothing secret.
"""

import json
import os
import time
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from urllib.parse import urlsplit

import msgspec

from cluster.errors import InvalidArgument
from cluster.values import json_text, text_file
from shoal.client.engine.requests import Json

SILENT_SECONDS = 120
"""Commands try a manager last for this long after one has waited for it in vain."""


class _Host(msgspec.Struct, rename="pascal"):
    cluster: str
    node: str


class _File(msgspec.Struct, rename="pascal"):
    default: str = ""
    """`shoal node add` has made the cluster at this address the one to use when none is named."""
    hosts: dict[str, _Host] = {}
    """This says which node has answered at each engine address."""
    managers: dict[str, dict[str, str]] = {}
    """This has the managers' IP addresses, by the cluster's id and the node's."""
    silent: dict[str, float] = {}
    """This says when a command last waited in vain at each engine address."""


class KnownClusters:
    """Known clusters are what one user's commands have learnt; `folder` is Docker's, as `~/.docker`."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / "shoal" / "clusters.json"

    def default(self) -> str:
        """Return the address to use when none is named, or "". Raises InvalidArgument for a damaged file."""
        return self._read().default

    def set_default(self, host: str) -> None:
        """Use that address from now on when none is named. Raises InvalidArgument, OSError."""
        self._write(msgspec.structs.replace(self._read(), default=host))

    def cluster_at(self, host: str) -> str:
        """Return the id of the cluster that last answered at an address or has a manager there, or ""."""
        try:
            known = self._read()
            if host in known.hosts:
                return known.hosts[host].cluster
            ip = urlsplit(host).hostname
        except (InvalidArgument, ValueError):
            return ""
        clusters = [id for id, managers in known.managers.items() if ip in managers.values()]
        return clusters[0] if len(clusters) == 1 else ""

    def other_managers(self, host: str) -> list[str]:
        """Return addresses of the other managers of the cluster at `host`, which are reached in the same way.

        An address at which a manager has answered is preferred to one made of its IP address.
        """
        try:
            known = self._read()
            first = known.hosts[host]
        except (InvalidArgument, KeyError):
            return []
        scheme = urlsplit(host).scheme
        used = {
            each.node: address
            for address, each in known.hosts.items()
            if each.cluster == first.cluster and urlsplit(address).scheme == scheme
        }
        others = {
            node: ip for node, ip in known.managers.get(first.cluster, {}).items() if node != first.node
        }
        return [
            used.get(node) or _at(host, others[node]) for node in sorted(others, key=lambda n: n not in used)
        ]

    def note(self, host: str, swarm: Json) -> None:
        """Remember what the manager at `host` says of its cluster: `Swarm` of its /info."""
        with suppress(InvalidArgument, OSError):  # a command works without this memory
            known, cluster = self._read(), swarm["Cluster"]["ID"]
            seen = _Host(cluster, swarm["NodeID"])
            managers = {
                m["NodeID"]: m["Addr"].rpartition(":")[0].strip("[]") for m in swarm["RemoteManagers"]
            }
            if (known.hosts.get(host), known.managers.get(cluster)) != (seen, managers):
                known.hosts[host], known.managers[cluster] = seen, managers
                used = {each.cluster for each in known.hosts.values()}
                known.managers = {id: each for id, each in known.managers.items() if id in used}
                self._write(known)

    def note_silence(self, host: str) -> None:
        """Remember that a command has just waited in vain for `host`."""
        with suppress(InvalidArgument, OSError):
            known = self._read()
            known.silent = {each: at for each, at in known.silent.items() if _is_recent(at)}
            known.silent[host] = time.time()
            self._write(known)

    def was_silent(self, host: str) -> bool:
        """Return whether a command has lately waited in vain for `host`."""
        try:
            return _is_recent(self._read().silent.get(host, 0))
        except InvalidArgument:
            return False

    def forget(self, host: str) -> None:
        """Forget the cluster at an address where no manager is any more."""
        with suppress(InvalidArgument, OSError):
            known = self._read()
            if known.hosts.pop(host, None):
                self._write(known)

    def _read(self) -> _File:
        if not os.path.exists(self.path):
            return _File()
        try:
            return msgspec.convert(json_text.parse(text_file.read(str(self.path)), str(self.path)), _File)
        except msgspec.ValidationError as error:
            raise InvalidArgument(f"{self.path}: {error}; repair the file, or remove it") from error

    def _write(self, known: _File) -> None:
        self.path.parent.mkdir(parents=True, exist_ok=True)
        new = self.path.with_suffix(f".{os.getpid()}")
        new.write_text(json.dumps(msgspec.to_builtins(known), indent=2) + "\n", encoding="utf-8")
        new.replace(self.path)


def _is_recent(moment: float) -> bool:
    return 0 <= time.time() - moment < SILENT_SECONDS


def _at(host: str, ip: str) -> str:
    """Return an engine address like `host`, with the same user and port, on another machine."""
    if host.startswith("ssh://"):
        from shoal.client.engine.ssh import Destination

        return str(replace(Destination.parse(host), host=ip))
    url = urlsplit(host)
    return f"{url.scheme}://{f'[{ip}]' if ':' in ip else ip}{f':{url.port}' if url.port else ''}"
