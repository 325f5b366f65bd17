"""A CSI driver is a program that serves gRPC on a unix socket; this module is its client."""

import asyncio
import logging
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from grpclib.client import Channel, UnaryUnaryMethod
from grpclib.const import Status
from grpclib.exceptions import GRPCError, StreamTerminatedError

from cluster.objects import CSIDriver
from worker.csi.errors import DriverError
from worker.csi.messages import wire

log = logging.getLogger("shoal.csi")
logging.getLogger("hpack").setLevel(logging.INFO)  # it tells every header of every call

IDENTITY, CONTROLLER, NODE = "Identity", "Controller", "Node"
CALL_SECONDS = 60.0
"""A slower call is cancelled, at the driver too, and retried; the retry finds what it has done."""
PROBE_SECONDS = 5.0
PROBES_PER_REFRESH = 12
"""After this many probes the capabilities are read again, because the driver may have been upgraded."""
CONTROLLER_SERVICE, TOPOLOGY = 1, 2
"""These plugin capabilities mean: the driver has a controller; its volumes have topology constraints."""
CREATES, PUBLISHES = 1, 2
"""These controller capabilities mean: it creates and deletes volumes; it publishes them to nodes."""
STAGES = 1
"""This node capability means that a volume is staged once on the node before it is published."""
_UNDECIDED = {
    *(Status.CANCELLED, Status.UNKNOWN, Status.DEADLINE_EXCEEDED, Status.RESOURCE_EXHAUSTED),
    *(Status.ABORTED, Status.INTERNAL, Status.UNAVAILABLE),
}
"""After these a volume may have been made all the same."""


class Driver:
    """This is the client of the CSI driver `name`. Call `look` first, and then periodically."""

    def __init__(self, name: str, socket: str) -> None:
        self.name = name
        self.socket = socket
        self.described: CSIDriver | None = None
        """The managers get this description of the driver; None while it does not answer."""
        self.controller: frozenset[int] = frozenset()
        self.places = self.stages = False
        self._channel: Channel | None = None
        self._calls: Counter[Channel] = Counter()
        """How many are under way on each connection."""
        self._error = ""
        self._looks = 0

    async def call(
        self, service: str, method: str, request: Any, answer: Any, seconds: float = CALL_SECONDS
    ) -> Any:
        """Make one gRPC call and return its response. Raises DriverError."""
        path = f"/csi.v1.{service}/{method}"
        try:
            with self._connection() as channel:
                asked = UnaryUnaryMethod[Any, Any](channel, path, type(request), answer)
                async with asyncio.timeout(seconds + 1):
                    return await asked(request, timeout=seconds)
        except GRPCError as error:
            reason = error.message or error.status.name
            raise DriverError(
                f"driver {self.name}: {method}: {reason}",
                refused=error.status not in _UNDECIDED,
                unserved=error.status is Status.UNIMPLEMENTED,
            ) from error
        except TimeoutError as error:
            raise DriverError(f"driver {self.name}: {method}: no answer within {seconds:g} s") from error
        except (OSError, StreamTerminatedError) as error:
            reason = f"{type(error).__name__}: {error}" if isinstance(error, OSError) else "it went away"
            raise DriverError(f"driver {self.name} does not answer on {self.socket} ({reason})") from error

    @contextmanager
    def _connection(self) -> Iterator[Channel]:
        """The connection for one call. One that was given up is closed when its last call ends."""
        channel = self._channel = self._channel or Channel(path=self.socket)
        self._calls[channel] += 1
        try:
            yield channel
        finally:
            self._calls[channel] -= 1
            if not self._calls[channel]:
                del self._calls[channel]
                if channel is not self._channel:
                    channel.close()

    def _give_up_connection(self) -> None:
        """Let later calls connect anew, as another program may have the socket. Those under way go on."""
        channel, self._channel = self._channel, None
        if channel is not None and channel not in self._calls:
            channel.close()

    async def look(self) -> None:
        """Probe the driver, and refresh its capabilities when they are due."""
        try:
            ready = await self.call(IDENTITY, "Probe", wire.Nothing(), wire.Readiness, PROBE_SECONDS)
            if ready.HasField("ready") and not ready.ready.value:
                raise DriverError(f"driver {self.name} is not ready yet")
            self._looks += 1
            if self.described is None or self._looks % PROBES_PER_REFRESH == 0:
                described = await self._describe()
                if described != self.described:
                    log.info(
                        "a CSI driver is available", extra={"driver": self.name, "node": described.node_id}
                    )
                self.described = described
            self._error = ""
        except DriverError as error:
            self.described = None
            self._give_up_connection()
            if str(error) != self._error:
                self._error = str(error)
                log.warning("a CSI driver can't be used: %s", error)

    async def _describe(self) -> CSIDriver:
        nothing = wire.Nothing()
        asked = await self.call(
            IDENTITY, "GetPluginCapabilities", nothing, wire.PluginCapabilities, PROBE_SECONDS
        )
        services = {each.service.type for each in asked.capabilities if each.HasField("service")}
        self.places = TOPOLOGY in services
        controls = None
        if CONTROLLER_SERVICE in services:
            controls = await self._can(CONTROLLER, "ControllerGetCapabilities")
        mounts = await self._can(NODE, "NodeGetCapabilities")
        self.controller, self.stages = controls or frozenset(), STAGES in (mounts or ())
        info = wire.NodeInfo()
        if mounts is not None:
            info = await self.call(NODE, "NodeGetInfo", nothing, wire.NodeInfo, PROBE_SECONDS)
        return CSIDriver(
            name=self.name,
            node_id=info.node_id,
            controls=controls is not None,
            most=max(0, info.max_volumes),
            topology=dict(info.topology.segments),
        )

    async def _can(self, service: str, method: str) -> frozenset[int] | None:
        """What one of its parts can do; None if that is another program."""
        try:
            said = await self.call(service, method, wire.Nothing(), wire.Capabilities, PROBE_SECONDS)
        except DriverError as error:
            if error.unserved:
                return None
            raise
        return frozenset(each.rpc.type for each in said.capabilities if each.HasField("rpc"))

    def close(self) -> None:
        """Close all connections, which ends the calls under way."""
        self._give_up_connection()
        for channel in self._calls:
            channel.close()
