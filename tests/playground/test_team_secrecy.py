"""A team calls every route of a node and of its manager, and finds no name of another stack in any answer.

Every name in the other stack contains `bank`. Routes and their parameters come from the route tables.
"""

import itertools
import json
import re
import time

import pytest

from manager.api.routes import ROUTES
from tests.compatibility.routes import node_app, plain
from tests.reference.api import operations
from tests.support.cluster import eventually, playground
from tests.support.shoal_command import shoal
from worker.api import http

pytestmark = pytest.mark.playground

STACK = """
name: NAME
services:
  db:
    image: NAME-image
    command: [sh, -c, "echo NAME-output | tee /NAME-data/file; httpd -f"]
    restart: always
    stop_grace_period: 0s
    environment: {KEY: NAME-value}
    networks: {inside: {aliases: [NAME-alias]}}
    ports: ["PORT:80"]
    volumes: ["data:/NAME-data", "FOLDER/NAME-files:/files", "FOLDER/common:/common:MODE", /NAME-anonymous]
    secrets: [key]
    configs: [settings]
    deploy:
      labels: {shoal.http.host: HOST.test, shoal.http.port: "80"}
  copied:
    image: NAME-image
    command: sleep infinity
    restart: always
    stop_grace_period: 0s
    volumes: ["copies:/copies"]
networks: {inside: {ipam: {config: [{subnet: SUBNET}]}}}
volumes: {data: {}, copies: {driver: shoal}}
secrets: {key: {file: ./NAME.yaml}}
configs: {settings: {file: ./NAME.yaml}}
"""
OWN = {"com.docker.stack.namespace": "blog"}
REGISTRY = "127.0.0.1:1"
"""Routes that connect to a registry get this one, on the test host's own loopback."""


def service(name, labels=None, task=None, ports=(), **container):
    return {
        "Name": f"blog_{name}",
        "Labels": {**OWN, **(labels or {})},
        "Mode": {"Replicated": {"Replicas": 0}},
        "TaskTemplate": {"ContainerSpec": {"Image": "blog-image", **container}, **(task or {})},
        "EndpointSpec": {"Ports": list(ports)},
    }


def populate(node, folder):
    """Deploy both stacks, each with data, a release, variables, a quota, users and a problem."""
    (folder / "common").mkdir()
    (folder / "project").mkdir()
    for number, name in enumerate(("bank", "blog")):
        (folder / f"{name}-files").mkdir()
        values = {"NAME": name, "PORT": f"808{number}", "HOST": f"site{number}", "FOLDER": str(folder)}
        text = STACK.replace("SUBNET", f"10.77.{number}.0/24").replace("MODE", "ro" if number else "rw")
        for key, value in values.items():
            text = text.replace(key, value)
        (file := folder / "project" / f"{name}.yaml").write_text(text)
        node.docker("tag", "busybox", f"{name}-image")
        shoal(node, "deploy", "-y", "--resolve-image", "never", "--timeout", "40s", "-f", str(file))
        label = f"com.docker.stack.namespace={name}"
        node.create(f"{name}_waiting", "--label", label, "--constraint", f"node.labels.{name}==yes")
        for path, body in {
            f"/shoal/stacks/{name}/variables": {"Set": {f"{name}_variable": name}},
            f"/shoal/quotas/{name}": {"Priority": 1},
            "/shoal/users/create": {"Name": f"{name}-user", "Role": "deployer", "Stacks": [name]},
        }.items():
            status, answer = node.curl("host1", "POST", path, body)
            assert status < 300, answer


def identifiers(api):
    """Return what may stand for a parameter, by the word before it in the path or by its name."""
    found = {
        "services": [each["ID"] for each in api.services()] + ["bank_db", "b"],
        "tasks": [each["ID"] for each in api.tasks()],
        "networks": [each["Id"] for each in api.networks()] + ["bank_inside", "b"],
        "secrets": [each["ID"] for each in api.secrets()] + ["b"],
        "configs": [each["ID"] for each in api.configs()] + ["b"],
        "containers": [each["Id"] for each in api.containers()],
        "volumes": ["bank_data", "bank_copies", "blog_data", "blog_copies"],
        "versions": [str(each) for each in sorted(each["Version"]["Index"] for each in api.services())],
        "nodes": ["host1"],
        "stacks": ["bank", "blog"],
        "deployments": ["1"],
        "distribution": [f"{REGISTRY}/image"],
        "images": [f"{REGISTRY}/image"],
    }
    aliases = {
        "runs": "tasks",
        "targets": "tasks",
        "builds": "stacks",
        "quotas": "stacks",
        "names": "volumes",
    }
    return found | {alias: found[kind] for alias, kind in aliases.items()}


def bodies(ids):
    """Return bodies by path. They collide with the other stack, or refer to its objects by id."""
    file = {"Name": "file", "UID": "0", "GID": "0", "Mode": 292}
    services = [
        service("plain"),
        service("port", ports=[{"TargetPort": 80, "PublishedPort": 8080}]),
        service("host", {"shoal.http.host": "site0.test", "shoal.http.port": "80"}),
        service("below", {"shoal.http.host": "www.site0.test", "shoal.http.port": "80"}),
        service("data", Mounts=[{"Type": "volume", "Source": "bank_data", "Target": "/d"}]),
        service("copies", Mounts=[{"Type": "volume", "Source": "bank_copies", "Target": "/d"}]),
        *(service(f"n{id[:8]}", task={"Networks": [{"Target": id}]}) for id in ids["networks"]),
        *(service("s", Secrets=[{"SecretID": id, "SecretName": "x", "File": file}]) for id in ids["secrets"]),
        *(service("c", Configs=[{"ConfigID": id, "ConfigName": "x", "File": file}]) for id in ids["configs"]),
    ]
    subnet = {"Config": [{"Subnet": "10.77.0.0/24"}]}
    network = {"Name": "blog_overlap", "Driver": "overlay", "Labels": OWN, "IPAM": subnet}
    payloads = [{"Name": name, "Labels": OWN, "Data": "eA=="} for name in ("blog_new", "bank_key")]
    scopes = [{"All": True}, {"Stack": "bank"}, *({"Service": id} for id in ids["services"])]
    rollbacks = [{"To": ids["versions"][-2], **scope} for scope in scopes]
    return {
        "/auth": [{"serveraddress": REGISTRY, "username": "ann", "password": "x"}],
        "/services/create": services,
        "/services/{}/update": services[:1],
        "/networks/create": [network],
        "/secrets/create": payloads,
        "/configs/create": payloads,
        "/shoal/secrets/{}/versions": [{"Data": "eA=="}],
        "/shoal/configs/{}/versions": [{"Data": "eA=="}],
        "/shoal/versions": [{"Secrets": [each]} for each in payloads],
        "/shoal/plan": [{"Services": [each]} for each in services]
        + [{"Remove": [id]} for id in ids["services"]],
        "/shoal/services/batch": [{"Writes": [{"Spec": each}]} for each in services],
        "/shoal/stacks/{}/deployments": [{"Services": [{"Spec": each}]} for each in services],
        "/shoal/stacks/{}/verdict": [{"Checkout": {"TakeOver": True}, "Purpose": "deploy"}],
        "/shoal/stacks/{}/lease": [{"ID": "lease"}],
        "/shoal/stacks/{}/maintenance": [{"Enabled": False}],
        "/shoal/stacks/{}/removal": [{"Volumes": True}],
        "/shoal/data/abandon": [{"Sources": ["bank_data"]}, {"Node": "host1", "To": "host1"}],
        "/shoal/rollback": rollbacks,
        "/shoal/rollback/plan": rollbacks,
        "/shoal/tunnel": [{"Purpose": "exec", "Target": id, "Command": ["true"]} for id in ids["tasks"]],
    }


def requests(ids):
    """Yield method, path, query and body for each route: reads first, and removals last."""
    routes = {*node_app()[http.RULES], *(f"{each.method} {plain(each.path)}" for each in ROUTES)}
    declared = {f"{each.method} {plain(each.path)}": each.declared.query for each in operations()}
    posted = bodies(ids)
    needed = {
        "/events": {"since": "1", "until": str(int(time.time()))},
        "/services": {"status": "1"},
        "/networks/{}": {"verbose": "1"},
        "/services/{}/logs": {"stdout": "1", "details": "1"},
        "/tasks/{}/logs": {"stdout": "1", "details": "1"},
        **{
            f"/{kind}/{{}}/update": {"version": ids["versions"][-1]}
            for kind in ("services", "secrets", "configs")
        },
        "/shoal/history/state": {"at": ids["versions"][-1]},
        "/shoal/history/changes": {"from": ids["versions"][0]},
        "/shoal/distribution/config": {"image": ids["images"][0]},
        "/shoal/distribution/volumes": {"image": ids["images"][0]},
        "/shoal/stacks/{}/deployments": {"dry-run": "1"},
        "/shoal/stacks/{}/removal": {"dry-run": "1"},
    }
    for route in sorted(routes, key=lambda route: (route.startswith("DELETE"), route)):
        method, path = route.split()
        places = itertools.product(*(ids.get(word, ["x"]) for word in re.findall(r"([^/]*)/\{\}", path)))
        options = [
            {each.name: value}
            for each in declared.get(route, ())
            for value in ids.get(f"{each.name}s", ["1"])
        ]
        sent = posted.get(path, [{}]) if method in ("POST", "PUT") else [None]
        for place, option, body in itertools.product(places, [{}, *options], sent):
            yield method, path.format(*place), needed.get(path, {}) | option, body


def foreign_names(text):
    return set(re.findall(r"(?<![A-Za-z0-9+])bank(?:[_-][a-z]+|\b)", text))


def test_no_route_tells_a_team_another_stacks_names(docker_command, archive, tmp_path):
    with playground(hosts=1, managers=1) as node:
        node.load(archive)
        populate(node, tmp_path)
        api, drain = node.client().api, "/shoal/nodes/host1/drain"
        eventually("an admin sees the data", lambda: "bank_data" in str(node.curl("host1", "GET", drain)))
        calls, leaks = list(requests(identifiers(api))), []
        for role in ("viewer", "deployer", "operator", "admin"):
            user = {"Name": role, "Role": role, "Stacks": ["blog"], "Token": True}
            status, made = node.curl("host1", "POST", "/shoal/users/create", user)
            if role in ("operator", "admin"):
                assert status == 400, "a team can have this role now: call the routes with it"
                continue
            headers, own = {"Authorization": f"Bearer {made['Token']}"}, set()
            for method, path, query, body in calls:
                answer = api.request(
                    method, api.base_url + path, params=query, json=body, headers=headers, timeout=30
                )
                asked = f"{method} {path} {json.dumps([query, body])}"
                given = foreign_names(asked)  # an error may repeat these, and the stack that they begin with
                if foreign_names(f"{answer.text} {answer.headers}") - given - ({"bank"} if given else set()):
                    leaks.append(f"{role}: {asked}: {re.findall('.{0,100}bank.{0,60}', answer.text)[:3]}")
                if answer.ok and "blog_" in answer.text:
                    own.add(path)
            assert own >= {
                drain,
                "/services",
                "/events",
                "/shoal/overview",
                "/shoal/volumes",
                "/shoal/history",
            }
        assert not leaks, "\n".join(leaks)
        assert node.enter(node.running("bank_db", 1)[0], "cat /bank-data/file").strip() == "bank-output"
