"""Runs this node's checks for `shoal doctor --cluster`, and asks the managers for the other nodes'."""

import asyncio
import logging
import os
from collections.abc import Callable
from functools import partial
from pathlib import Path

import aiohttp
import msgspec
from aiohttp import web
from msgspec.structs import replace

from cluster.api.documented import Query, documented
from cluster.api.request import flag
from cluster.api.rules import NODE_VIEWER
from cluster.children import python
from cluster.errors import ShoalError, Unavailable
from cluster.protocol.diagnosis import (
    HUNG_SECONDS,
    ClusterDiagnosis,
    DataPath,
    Meet,
    NodeFinding,
    NodeReport,
    TraceQuery,
)
from cluster.protocol.membership import Membership
from cluster.protocol.messages import DiagnosisRequest, ManagerAddress
from cluster.system import oom_scores
from manager.rpc.join import posting
from netplane.errors import NetworkError
from netplane.plane import NetPlane
from shoal.daemon.agent.postgres_files import postgres_report
from shoal.daemon.manager.proxy import ManagerProxy
from shoal.daemon.membership import MembershipStore
from worker.api.http import add_route, answer
from worker.images.store import ImageStore
from worker.volumes.foreign import probed
from worker.volumes.host_folders import report_paths
from worker.volumes.store import VolumeStore

log = logging.getLogger("shoal.daemon.agent.diagnosis")

CONNECT_SECONDS = 3.0
_ASKING = aiohttp.ClientTimeout(total=2 * HUNG_SECONDS, sock_connect=CONNECT_SECONDS)
LOOK_SECONDS = 18.0
"""For a brief diagnosis the managers wait a fixed time, before which this machine's checks must end."""


class NodeExaminer:
    """The examiner runs this node's checks. It implements `worker.agent.diagnosis.Examiner`."""

    def __init__(
        self,
        network: NetPlane,
        data_root: Path,
        membership: Membership,
        run_dir: Path | None = None,
        volumes: VolumeStore | None = None,
        images: ImageStore | None = None,
    ) -> None:
        self._node_id, self._volumes = membership.node_id, volumes
        self._images = images
        self._network = network
        port = int(membership.listen_address.rpartition(":")[2])
        self._place = (
            str(data_root),
            str(port),
            str(membership.data_path_port),
            *([str(run_dir)] if run_dir else []),
        )

    async def __call__(self, request: DiagnosisRequest, meet: Meet | None = None) -> NodeReport:
        """Exchange packets with the other nodes, and meanwhile look at this one; or follow a packet."""
        if request.trace is not None:
            return await self._trace(request.trace)
        if request.registries and self._images is not None:
            return NodeReport(registries=await self._images.ask_registries(request.registries))
        if request.postgres_data and self._volumes is not None and self._images is not None:
            own = [each.source for each in request.postgres_data if each.node_id == self._node_id]
            return await probed(partial(postgres_report, self._volumes, self._images, own, request.images))
        if request.images or request.host_paths:
            return await self._inventory(request)
        if request.access_log:
            return await self._access_log(request.access_log)
        if request.data_paths:
            return await self._vacant(request.data_paths)
        seconds = 0.9 * HUNG_SECONDS if request.in_steps else LOOK_SECONDS
        looking = asyncio.create_task(self._findings(seconds)) if request.examine else None
        try:
            (plain, encrypted), managers = await asyncio.gather(
                self._network.probe(request.nodes, request.token, brief=request.brief, meet=meet),
                _connect_all(request.managers),
            )
            return NodeReport(
                mtu=plain.mtu,
                heard=plain.heard,
                deaf=plain.deaf,
                unsent=plain.unsent,
                heard_encrypted=encrypted.heard,
                tunnels=tuple(sorted(encrypted.sent)),
                times=plain.times,
                times_encrypted=encrypted.times,
                managers=managers,
                findings=(*await looking, *await changed(self._network)) if looking is not None else (),
            )
        finally:
            if looking is not None:
                looking.cancel()

    async def _trace(self, asked: TraceQuery) -> NodeReport:
        try:
            trace = await self._network.trace(
                asked.source, asked.destination, asked.protocol, probe=asked.probe
            )
        except ShoalError as error:
            return NodeReport(refused=str(error))
        return NodeReport(trace=msgspec.to_builtins(trace))

    async def _inventory(self, request: DiagnosisRequest) -> NodeReport:
        """Return which of the requested images and host paths this node has."""
        images, volumes = self._images, self._volumes
        report = NodeReport(
            absent_images=tuple(n for n in request.images if images is not None and _lacks(images, n))
        )
        if volumes is None or not request.host_paths:
            return report
        return replace(report, host_paths=await probed(partial(report_paths, volumes, request.host_paths)))

    async def _vacant(self, paths: tuple[DataPath, ...]) -> NodeReport:
        from shoal.daemon.agent.vacancy import vacant_paths

        own = [each for each in paths if each.node_id == self._node_id]
        volumes = self._volumes.all() if self._volumes is not None else []
        return NodeReport(vacant=await asyncio.to_thread(vacant_paths, own, volumes))

    async def _access_log(self, count: int) -> NodeReport:
        try:
            return NodeReport(access_log=tuple(await self._network.ingress.access_log.last_lines(count)))
        except NetworkError as error:
            return NodeReport(refused=str(error))

    async def _findings(self, seconds: float) -> tuple[NodeFinding, ...]:
        """Of a process of its own, so that the session does not wait for it. Its trials yield to tasks."""
        looking = await asyncio.create_subprocess_exec(
            *python("shoal.tools.doctor.report", *self._place),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        oom_scores.expose(looking.pid)
        try:
            async with asyncio.timeout(seconds):
                told, errors = await looking.communicate()
        except TimeoutError:
            return (_unknown(f"this node was too busy to be looked at within {seconds:.0f} s"),)
        finally:
            if looking.returncode is None:
                looking.kill()
                await looking.wait()
        if looking.returncode:
            return (_unknown((errors.decode(errors="replace").strip().splitlines() or ["no reason"])[-1]),)
        return msgspec.json.decode(told, type=tuple[NodeFinding, ...])


async def changed(network: NetPlane) -> list[NodeFinding]:
    """Report the devices, addresses and sysctls of Shoal's that other programs change. Only shoald can see
    that, because it repairs them."""
    cost = "traffic of this node's networks may break off until shoald has put it back"
    remedy = "docs/how-to/host-network.md says which programs do such things, and how each is told to stop"
    try:
        flaws = dict.fromkeys((await network.flaws()).values())
    except NetworkError as error:
        return [_unknown(f"Shoal's devices could not be looked at: {error}")]
    return [
        NodeFinding(
            area="other software", subject="network", level="note", detail=how, cost=cost, remedy=remedy
        )
        for how in flaws
    ]


def _unknown(why: str) -> NodeFinding:
    remedy = "`sudo shoal doctor` on this node"
    return NodeFinding(area="node", subject="its own check", level="note", detail=why, remedy=remedy)


def _lacks(images: ImageStore, name: str) -> bool:
    try:
        images.get(name)
    except ShoalError:
        return True
    return False


async def _connect_all(managers: tuple[ManagerAddress, ...]) -> dict[str, str]:
    """Of each manager why its port can't be connected to, or ""."""
    results = await asyncio.gather(*(_connect(each.address) for each in managers))
    return dict(zip((each.node_id for each in managers), results, strict=True))


async def _connect(address: str) -> str:
    host, _, port = address.rpartition(":")
    try:
        async with asyncio.timeout(CONNECT_SECONDS):
            _, writer = await asyncio.open_connection(host.strip("[]"), int(port))
    except TimeoutError:
        return f"no answer within {CONNECT_SECONDS:.0f} s"
    except OSError as error:
        return os.strerror(error.errno) if error.errno else str(error)
    writer.close()
    return ""


def routes(
    app: web.Application,
    network: NetPlane,
    proxy: ManagerProxy,
    store: MembershipStore,
    membership: Callable[[], Membership | None],
    waiting: Callable[[], str] = str,
) -> None:
    """Register the route of the cluster's diagnosis. `waiting` says which address the node has lost."""

    @documented(returns=list[NodeFinding])
    async def findings(_: web.Request) -> web.Response:
        """List this node's network devices, addresses and sysctls that other programs change."""
        return answer(msgspec.to_builtins(await changed(network)))

    @documented(
        Query("brief", "Probe only the paths between this node and some others", bool),
        returns=ClusterDiagnosis,
    )
    async def diagnosis(request: web.Request) -> web.StreamResponse:
        """Check every node, and the connections between them.

        This takes some seconds. A worker passes the request on to the cluster's managers.
        """
        brief = flag(request, "brief")
        if proxy.attached and not brief:
            return await proxy.forward(request)
        node = membership()
        if node is None:
            raise Unavailable(
                "this node is in no cluster: `shoal doctor` without --cluster looks at it alone"
            )
        try:
            return answer(msgspec.to_builtins(await _ask(store, node, brief=brief)))
        except Unavailable as error:
            if cause := waiting():  # no firewall is to blame
                raise Unavailable(cause) from error
            raise

    add_route(app, "GET", "/shoal/cluster/diagnosis", diagnosis, NODE_VIEWER)
    add_route(app, "GET", "/shoal/node/findings", findings, NODE_VIEWER)


def _plainly(error: OSError | TimeoutError) -> str:
    """Without the library's words around it."""
    if isinstance(error, TimeoutError) or "timeout" in str(error):
        return "no answer"
    return "connection refused" if "Connect call failed" in str(error) else str(error)


async def _ask(store: MembershipStore, node: Membership, *, brief: bool = False) -> ClusterDiagnosis:
    """One manager after the other, until one answers."""
    path = f"/diagnosis/{node.node_id}{'?brief=1' if brief else ''}"
    tried = []
    async with posting(store.identity(), _ASKING) as post:
        for manager in node.managers:
            try:
                said = await post(node.nearest(manager.address), path, b"")
            except (OSError, TimeoutError) as error:
                log.info("a manager does not answer", extra={"manager": manager.address, "why": str(error)})
                tried.append(f"{manager.address}: {_plainly(error)}")
                continue
            if said.status < 400:
                return msgspec.json.decode(said.text, type=ClusterDiagnosis)
            tried.append(f"{manager.address}: {said.text}")
    raise Unavailable(
        f"no manager answers this node ({'; '.join(tried) or 'it knows none'}): see that they run, and that "
        "firewalls let this node connect to these ports; `shoal doctor` looks at this node alone"
    )
