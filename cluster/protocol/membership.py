"""What a node knows of its cluster, and keeps across restarts."""

import msgspec

from cluster.defaults import DATA_PATH_PORT
from cluster.protocol.messages import ManagerAddress
from cluster.states import Role

MAX_WATCHED = 4


class Interface(msgspec.Struct, frozen=True):
    """One of the node's addresses was last seen on the interface of this `name`. Those that were `beside` it
    there are not its successors."""

    address: str
    name: str
    beside: tuple[str, ...] = ()


class Membership(msgspec.Struct, frozen=True, kw_only=True):
    """A membership says what a node knows of its cluster. Addresses are "ip:port" unless noted."""

    node_id: str
    cluster_id: str
    role: Role
    listen_address: str
    advertise_address: str
    data_path_address: str  # an IP
    advertise_local: bool = False
    """This says that the advertised address was this machine's own, so the node misses it when it is gone."""
    data_path_port: int = DATA_PATH_PORT
    managers: tuple[ManagerAddress, ...] = ()
    former_managers: tuple[str, ...] = ()
    left_managers: tuple[str, ...] = ()
    """A person has led this worker away from these addresses, so it does not look for managers there."""
    former_address: str = ""
    """The node has moved from here, and nothing has confirmed that yet: it may be a clone."""
    watched: tuple[str, ...] = ()
    """A manager looks for another machine with its identity at these addresses, the latest first."""
    choice: int = 0
    """This rises whenever a machine is chosen to be the node, so the one that was chosen last has most."""
    clone_of: str = ""
    """This machine is refused, because the one at this IP has the same identity."""
    interfaces: tuple[Interface, ...] = ()

    @property
    def address(self) -> str:
        """Return the node's own IP address, as other nodes reach it."""
        return self.advertise_address.rpartition(":")[0].strip("[]")

    def interface_of(self, address: str) -> Interface | None:
        """Return the interface on which one of the node's addresses was last seen."""
        return next((each for each in self.interfaces if each.address == address), None)

    def watching(self, *addresses: str) -> "Membership":
        """Return the membership with these addresses among the watched ones, if it is a manager's."""
        others = dict.fromkeys(each for each in (*addresses, *self.watched) if each != self.advertise_address)
        watched = tuple(others)[:MAX_WATCHED] if self.role is Role.MANAGER else ()
        return msgspec.structs.replace(self, watched=watched)

    def nearest(self, address: str) -> str:
        """Return where this node dials the manager at an address; its own manager is reached locally.

        Behind address translation the advertised address may be of use to others only.
        """
        if address != self.advertise_address:
            return address
        host, _, port = self.listen_address.rpartition(":")
        return {"0.0.0.0": f"127.0.0.1:{port}", "[::]": f"[::1]:{port}"}.get(host, self.listen_address)
