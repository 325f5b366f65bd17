"""A node's part in `shoal doctor --cluster`."""

import asyncio
from pathlib import Path

import aiohttp
import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer
from msgspec.structs import replace

from cluster.protocol.diagnosis import NodeFinding
from cluster.protocol.membership import Membership
from cluster.protocol.messages import DiagnosisRequest, ManagerAddress
from cluster.states import Role
from netplane.networks.probing import Exchange
from shoal.daemon.agent import diagnosis
from shoal.daemon.manager.proxy import ManagerProxy


class Network:
    """A network plane whose devices somebody changes."""

    async def flaws(self) -> dict[str, str]:
        return {
            "one": "shx1 has another MTU, again and again",
            "other": "shx1 has another MTU, again and again",
        }


async def test_what_others_change_is_told_once_with_what_to_do() -> None:
    app = web.Application()
    diagnosis.routes(app, Network(), ManagerProxy(), None, lambda: None)  # type: ignore[arg-type]
    async with TestClient(TestServer(app)) as client:
        answer = await client.get("/shoal/node/findings")
        (found,) = msgspec.json.decode(await answer.read(), type=list[NodeFinding])
    assert found.detail == "shx1 has another MTU, again and again"
    assert found.cost
    assert "docs/how-to/host-network.md" in found.remedy


async def test_managers_ports_are_connected_to() -> None:
    async def accept(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.close()

    server = await asyncio.start_server(accept, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    managers = (ManagerAddress("open", f"127.0.0.1:{port}"),)
    assert await diagnosis._connect_all(managers) == {"open": ""}
    server.close()
    await server.wait_closed()
    (reason,) = (await diagnosis._connect_all(managers)).values()
    assert "refused" in reason
    assert diagnosis._plainly(aiohttp.ServerTimeoutError()) == "no answer"


async def test_a_nodes_report_has_what_it_heard_and_what_it_found(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    found = NodeFinding(area="resources", subject="clock", level="note")

    async def findings(_: diagnosis.NodeExaminer, seconds: float) -> tuple[NodeFinding, ...]:
        return (found,)

    async def probe(
        _: Network, nodes: dict[str, str], token: bytes, brief: bool, meet: None
    ) -> tuple[Exchange, Exchange]:
        return Exchange(1500, frozenset(nodes), {"n2": 1500}), Exchange()

    monkeypatch.setattr(diagnosis.NodeExaminer, "_findings", findings)
    monkeypatch.setattr(Network, "probe", probe, raising=False)
    membership = Membership(
        node_id="n1",
        cluster_id="c",
        role=Role.WORKER,
        listen_address="0.0.0.0:2377",
        advertise_address="192.0.2.1:2377",
        data_path_address="192.0.2.1",
    )
    examiner = diagnosis.NodeExaminer(Network(), tmp_path, membership)  # type: ignore[arg-type]
    request = DiagnosisRequest(request=1, token=bytes(16), nodes={"n2": "192.0.2.2"})
    report = await examiner(request)
    assert (report.mtu, report.heard, report.deaf) == (1500, {"n2": 1500}, "")
    assert [each.subject for each in report.findings] == ["clock", "network"]
    assert (await examiner(replace(request, examine=False))).findings == ()
