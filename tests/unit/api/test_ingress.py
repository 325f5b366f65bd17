"""Admins set the cluster's HTTP ingress through the manager's API, which says how each node is doing."""

from typing import Any

import pytest
from msgspec.structs import replace

from cluster.objects import EngineDescription, NodeDescription, NodeStatus, Service
from cluster.objects.ingress import NodeIngress
from cluster.protocol.diagnosis import NodeReport
from cluster.rbac import CALLER, Caller, UserRole
from cluster.spec import NodeSpec
from cluster.states import NodeState
from manager.explain.http import unreached
from tests.unit.api.manager import Api, service_body

UPDATE = "/shoal/ingress/update"
NEW = NodeDescription(engine=EngineDescription(version="0.2.0"))
OPEN = replace(NEW, http_port=80, https_port=443, ingress=NodeIngress(http_port=80, https_port=443))


def publishing(port: int, **more: str) -> dict[str, Any]:
    return service_body(EndpointSpec={"Ports": [{"PublishedPort": port, "TargetPort": 80, **more}]})


async def test_what_is_not_named_stays_also_over_an_update_of_the_swarm(api: Api) -> None:
    typed = {"TrustedProxies": [" 10.0.0.7/24, 2001:DB8::1", "10.0.0.0/24"], "AcmeEmail": " ops@example.org"}
    await api.ok("POST", UPDATE, {"Enabled": True, "HttpPort": 8080, **typed})
    swarm = await api.ok("GET", "/swarm")
    await api.ok("POST", f"/swarm/update?version={swarm['Version']['Index']}", swarm["Spec"])
    found = await api.ok("POST", UPDATE, {"AccessLog": True})
    assert (found["Enabled"], found["HttpPort"], found["HttpsPort"]) == (True, 8080, 443)
    assert (found["TrustedProxies"], found["AcmeEmail"]) == (
        ["10.0.0.0/24", "2001:db8::1"],
        "ops@example.org",
    )
    audit = str(await api.ok("GET", "/shoal/audit"))
    assert "ingress http-port: 80 → 8080" in audit
    assert "ingress access-log: False → True" in audit


async def test_only_admins_change_it(api: Api) -> None:
    operator = {CALLER: Caller("olga", UserRole.OPERATOR).header()}
    assert (await api("POST", UPDATE, {"Enabled": True}, **operator))[0] == 403
    assert not (await api.ok("GET", "/shoal/ingress", **operator))["Enabled"]


@pytest.mark.parametrize(
    ("wanted", "why"),
    [
        ({"HttpPort": 443}, "can't share port 443"),
        ({"HttpPort": 0, "HttpsPort": 0}, "needs a port"),
        ({"HttpsPort": 65536}, "65536 is no port"),
        ({"Constraints": ["edge"]}, "invalid constraint 'edge'"),
        ({"TrustedProxies": ["10.0.0.1\nbind"]}, "'bind' is no IP address"),
        ({"TrustedProxies": ["fe80::1%eth0"]}, "is no IP address"),
        ({"ProxyProtocol": True}, "trusted proxies only"),
        ({"AcmeDirectory": "lets-encrypt"}, "nor letsencrypt or"),
        ({"AcmeEmail": "ops"}, "is no email address"),
        ({"HttpPrt": 80}, "HttpPrt"),
    ],
)
async def test_wrong_settings_are_refused(api: Api, wanted: dict[str, Any], why: str) -> None:
    status, said = await api("POST", UPDATE, wanted)
    assert status == 400, said
    assert why in said["message"], said


async def test_a_service_and_the_ingress_take_no_port_of_each_other(api: Api) -> None:
    await api.ok("POST", "/services/create", publishing(443, PublishMode="host"))
    status, said = await api("POST", UPDATE, {"Enabled": True})
    assert status == 400
    assert "in use by service 'web'" in said["message"]
    await api.ok("POST", UPDATE, {"Enabled": True, "HttpsPort": 8443})
    status, said = await api("POST", "/services/create", publishing(80) | {"Name": "other"})
    assert status == 400
    assert "the HTTP ingress has it" in said["message"]
    await api.ok("POST", "/services/create", publishing(80, Protocol="udp") | {"Name": "quic"})
    await api.node("n", "n", description=replace(NEW, hostname="n", shoal_ports=(("tcp", 2377),)))
    assert "Shoal itself needs it" in (await api("POST", UPDATE, {"HttpPort": 2377}))[1]["message"]


async def change_web(api: Api, spec: dict[str, Any]) -> tuple[int, Any]:
    version = (await api.ok("GET", "/services/web"))["Version"]["Index"]
    return await api("POST", f"/services/web/update?version={version}", spec)


def routed(name: str) -> dict[str, Any]:
    labels = {"shoal.http.host": f"{name}.example.org", "shoal.http.port": "80"}
    return service_body() | {"Name": name, "Labels": labels}


async def test_a_port_goes_back_only_to_its_first_service_while_no_other_has_a_route(api: Api) -> None:
    await api.ok("POST", "/services/create", publishing(80))
    found = await api.ok("POST", UPDATE, {"Enabled": True})
    assert found["PublishedPorts"] == [{"Port": 80, "Service": "web"}]
    await api.ok("DELETE", "/services/web")
    assert (await api.ok("GET", "/shoal/ingress"))["PublishedPorts"] == []
    for spec in (publishing(80) | {"Name": "other"}, publishing(80, PublishMode="host"), publishing(443)):
        assert "the HTTP ingress has it" in (await api("POST", "/services/create", spec))[1]["message"]
    for name in ("web", "other"):
        await api.ok("POST", "/services/create", routed(name))
    assert "can't be published again" in (await change_web(api, publishing(80)))[1]["message"]
    await api.ok("DELETE", "/services/other")
    assert (await change_web(api, publishing(80)))[0] == 200
    await api.ok("POST", "/services/create", routed("other"))
    view = api.manager.store.view()
    assert "which publishes port 80" in str(unreached(view, view.by_name(Service, "other")))


async def test_each_node_has_a_state_and_a_reason(api: Api) -> None:
    edge = NodeSpec(labels={"edge": "1"})
    for name, description in {
        "good": OPEN,
        "slow": NEW,
        "bare": replace(OPEN, http_trouble="there is no program haproxy"),
        "own": replace(OPEN, http_port=8080, own_http_ports=("http-port",)),
    }.items():
        await api.node(name, name, description=replace(description, hostname=name), spec=edge)
    await api.node("lost", "lost", spec=edge, status=NodeStatus(state=NodeState.DOWN))
    await api.node("inner", "inner")
    await api.node("was", "was", description=replace(OPEN, hostname="was"))
    found = await api.ok("POST", UPDATE, {"Enabled": True, "Constraints": ["node.labels.edge == 1"]})
    assert {n["Hostname"]: (n["State"], n["Message"]) for n in found["Nodes"] if n["ID"] != "founder"} == {
        "good": ("serving", ""),
        "slow": ("starting", ""),
        "bare": ("failed", "there is no program haproxy"),
        "own": ("serving", "its daemon's settings have http-port"),
        "lost": ("down", "the node is down"),
        "inner": ("off", "it does not meet node.labels.edge==1"),
        "was": ("stopping", ""),
    }


async def test_the_nodes_access_logs_are_merged_by_time(api: Api) -> None:
    for name in ("a", "b", "silent"):
        await api.node(name, name, description=replace(OPEN, hostname=name))
    api.manager.agents.access_reports = {
        "a": NodeReport(access_log=('{"time":"1"}', '{"time":"3"}', '{"ti')),
        "b": NodeReport(access_log=('{"time":"2"}',)),
    }
    assert await api.ok("GET", "/shoal/ingress/logs?tail=3") == {
        "Entries": [
            {"time": "2", "node": "b"},
            {"time": "3", "node": "a"},
            {"time": "3", "lost": 1, "node": "a"},
        ],
        "Unread": {"silent": "it does not answer"},
    }
    assert (await api("GET", "/shoal/ingress/logs?node=nobody"))[0] == 404
