"""A layout has a playground's names, addresses and paths, which are fixed before anything is created.

Addresses come from the documentation ranges (RFC 5737). Each playground has an underlay of its own in a
network namespace, so that several playgrounds may use the same ones. `client` stands behind a router, outside
the cluster's subnet, as a real user would.
"""

import hashlib
import os
import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import msgspec

from cluster.errors import InvalidArgument, NotFound

USUAL_DIRECTORY = Path("/var/lib/shoal-playground")
MAX_HOSTS = 200
UNDERLAY = "underlay"
CLIENT = "client"
REGISTRY_NAME = "registry"
"""Every host's /etc/hosts has this alias of the client: a registry started there is `registry:5000`."""

CLUSTER_SUBNET_LENGTH = 24
CLUSTER_GATEWAY = "192.0.2.1"
CLIENT_ADDRESS = "203.0.113.10"
CLIENT_GATEWAY = "203.0.113.1"

_UNIX_PATH_BYTES = 107  # sun_path holds 108 bytes with the terminating zero (unix(7))
_HIDDEN_IN_HOSTS = (Path("/run"), Path("/var/run"), Path("/proc"), Path("/sys"), Path("/dev"), Path("/etc"))
_HOST_NAME = re.compile(r"host([1-9][0-9]*)")


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """Settings hold the arguments of `up`; they are written to disk before anything is created."""

    hosts: int
    managers: int
    daemon: tuple[str, ...]
    """These are the daemon's program and first arguments; the playground appends dockerd's flags."""
    daemon_args: tuple[str, ...] = ()
    insecure_registries: tuple[str, ...] = (f"{REGISTRY_NAME}:5000",)
    log_level: str = "info"
    made_by: str = ""
    """This program may take the playground down unasked; empty: only its user may."""
    nat: tuple[str, ...] = ()
    """These hosts start behind 1:1 NAT, and advertise their public addresses."""
    homes: tuple[str, ...] = ()
    """These hosts start behind a router that forwards no port."""

    def __post_init__(self) -> None:
        """Refuse what can't be built.

        Raises:
            InvalidArgument: the counts are out of range, or more managers than hosts are asked for.
        """
        if not 1 <= self.hosts <= MAX_HOSTS:
            raise InvalidArgument(f"--hosts {self.hosts}: choose between 1 and {MAX_HOSTS}")
        if self.managers < 0:
            raise InvalidArgument(f"--managers {self.managers}: choose 0 (plain engines) or more")
        if self.managers > self.hosts:
            raise InvalidArgument(
                f"--managers {self.managers} is more than --hosts {self.hosts}: add hosts or ask for fewer "
                "managers"
            )
        names = [f"host{number}" for number in range(1, self.hosts + 1)]
        for name in (*self.nat, *self.homes):
            if name not in names:
                raise InvalidArgument(f"no host {name!r} to put behind NAT: choose from host1 to {names[-1]}")
        for name in self.homes:
            if name in self.nat:
                raise InvalidArgument(f"{name} has both --nat and --home: choose one")
            if name in names[: self.managers]:
                raise InvalidArgument(
                    f"--home {name}: nobody could reach that manager; choose a worker, or fewer --managers"
                )


@dataclass(frozen=True)
class Host:
    """A host is one simulated machine of a playground."""

    name: str
    address: str
    home: Path

    @property
    def socket(self) -> Path:
        """Return the path of the host's Engine API socket."""
        return self.home / "shoal.sock"

    @property
    def data(self) -> Path:
        """Return the `--data-root` of the host's daemon."""
        return self.home / "data"

    @property
    def log(self) -> Path:
        """Return the file with the standard output and error of the host's daemon."""
        return self.home / "shoald.log"

    @property
    def docker_host(self) -> str:
        """Return the value for DOCKER_HOST."""
        return f"unix://{self.socket}"


class Layout:
    """A layout derives the paths and names of a playground from its directory."""

    def __init__(self, directory: Path) -> None:
        """Args: directory: the playground's folder; need not exist.

        Raises:
            InvalidArgument: the API sockets would not fit a unix socket address, or hosts could not see the
                folder.
        """
        self.directory = Path(os.path.realpath(directory))
        socket = self.host(f"host{MAX_HOSTS}").socket
        excess = len(os.fsencode(socket)) - _UNIX_PATH_BYTES
        if excess > 0:
            raise InvalidArgument(
                f"--dir {self.directory} is {excess} bytes too long: the API socket {socket} must fit in "
                f"{_UNIX_PATH_BYTES} bytes; choose a shorter folder"
            )
        for hidden in _HIDDEN_IN_HOSTS:
            if self.directory.is_relative_to(hidden):
                raise InvalidArgument(
                    f"--dir {self.directory} lies under {hidden}, which every host has of its own; "
                    "choose a folder elsewhere, such as /var/lib/shoal-playground"
                )

    @property
    def settings(self) -> Path:
        """Return the file with the arguments of `up`; its presence means that there is a playground."""
        return self.directory / "playground.json"

    @property
    def unfinished(self) -> Path:
        """Return the marker file that exists while `up` or `down` runs."""
        return self.directory / ".unfinished"

    @property
    def disposable(self) -> Path:
        """Return the marker file that exists while the hosts' state may be discarded."""
        return self.directory / ".disposable"

    @property
    def cuts(self) -> Path:
        """Return the file that records the current network partitions."""
        return self.directory / "partitions.json"

    @property
    def routers(self) -> Path:
        """Return the file that records which hosts are behind NAT."""
        return self.directory / "routers.json"

    @property
    def cgroup(self) -> str:
        """Return the name of the playground's cgroup in every hierarchy, derived from the directory."""
        return f"shoal-playground-{hashlib.sha256(os.fsencode(self.directory)).hexdigest()[:12]}"

    def home(self, box: str) -> Path:
        """Return the folder of a host, of the client or of the underlay."""
        return self.directory / box

    def host(self, name: str) -> Host:
        """Return the host of that name.

        Raises:
            NotFound: the name is not host1, host2, ….
        """
        match = _HOST_NAME.fullmatch(name)
        if match is None or int(match[1]) > MAX_HOSTS:
            raise NotFound(f"no host {name!r}: hosts are named host1, host2, …")
        return Host(name=name, address=f"192.0.2.{10 + int(match[1])}", home=self.home(name))

    def hosts(self, count: int) -> list[Host]:
        """Return the first `count` hosts."""
        return [self.host(f"host{number}") for number in range(1, count + 1)]

    def owned(self) -> Iterator[Path]:
        """Yield every path in the directory with a name that playgrounds use, but for settings and lock."""
        for path in (self.cuts, self.routers, self.home(UNDERLAY), self.home(CLIENT)):
            if path.exists():
                yield path
        if self.directory.is_dir():
            yield from sorted(path for path in self.directory.iterdir() if _HOST_NAME.fullmatch(path.name))


def default_directory() -> Path:
    """Return where a playground lives unless `--dir` says otherwise."""
    return Path(os.environ.get("SHOAL_PLAYGROUND_DIR") or USUAL_DIRECTORY)


def hosts_file(name: str, hosts: list[Host]) -> str:
    """Return the /etc/hosts of the host or client called `name`."""
    lines = [
        "127.0.0.1 localhost",
        f"127.0.1.1 {name}" if name == UNDERLAY else "::1 localhost ip6-localhost",
    ]
    lines += [f"{host.address} {host.name}" for host in hosts]
    lines.append(f"{CLIENT_ADDRESS} {CLIENT} {REGISTRY_NAME}")
    return "\n".join(lines) + "\n"


def daemon_command(settings: Settings, host: Host) -> list[str]:
    """Return the command line of a host's daemon."""
    command = [
        *settings.daemon,
        f"--data-root={host.data}",
        "--exec-root=/run/shoal",
        f"--host={host.docker_host}",
        "--pidfile=/run/shoald.pid",
        f"--log-level={settings.log_level}",
    ]
    command += [f"--insecure-registry={registry}" for registry in settings.insecure_registries]
    return [*command, *settings.daemon_args]
