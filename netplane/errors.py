"""Defines the network errors, each with its HTTP status and its message for the user."""

from cluster.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable


class NetworkError(ShoalError):
    """The kernel refused a request, or lacks a feature that Shoal needs."""


class NetworkNotFound(NetworkError, NotFound):
    """This node knows no such network."""

    def __init__(self, network: str) -> None:
        super().__init__(f"network {network} not found")


class NotConnected(NetworkError):
    """The container is not in the network. dockerd answers this with 500, which clients have learnt."""

    def __init__(self, container: str, network: str) -> None:
        super().__init__(f"container {container} is not connected to network {network}")


class NetworkNotReady(NetworkError, Unavailable):
    """A cluster network has not reached this node, or the node is in no cluster."""


class NetworkUnfit(NetworkError, Conflict):
    """A cluster network can't be on this node, because of the node's links or its kernel."""


class NamespaceTaken(NetworkError, Conflict):
    """Another shoald already manages this network namespace."""

    def __init__(self) -> None:
        super().__init__(
            "another shoald runs in this network namespace, and two would undo each other's networks: "
            "stop it, or start this one in a namespace of its own"
        )


class NetworkFull(NetworkError):
    """A bridge has Linux's maximum of ports (BR_MAX_PORTS of net/bridge/br_private.h, less one)."""

    def __init__(self) -> None:
        super().__init__(
            "the network has as many containers on this node as Linux allows (1,023 on a bridge): "
            "put some into another network"
        )


class NetworkInUse(NetworkError, Conflict):
    """The network, its name or its subnet is in use."""


class PredefinedNetwork(NetworkError, Forbidden):
    """The network is predefined by the engine."""


class InvalidNetwork(NetworkError, InvalidArgument):
    """The network's or the sandbox's configuration is invalid."""


class PoolOverlap(NetworkError, Forbidden):
    """The subnet overlaps with another network's (403, as dockerd answers)."""


class PoolsExhausted(NetworkError, Unavailable):
    """No default subnet is left."""


class ActiveEndpoints(NetworkError, Forbidden):
    """Containers are still connected to the network (403, as dockerd answers)."""


class AddressUnavailable(NetworkError, Conflict):
    """No free address is left, or the wanted one is taken."""


class PortUnavailable(NetworkError, Conflict):
    """A host port is taken."""


class PortUnusable(PortUnavailable):
    """A host port can't be had although nobody has it, as at an address that the host lacks."""
