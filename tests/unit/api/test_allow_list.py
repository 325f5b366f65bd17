"""What a user who is no administrator may put into a specification."""

import importlib
import pkgutil

import msgspec
import pytest
from msgspec.structs import replace

import cluster
from cluster import log_drivers, spec
from cluster.extensions import container
from cluster.extensions.options import Who
from cluster.extensions.registry import EXTENSIONS, OPTIONS
from cluster.log_drivers import options as log_options
from cluster.objects import Network, Node, NodeDescription, NodeSubnet
from cluster.validation import mounts
from cluster.values.linux import RLIMITS
from cluster.volumes import replicated
from manager.rbac import allowed, needs
from manager.store import View
from tests.unit.api.manager import Api
from tests.unit.api.teams import (
    ADMIN,
    ANN,
    DORA,
    OLGA,
    create,
    new_image,
    payload,
    route,
    scale,
    secret,
    service,
    two_teams,
    update,
    volume,
)
from worker.volumes.inventory import host_volumes, volume_stacks
from worker.volumes.store import Volume


def structs_in(kind: msgspec.inspect.Type):
    if isinstance(kind, msgspec.inspect.StructType):
        yield kind.cls
        inner = [field.type for field in kind.fields]
    else:
        parts = (getattr(kind, name, None) for name in ("item_type", "value_type", "type"))
        inner = [*getattr(kind, "types", ()), *filter(None, parts)]
    for each in inner:
        yield from structs_in(each)


def test_every_field_of_every_specification_is_classified() -> None:
    roots = (spec.ServiceSpec, spec.NetworkSpec, spec.SecretSpec, spec.ConfigSpec)
    structs = {each for root in roots for each in structs_in(msgspec.inspect.type_info(root))}
    fields = {each: set(each.__struct_fields__) - {"unknown_fields"} for each in structs}
    assert {each: set(rules) for each, rules in allowed.FIELDS.items()} == fields


def test_every_label_and_option_is_classified() -> None:
    modules = [importlib.import_module(m.name) for m in pkgutil.walk_packages(cluster.__path__, "cluster.")]
    constants = {
        value
        for module in modules
        for name, value in vars(module).items()
        if name.isupper() and isinstance(value, str) and value.startswith("shoal.") and value[-1] != "."
    }
    of_no_service = {
        "shoal.version.of",
        "shoal.encryption.rotation",
        "shoal.acme.stack",
        "shoal.acme.directory",
        "shoal.fallbacks",  # a field of a stored registry login
        "shoal.gw-priority",  # a driver option of a network attachment
    }
    of_images = {"shoal.internal", "shoal.internal/"}  # the cluster images' registry name, and no label
    # They change only a plain volume that the task may write to.
    of_mounts = {"shoal.bound-folder", "shoal.image-volume"}
    assert constants - OPTIONS.keys() == {"shoal.shared", *of_no_service, *of_images, *of_mounts}
    who = {option.label: option.who or each.who for each in EXTENSIONS for option in each.options}
    judged = {"privileged", "ipc", "pid", "cgroupns", "shm-size", "device", "gpus", "post-start", "pre-stop"}
    judged |= {"cpu-shares", "cpuset-cpus", "device-cgroup-rule", "userns"}
    assert {label: role for label, role in who.items() if role is not Who.TEAM} == {
        "shoal.scale.prometheus": Who.DEPLOYER,
        **dict.fromkeys(map(container.label, judged), Who.BY_VALUE),
    }
    logs = {
        option for driver in log_drivers.DRIVERS.values() for option in driver.options
    } | log_options._OF_ALL.keys()
    of_admins = {"loki-proxy-url", "loki-pipeline-stages", "loki-pipeline-stage-file", "loki-relabel-config"}
    assert {each for each in logs if "-tls-" not in each} - of_admins == needs.LOG_OPTIONS
    assert RLIMITS.keys() - needs.ULIMITS == {"memlock", "nice", "rtprio"}
    assert mounts._OWN_OPTIONS.keys() - set(needs.MOUNT_TYPES) == {"bind"}
    assert set(replicated.OPTIONS) == needs.REPLICATED_OPTIONS


def test_what_is_not_classified_takes_an_administrator(monkeypatch: pytest.MonkeyPatch) -> None:
    newer = spec.ServiceSpec(task_template=spec.TaskSpec(unknown_fields=b"\x81\xa1x\x01", force_update=1))
    rules = dict(allowed.FIELDS[spec.TaskSpec])
    del rules["force_update"]
    monkeypatch.setitem(allowed.FIELDS, spec.TaskSpec, rules)
    found = {need.what for need in allowed.needs_of(View.empty(), newer)}
    assert found == {"fields of a newer version of Shoal", "the field ForceUpdate"}


def log(driver: str, **options: str) -> dict:
    return {"LogDriver": {"Name": driver, "Options": {k.replace("_", "-"): v for k, v in options.items()}}}


def ulimit(name: str, value: int) -> list[dict]:
    return [{"Name": name, "Soft": value, "Hard": value}]


LIMITED = {"Resources": {"Limits": {"MemoryBytes": 4 << 30}}}
ORDINARY = {
    "replicated": {"Mounts": [volume("a_data", "shoal", every="30s")]},
    "CIFS": {
        "Mounts": [volume("a_d", type="cifs", device="//nas.test/x", o="username=u,password=p,vers=3.0")]
    },
    "cluster": {"Mounts": [{"Type": "cluster", "Source": "a_papers", "Target": "/d"}]},
    "a group": {"Mounts": [{"Type": "cluster", "Source": "group:a_disks", "Target": "/d"}]},
    "by slot": {"Mounts": [volume("a_data-{{.Task.Slot}}")]},
    "by service": {"Mounts": [volume("{{.Service.Name}}-{{ .Task.Slot }}")]},
    "by label": {"Mounts": [volume('{{index .Service.Labels "com.docker.stack.namespace"}}_d')]},
    "fewer capabilities": {"CapabilityDrop": ["ALL"], "CapabilityAdd": ["NET_BIND_SERVICE"]},
    "open files": {"Ulimits": ulimit("nofile", 65536)},
    "locked memory within a limit": {"Ulimits": ulimit("memlock", -1), "task": LIMITED},
    "a log server": {"task": log("syslog", syslog_address="tcp://192.0.2.50:514")},
    "Loki": {
        "task": log("loki", loki_url="http://ann:pw@192.0.2.50:3100/loki/api/v1/push", loki_retries="2")
    },
}


async def test_a_container_on_a_nodes_bridge_is_no_teams_log_server(api: Api) -> None:
    await two_teams(api)
    subnets = (
        NodeSubnet(subnet="172.17.0.0/16", link="shoal0", network=True),
        NodeSubnet(subnet="192.0.2.0/24"),
    )
    await api.put(Node(id="bridged", description=NodeDescription(subnets=subnets)))
    inside, outside = (log("syslog", syslog_address=f"tcp://{to}:514") for to in ("172.17.0.5", "192.0.2.50"))
    assert "another machine's address" in await create(api, service("a_x", task=inside), ANN)
    assert await create(api, service("a_x", task=outside), ANN) == ""


@pytest.mark.parametrize("what", ORDINARY)
async def test_a_team_deploys_ordinary_things(api: Api, what: str) -> None:
    await two_teams(api)
    assert await create(api, service("a_x", **ORDINARY[what]), ANN) == ""
    assert await update(api, "a_x", ANN, new_image) == ""


ADMINS, OPERATORS, EVERYWHERE = "the role admin", "the role operator", "a deployer of all stacks"
REFUSED = {
    "a folder as NFS": ({"Mounts": [volume("a_m", type="nfs", o="bind", device="/srv")]}, ADMINS),
    "a folder as CIFS": ({"Mounts": [volume("a_m", type="cifs", o="bind", device="//srv/x")]}, ADMINS),
    "the node's NFS": ({"Mounts": [volume("a_m", type="nfs", o="addr=127.0.0.1", device=":/")]}, ADMINS),
    "the node's tickets": ({"Mounts": [volume("a_m", type="cifs", o="sec=krb5", device="//n/x")]}, ADMINS),
    "all capabilities": ({"CapabilityAdd": ["ALL"]}, ADMINS),
    "syslog on the loopback": ({"task": log("syslog", syslog_address="tcp://127.0.0.1:7001")}, ADMINS),
    "the same, mapped": ({"task": log("gelf", gelf_address="udp://[::ffff:127.0.0.1]:7001")}, ADMINS),
    "the same, by name": ({"task": log("syslog", syslog_address="tcp://localhost:7001")}, ADMINS),
    "the same, by default": ({"task": log("fluentd")}, ADMINS),
    "the same, without a driver": ({"task": log("", syslog_address="tcp://127.0.0.1:7001")}, ADMINS),
    "Loki on the loopback": ({"task": log("loki", loki_url="http://192.0.2.50@127.0.0.1:7001/")}, ADMINS),
    "Loki without a driver": ({"task": log("", loki_url="http://127.0.0.1:7001/")}, ADMINS),
    "Loki by a proxy": (
        {"task": log("loki", loki_url="http://192.0.2.50/", loki_proxy_url="http://127.0.0.1")},
        ADMINS,
    ),
    "real time": ({"Ulimits": ulimit("rtprio", 99)}, OPERATORS),
    "locked memory": ({"Ulimits": ulimit("memlock", -1)}, OPERATORS),
    "shared memory": ({"labels": {"shoal.container.shm-size": "100g"}}, OPERATORS),
    "CPU shares": ({"labels": {"shoal.container.cpu-shares": "2048"}}, OPERATORS),
    "the node's bridge": ({"task": {"Networks": [{"Target": "bridge"}]}}, EVERYWHERE),
    "a query": (
        {"labels": {"shoal.scale.max": "2", "shoal.scale.prometheus": "up", "shoal.scale.target": "1"}},
        EVERYWHERE,
    ),
}


@pytest.mark.parametrize("what", REFUSED)
async def test_a_refusal_names_the_role_that_it_takes(api: Api, what: str) -> None:
    await two_teams(api)
    if api.manager.store.view().by_name(Network, "bridge") is None:
        await api.put(
            Network(id="br", spec=spec.NetworkSpec(name="bridge"), driver="bridge", predefined=True)
        )
    asked, role = REFUSED[what]
    assert f"that takes {role}" in await create(api, service("a_x", **asked), ANN)
    who = {ADMINS: ADMIN, OPERATORS: OLGA, EVERYWHERE: DORA}[role]
    assert await create(api, service("a_x", **asked), who) == ""
    assert await update(api, "a_x", ANN, lambda spec: spec["TaskTemplate"].update(ForceUpdate=1)) == ""


@pytest.mark.parametrize(
    ("asked", "role"),
    [
        ({"Driver": "macvlan", "Scope": "swarm", "ConfigFrom": {"Network": "wires"}}, ADMINS),
        ({"Options": {"com.docker.network.driver.overlay.vxlanid_list": "4097"}}, ADMINS),
        ({"IPAM": {"Config": [{"Subnet": "203.0.113.0/24"}]}}, EVERYWHERE),
        ({"IPAM": {"Config": [{"Subnet": "10.128.0.0/9"}]}}, EVERYWHERE),
        ({"EnableIPv6": True, "IPAM": {"Config": [{"Subnet": "2001:db8::/64"}]}}, EVERYWHERE),
        ({"IPAM": {"Config": [{"Subnet": "10.77.0.0/24"}]}, "Internal": True}, ""),
    ],
)
async def test_a_team_s_network_stays_inside_the_cluster(api: Api, asked: dict, role: str) -> None:
    said = await create(
        api, {"Name": "a_net", "Labels": {"com.docker.stack.namespace": "a"}, **asked}, ANN, "networks"
    )
    assert said.partition("that takes ")[2] == role, said
    assert bool(said) == bool(role)


async def test_a_team_may_set_an_unknown_label_unless_it_is_a_container_option(api: Api) -> None:
    await two_teams(api)
    assert await create(api, service("a_x", labels={"shoal.note": "ask ann"}), ANN) == ""
    assert "is unknown" in await create(api, service("a_y", labels={"shoal.container.future": "on"}), ANN)


async def test_a_setting_of_an_administrator_s_may_stay_and_not_change(api: Api) -> None:
    await create(api, service("a_x", task=log("syslog", syslog_address="tcp://logs.test:514")), ADMIN)
    assert await update(api, "a_x", ANN, new_image) == ""
    other = log("syslog", syslog_address="tcp://logs.test:22")
    assert ADMINS in await update(api, "a_x", ANN, lambda spec: spec["TaskTemplate"].update(other))


CHANGES = {
    "placement": lambda spec: spec["TaskTemplate"].update(Placement={"Constraints": ["node.role==manager"]}),
    "a port": lambda spec: spec.update(EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 8000}]}),
    "a host name": lambda spec: spec["Labels"].update(route("x.a.test")),
    "a label in a template": lambda spec: spec["Labels"].update(site="../../etc"),
    "the image": new_image,
}


@pytest.mark.parametrize("what", CHANGES)
async def test_a_privileged_service_is_only_scaled_and_restarted(api: Api, what: str) -> None:
    bind = {"Type": "bind", "Source": "/srv/{{.Service.Labels.site}}", "Target": "/d"}
    await create(api, service("a_x", {"site": "one"}, Mounts=[bind]), ADMIN)
    assert await update(api, "a_x", ANN, scale) == ""
    assert "you may scale and restart it" in await update(api, "a_x", ANN, CHANGES[what])


async def test_so_is_one_with_a_secret_that_the_team_does_not_see(api: Api) -> None:
    await api.ok("POST", "/secrets/create", {"Name": "root", "Data": "eA=="})
    await create(api, service("a_x", Secrets=[secret("root")]), ADMIN)
    assert await update(api, "a_x", ANN, scale) == ""
    assert "you may scale and restart it" in await update(api, "a_x", ANN, new_image)
    assert "not found" in await create(api, service("a_y", Secrets=[secret("root")]), ANN)


BIND = {"type": "none", "o": "bind", "device": "/"}


@pytest.mark.parametrize("source", ["hostdir", "host{{.Node.Hostname}}", "{{.Service.Labels.v}}"])
@pytest.mark.parametrize("by", ["a node", "a service"])
async def test_nobody_mounts_an_administrator_s_bind_volume_by_its_name(
    api: Api, by: str, source: str
) -> None:
    volumes = [
        Volume(name="hostdir", options=BIND),
        Volume(name="given", options=BIND, labels={"shoal.shared": "true"}),
        Volume(name="nas", options={"type": "nfs", "device": "nas:/x"}),
    ]
    if by == "a node":
        await api.node("n1", "h1", description=NodeDescription(host_volumes=host_volumes(volumes)))
    else:
        for each in volumes:
            mount = volume(each.name, labels=each.labels, **each.options)
            await create(api, service(f"own_{each.name}", Mounts=[mount]), ADMIN)
    assert ADMINS in await create(api, service("d_x", {"v": "hostdir"}, Mounts=[volume(source)]), DORA)
    for name in ("given", "nas"):
        assert await create(api, service(f"d_{name}", Mounts=[volume(name)]), DORA) == ""


async def test_a_template_that_can_be_any_name_takes_an_administrator(api: Api) -> None:
    mount = volume('{{if eq .Task.Slot "2"}}b_data{{else}}a_data{{end}}')
    assert ADMINS in await create(api, service("a_x", Mounts=[mount]), DORA)
    assert "may not use the name" in await create(api, service("a_x", Mounts=[mount]), ANN)


@pytest.mark.parametrize("kind", ["secrets", "configs"])
async def test_no_label_is_advised_for_a_change_of_what_is_shared(api: Api, kind: str) -> None:
    await api.ok(
        "POST", f"/{kind}/create", {"Name": "common", "Labels": {"shoal.shared": "true"}, "Data": "eA=="}
    )
    for method, path, body in (
        ("DELETE", f"/{kind}/common", None),
        ("POST", f"/{kind}/common/update?version={api.index}", {"Labels": {}}),
        ("POST", f"/shoal/{kind}/common/versions", {"Data": "eQ=="}),
        ("POST", "/shoal/versions", {kind.capitalize(): [{"Name": "common", "Data": "eQ=="}]}),
    ):
        status, answer = await api(method, path, body, **ANN)
        assert status == 403
        assert answer["message"].endswith(
            f"ann may not change {kind[:-1]} common: it is shared by all stacks"
        )
    assert "--label" in await create(api, {"Name": "a_new", "Data": "eA=="}, ANN, kind)


async def test_a_team_shares_nothing_and_changes_nothing_shared(api: Api) -> None:
    shared = payload("a_pw", "a", **{"shoal.shared": "true"})
    assert EVERYWHERE in await create(api, shared, ANN, "secrets")
    await create(api, shared, ADMIN, "secrets")
    assert (await api("DELETE", "/secrets/a_pw", **ANN))[0] == 403
    assert (await api("POST", "/shoal/secrets/a_pw/versions", {"Data": "eQ=="}, **ANN))[0] == 403


def test_a_node_tells_the_stack_of_a_volume_whose_name_could_be_of_two() -> None:
    named = Volume(name="shop_test_cache", labels={"com.docker.stack.namespace": "shop"})
    volumes = [named, replace(named, name="shop_data"), replace(named, name="blog_x_y")]
    assert volume_stacks(volumes) == {"shop_test_cache": "shop"}
