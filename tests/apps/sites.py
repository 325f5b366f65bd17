"""A playground with the shop on it, as a module of tests wants it."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from tests.apps.client import writing
from tests.apps.images import IMAGES
from tests.apps.stack import Shop
from tests.apps.stores import STORES
from tests.support.cluster import Cluster, Json, playground

ON_WORKERS: Json = {
    "services": {
        store.name: {"deploy": {"placement": {"constraints": ["node.role==worker"]}}} for store in STORES
    }
}


@dataclass(frozen=True)
class Site:
    """Three hosts, of which the first `managers` are managers. The stores begin on the host `first`."""

    managers: int = 3
    first: str = "host2"
    changes: Json = field(default_factory=dict)
    """To the Compose file."""
    disk: str = ""
    """If set, each host's data is on an ext4 disk of this size. Such hosts can't lose their power."""

    @contextmanager
    def open(self) -> Iterator[Shop]:
        """Make the cluster, deploy the shop, and start the client."""
        archives = [image.archive() for image in IMAGES]
        with playground(managers=0 if self.disk else self.managers) as cluster:
            if self.disk:
                self._form_on_disks(cluster)
            for archive in archives:
                cluster.load(archive)
            shop = Shop(cluster, self.changes)
            shop.set_availability("pause", *shop.others(self.first))
            shop.deploy()
            shop.set_availability("active", *shop.others(self.first))
            with writing(cluster, shop.ledger):
                yield shop

    def _form_on_disks(self, cluster: Cluster) -> None:
        place = cluster.playground
        for host in place.hosts():
            place.stop_daemon(host.name)
            # The mount and its loop device go with the host's mount namespace.
            script = (
                'truncate -s "$1" "$2" && mkfs.ext4 -q -m 0 "$2" && mount -o loop "$2" "$3" && chmod 711 "$3"'
            )
            paths = (str(host.home / "disk"), str(host.home / "data"))
            done = place.run(host.name, ["sh", "-c", script, "sh", self.disk, *paths])
            assert done.returncode == 0, done.stderr
            place.restart_daemon(host.name)
        cluster.docker("swarm", "init", "--advertise-addr", cluster.address("host1"))
        for number, name in enumerate(cluster.hosts[1:], 2):
            token = cluster.docker(
                "swarm", "join-token", "-q", "manager" if number <= self.managers else "worker"
            )
            cluster.docker("swarm", "join", "--token", token, f"{cluster.address('host1')}:2377", host=name)
        cluster.wait_ready(self.managers)


def volumes(driver: str = "shoal", **options: str) -> Json:
    """Return a change to the Compose file that gives the stores' volumes a driver and options."""
    return {"volumes": {store.name: {"driver": driver, "driver_opts": options} for store in STORES}}
