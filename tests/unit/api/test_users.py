"""Users, and what each role may see and change, through the manager's API."""

import time
from base64 import b64encode
from typing import Any

import pytest

from cluster.extensions.http import acme_secret
from cluster.objects import Network
from cluster.rbac import CALLER, Caller, UserRole, digest
from cluster.spec import NetworkSpec
from manager.audit import records
from tests.support.certificates import certificate
from tests.unit.api.manager import Api, service_body
from tests.unit.api.users import ANN, SHOP, STACK, as_


def spec(name: str, container: dict[str, Any] | None = None, **changes: Any) -> dict[str, Any]:
    """A service of the stack whose name stands before the underscore."""
    made = service_body(name, Labels={STACK: name.rpartition("_")[0]}, **changes)
    made["TaskTemplate"]["ContainerSpec"] |= container or {}
    return made


async def create(api: Api, body: dict[str, Any], who: dict[str, str]) -> tuple[int, str]:
    status, said = await api("POST", "/services/create", body, **who)
    return status, said.get("message", "")


async def test_a_user_has_a_token_that_is_shown_once(api: Api) -> None:
    made = await api.ok("POST", "/shoal/users/create", {"Name": "ann", "Role": "Deployer", "Token": True})
    token = made["Token"]
    (known,) = (await api.ok("GET", "/internal/users"))["users"]
    assert (known["name"], known["role"], known["token"]) == ("ann", "deployer", digest(token))
    (shown,) = await api.ok("GET", "/shoal/users")
    assert (shown["Name"], shown["Token"], shown["Stacks"]) == ("ann", True, [])
    assert token not in str(shown)
    assert digest(token) not in str(await api.ok("GET", "/swarm"))
    other = (await api.ok("POST", "/shoal/users/ann/token"))["Token"]
    assert other != token
    assert ((await api.ok("GET", "/internal/users"))["users"])[0]["token"] == digest(other)
    await api.ok("POST", "/shoal/users/ann/update", {"Role": "viewer", "Stacks": ["shop"]})
    assert (await api.ok("GET", "/shoal/users"))[0]["Stacks"] == ["shop"]
    await api.ok("DELETE", "/shoal/users/ann")
    assert await api.ok("GET", "/shoal/users") == []


@pytest.mark.parametrize(
    ("wanted", "words"),
    [
        ({"Name": ""}, "invalid user name ''"),
        ({"Name": "a:b"}, "none of them : or /"),
        ({"Name": "ann", "Role": "boss"}, "invalid role 'boss': none, viewer, deployer, operator or admin"),
        ({"Name": "ann", "Role": "operator", "Stacks": ["shop"]}, "only viewers and deployers"),
        ({"Name": "ann", "Stacks": [" shop"]}, "invalid stack"),
        ({"Name": "*", "Token": True}, "it has no token"),
    ],
)
async def test_users_that_can_t_be(api: Api, wanted: dict[str, Any], words: str) -> None:
    status, said = await api("POST", "/shoal/users/create", wanted)
    assert status == 400
    assert words in said["message"]


async def test_a_name_is_taken_once(api: Api) -> None:
    await api.ok("POST", "/shoal/users/create", {"Name": "ann"})
    assert (await api("POST", "/shoal/users/create", {"Name": "ann"}))[0] == 409
    assert (await api("DELETE", "/shoal/users/bob"))[0] == 404


WRITES = {
    ("POST", "/services/create", "web"): UserRole.DEPLOYER,
    ("DELETE", "/services/old", ""): UserRole.DEPLOYER,
    ("POST", "/networks/create", "net"): UserRole.DEPLOYER,
    ("DELETE", "/nodes/n9?force=1", ""): UserRole.OPERATOR,
    ("POST", "/shoal/users/create", "bob"): UserRole.ADMIN,
}


@pytest.mark.parametrize(("request_", "needed"), WRITES.items(), ids=[key[1] for key in WRITES])
@pytest.mark.parametrize("role", UserRole)
async def test_no_write_passes_without_its_role(
    api: Api, request_: tuple[str, str, str], needed: UserRole, role: UserRole
) -> None:
    """The node checks routes; the manager what is written, whatever the route."""
    method, path, name = request_
    await api.service("old")
    await api.node("n9", "host9")
    before = api.index
    body = service_body(name) if "services" in path else {"Name": name}
    status, said = await api(method, path, body if name else None, **as_(role))
    if role >= needed:
        assert status < 300, said
    else:
        assert status == 403
        assert needed.word in said["message"]
        assert api.index == before


async def test_others_stacks_are_invisible(api: Api) -> None:
    for name in ("shop_web", "blog_web"):
        await api.ok("POST", "/services/create", spec(name))
        await api.ok("POST", "/secrets/create", {**spec(name), "Name": f"{name}_key", "Data": "eA=="})
    await api.ok("POST", "/networks/create", {"Name": "front", "Labels": {"shoal.shared": "yes"}})
    await api.ok("POST", "/networks/create", {"Name": "back"})

    async def names(path: str) -> set[str]:
        found = await api.ok("GET", path, **ANN)
        return {each.get("Name") or each["Spec"]["Name"] for each in found}

    assert await names("/services") == {"shop_web"}
    assert await names("/secrets") == {"shop_web_key"}
    assert "front" in await names("/networks")
    assert "back" not in await names("/networks")
    for method, path in (
        ("GET", "/services/blog_web"),
        ("DELETE", "/services/blog_web"),
        ("GET", "/secrets/blog_web_key"),
        ("DELETE", "/secrets/blog_web_key"),
        ("GET", "/networks/back"),
        ("GET", "/shoal/services/blog_web/explain"),
        ("GET", "/shoal/services/blog_web/readiness"),
        ("GET", "/services/blog_web/logs?stdout=1"),
    ):
        assert (await api(method, path, **ANN))[0] == 404, path
    assert len(await api.ok("GET", "/services")) == 2
    assert (await api("DELETE", "/networks/front", **ANN))[0] == 403  # to use, not to remove
    assert "JoinTokens" not in await api.ok("GET", "/swarm", **ANN)


REFUSED = {
    "another's certificate": (
        {
            **spec("shop_x"),
            "Labels": {
                **spec("shop_x")["Labels"],
                "shoal.http.host": "x.example.org",
                "shoal.http.port": "80",
                "shoal.http.tls": "eu_key",
            },
        },
        400,
        "there is no secret eu_key",
    ),
    "of another stack": (spec("blog_api"), 403, "belongs to no stack of shop"),
    "of none": (service_body("shop_x"), 403, "belongs to no stack of shop"),
    "under another's name": ({**spec("shop_x"), "Name": "blog_x"}, 403, "begin with its name"),
    "another's volume": (
        spec("shop_x", {"Mounts": [{"Type": "volume", "Source": "shop_eu_data", "Target": "/d"}]}),
        403,
        "may not use the name shop_eu_data",
    ),
    "a volume whose name comes later": (
        spec("shop_x", {"Mounts": [{"Type": "volume", "Source": "shop_{{.Node.ID}}", "Target": "/d"}]}),
        403,
        "may not use the name",
    ),
    "another's secret": (
        spec(
            "shop_x",
            {"Secrets": [{"SecretName": "eu_key", "SecretID": "", "File": {"Name": "k", "Mode": 292}}]},
        ),
        400,
        "secret not found: eu_key",
    ),
    "another's network": (
        spec("shop_x", TaskTemplate={"ContainerSpec": {"Image": "x"}, "Networks": [{"Target": "back"}]}),
        404,
        "network back not found",
    ),
}


@pytest.mark.parametrize("what", REFUSED)
async def test_a_stack_s_user_deploys_that_stack_only(api: Api, what: str) -> None:
    await api.ok("POST", "/services/create", spec("shop_eu_web"))
    await api.ok("POST", "/networks/create", {"Name": "back"})
    key = b64encode(certificate("x.example.org", time.time_ns()).encode()).decode()
    await api.ok("POST", "/secrets/create", {"Name": "eu_key", "Data": key})
    body, status, words = REFUSED[what]
    found = await create(api, body, ANN)
    assert found[0] == status, found
    assert words in found[1]
    own = spec("shop_web", {"Mounts": [{"Type": "volume", "Source": "shop_data", "Target": "/d"}]})
    assert (await create(api, own, ANN))[0] == 201


@pytest.mark.parametrize(
    "name", [acme_secret("blog.example"), "ACME.Blog.example", acme_secret(f"{'long' * 15}.example")]
)
async def test_a_stack_s_user_can_t_own_the_secret_of_a_certificate(api: Api, name: str) -> None:
    """The leader would put another team's key into it."""
    secret = {"Name": name, "Data": "eA==", **SHOP}
    status, said = await api("POST", "/secrets/create", secret, **ANN)
    assert status == 403, said
    assert f"may not use the name {name}" in said.get("message", ""), said
    assert (await api("POST", "/shoal/plan", {"Secrets": [secret]}, **ANN))[0] == 403
    await api.ok("POST", "/secrets/create", secret)


@pytest.mark.parametrize("name", ["acme", "acme.json", "acme-shop.example"])
async def test_names_that_no_certificate_has_are_free(api: Api, name: str) -> None:
    await api.ok("POST", "/secrets/create", {"Name": name, "Data": "eA==", **SHOP}, **ANN)
    await api.ok("POST", f"/shoal/secrets/{name}/versions", {"Data": "eQ=="}, **ANN)


POWERS: dict[str, dict[str, Any]] = {
    "a folder": {"Mounts": [{"Type": "bind", "Source": "/etc", "Target": "/d"}]},
    "a folder as a volume": {
        "Mounts": [
            {
                "Type": "volume",
                "Source": "root",
                "Target": "/d",
                "VolumeOptions": {"DriverConfig": {"Options": {"type": "none", "o": "bind", "device": "/"}}},
            }
        ]
    },
    "capabilities": {"CapabilityAdd": ["CAP_SYS_ADMIN"]},
    "no seccomp": {"Privileges": {"Seccomp": {"Mode": "unconfined"}}},
    "no AppArmor": {"Privileges": {"AppArmor": {"Mode": "disabled"}}},
}


@pytest.mark.parametrize("power", POWERS)
@pytest.mark.parametrize("role", [UserRole.DEPLOYER, UserRole.OPERATOR])
async def test_who_deploys_does_not_become_root(api: Api, power: str, role: UserRole) -> None:
    strong = service_body("strong")
    strong["TaskTemplate"]["ContainerSpec"] |= POWERS[power]
    status, message = await create(api, strong, as_(role))
    assert status == 403, message
    assert "that takes the role admin" in message
    assert (await create(api, strong, as_(UserRole.ADMIN)))[0] == 201
    found = await api.ok("GET", "/services/strong")
    path = f"/services/strong/update?version={found['Version']['Index']}"
    mine = {**found["Spec"]}
    mine["TaskTemplate"] = {
        **mine["TaskTemplate"],
        "ContainerSpec": {**mine["TaskTemplate"]["ContainerSpec"]},
    }
    mine["TaskTemplate"]["ContainerSpec"]["Args"] = ["evil"]
    assert (await api("POST", path, mine, **as_(role)))[0] == 403
    scaled = {**found["Spec"], "Mode": {"Replicated": {"Replicas": 5}}}  # its containers stay what they are
    assert (await api("POST", path, scaled, **as_(role)))[0] == 200


@pytest.mark.parametrize(
    ("option", "power"),
    [
        ("privileged=yes", "privileged mode"),
        ("ipc=host", "the node's IPC namespace"),
        ("pid=host", "the node's PID namespace"),
        ("cgroupns=host", "the node's cgroup namespace"),
        ("device=/dev/kvm:r", "the device /dev/kvm"),
        ("gpus=all", "GPUs"),
        ("device-cgroup-rule=b 8:0 r", "the devices b 8:0 r"),
    ],
)
async def test_labels_give_power_over_nodes_to_nobody_else(api: Api, option: str, power: str) -> None:
    name, _, value = option.partition("=")
    strong = {**service_body("strong"), "Labels": {f"shoal.container.{name}": value}}
    status, message = await create(api, strong, as_(UserRole.DEPLOYER))
    assert status == 403, message
    assert f"may not give service strong {power}: " in message, message
    assert (await create(api, strong, as_(UserRole.ADMIN)))[0] == 201
    found = await api.ok("GET", "/services/strong")
    path = f"/services/strong/update?version={found['Version']['Index']}"
    scaled = {**found["Spec"], "Mode": {"Replicated": {"Replicas": 5}}}
    assert (await api("POST", path, scaled, **as_(UserRole.DEPLOYER)))[0] == 200
    harmless = {**service_body("harmless"), "Labels": {"shoal.container.shm-size": "1g"}}
    assert (await create(api, harmless, as_(UserRole.DEPLOYER)))[0] == 201


@pytest.mark.parametrize(
    ("kind", "words", "device", "status"),
    [
        ("nfs", "bind", "/srv", 403),
        ("nfs4", "addr=192.0.2.1,rbind", "/srv", 403),
        ("nfs", "bind", ":/../srv", 403),
        ("nfs", "remount", ":/export", 403),
        ("nfs", "addr=192.0.2.1", "/srv", 403),
        ("nfs", "{{.Service.Name}}", ":/export", 403),
        ("nfs", 'addr={{index .Service.Labels "server"}}', ":/export", 403),
        ("nfs", "addr=192.0.2.1", "{{.Service.Name}}:/export", 403),
        ("nfs", "addr=192.0.2.1,rw,nfsvers=4.1,soft,nolock,noatime", ":/export", 201),
        ("nfs4", "", "nas.example.org:/export/{{.Task.Slot}}", 201),
        ("nfs", "ro", "[2001:db8::1]:/", 201),
    ],
)
async def test_a_deployer_s_volume_of_nfs_is_no_folder_of_the_node(
    api: Api, kind: str, words: str, device: str, status: int
) -> None:
    driver = {"Options": {"type": kind, "o": words, "device": device}}
    mount = {"Type": "volume", "Source": "shop_d", "Target": "/d", "VolumeOptions": {"DriverConfig": driver}}
    found, message = await create(api, spec("shop_web", {"Mounts": [mount]}), ANN)
    assert found == status, message
    assert status == 201 or "driver options for the volume shop_d" in message


async def test_the_host_s_network_and_its_sockets_are_root_s(api: Api) -> None:
    await api.put(Network(id="host1", spec=NetworkSpec(name="host"), driver="host", predefined=True))
    on_host = spec("a_b", TaskTemplate={"ContainerSpec": {"Image": "x"}, "Networks": [{"Target": "host"}]})
    logging = spec(
        "a_b",
        TaskTemplate={
            "ContainerSpec": {"Image": "x"},
            "LogDriver": {"Name": "syslog", "Options": {"syslog-address": "unix:///run/docker.sock"}},
        },
    )
    for body, words in ((on_host, "the network host"), (logging, "the log option syslog-address")):
        status, message = await create(api, body, as_(UserRole.OPERATOR))
        assert status == 403
        assert words in message


async def test_an_operator_drains_a_node_and_promotes_none(api: Api) -> None:
    await api.node("n9", "host9")
    found = await api.ok("GET", "/nodes/n9")
    path = f"/nodes/n9/update?version={found['Version']['Index']}"
    promoted = {**found["Spec"], "Role": "manager"}
    assert (await api("POST", path, promoted, **as_(UserRole.OPERATOR)))[0] == 403
    await api.ok("POST", path, {**found["Spec"], "Availability": "drain"}, **as_(UserRole.OPERATOR))


async def test_what_would_be_refused_is_told_before_anything_is_made(api: Api) -> None:
    proposal = {"Services": [spec("shop_web"), spec("blog_web")]}
    found = await api.ok("POST", "/shoal/plan?check=true", proposal, **ANN)
    assert [each["Name"] for each in found["Refusals"]] == ["blog_web"]
    assert (await api("POST", "/shoal/plan", proposal, **ANN))[0] == 403
    assert api.index == 1


async def test_a_caller_that_can_t_be_read_is_nobody(api: Api) -> None:
    assert (await api("GET", "/services", **{CALLER: "{"}))[0] == 403


# --- the audit log --------------------------------------------------------------------------------------


async def test_each_change_is_recorded_with_who_and_what(api: Api) -> None:
    who = {CALLER: Caller("ann", UserRole.ADMIN, address="192.0.2.7").header()}
    await api.ok("POST", "/services/create", service_body("web"), **who)
    service = await api.ok("GET", "/services/web")
    changed = service["Spec"]
    changed["TaskTemplate"]["ContainerSpec"] |= {"Image": "nginx:2", "Env": ["PASSWORD=secret", "A=b"]}
    path = f"/services/web/update?version={service['Version']['Index']}"
    await api.ok("POST", path, changed, **who)
    await api.ok("POST", "/secrets/create", {"Name": "key", "Data": "c2VjcmV0"}, **who)
    await api.ok("POST", "/shoal/users/create", {"Name": "bob", "Stacks": ["shop"], "Token": True}, **who)
    assert (await api("DELETE", "/services/web", **as_(UserRole.VIEWER)))[0] == 403
    await api.ok("DELETE", "/services/web", **who)
    _created, *found = await api.ok("GET", "/shoal/audit")
    assert [(each["Action"], each["Kind"], each["Name"]) for each in found] == [
        ("update", "service", "web"),
        ("create", "secret", "key"),
        ("update", "cluster", "default"),
        ("remove", "service", "web"),
    ]
    assert {(each["User"], each["Address"]) for each in found} == {("ann", "192.0.2.7")}
    assert found[0]["Differences"] == [
        "TaskTemplate.ContainerSpec.Image: nginx:1.27 → nginx:2",
        "TaskTemplate.ContainerSpec.Env changed: A, PASSWORD",
    ]
    assert found[2]["Differences"] == ["user bob: none → viewer of shop"]
    assert "secret" not in str([each["Differences"] for each in found])
    for query, count in (
        ('filters={"kind":["secret"]}', 1),
        ('filters={"user":["eve"]}', 0),
        ("limit=2", 2),
        ("since=2999-01-01T00:00:00Z", 0),
    ):
        assert len(await api.ok("GET", f"/shoal/audit?{query}")) == count, query
    later = await api.ok("GET", f"/internal/audit?after={found[1]['Index']}")
    assert later == found[2:]


async def test_old_records_go(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "KEPT", 3)
    for number in range(5):
        await api.ok("POST", "/configs/create", {"Name": f"c{number}", "Data": "eA=="})
    assert [each["Name"] for each in await api.ok("GET", "/shoal/audit")] == ["c2", "c3", "c4"]
