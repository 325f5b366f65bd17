"""What an upgrade must leave as it is: traffic, processes, and all that users have stored."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from tests.guarantees.hosts import daemon_pid, manager_pid
from tests.support.cluster import Cluster, Json, eventually
from tests.support.released_state import PAGE, PORT, SITE
from tests.support.releases import FIRST, MixedCluster

MANAGERS = ("host1", "host2", "host3")
_TRAFFIC = """
import json, select, sys, time, urllib.request
page, site, *urls = sys.argv[1:]
opener, answered, failed = urllib.request.build_opener(urllib.request.ProxyHandler({})), 0, []
while not select.select([sys.stdin], [], [], 0.1)[0]:
    for url in urls:
        try:
            request = urllib.request.Request(url, headers={"Host": site})
            said = opener.open(request, timeout=60).read().decode()
        except Exception as error:
            said = repr(error)
        if said == page:
            answered += 1
        else:
            failed.append(f"{time.strftime('%X')} {url}: {said}")
print(json.dumps([answered, failed]))
"""


@contextmanager
def traffic(cluster: MixedCluster) -> Iterator[None]:
    """Ask every host's published port and HTTP ingress all the while; no request may fail."""
    ports = (PORT,) if cluster.release == FIRST else (PORT, 80)
    urls = [f"http://{cluster.address(host)}:{port}/" for host in cluster.hosts for port in ports]
    for url in urls:
        ask = ("curl", "-fsS", "-m", "3", "-H", f"Host: {SITE}", url)
        eventually(f"{url} answers", lambda ask=ask: cluster.from_client(*ask).stdout == PAGE)
    command = [sys.executable, "-c", _TRAFFIC, PAGE, SITE, *urls]
    with cluster.playground.popen("client", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        yield
        answered, failed = json.loads(client.communicate("")[0])
    assert failed == []
    assert answered >= len(urls)


def processes(cluster: Cluster) -> dict[str, tuple[int, int]]:
    """Return the processes of shoald and of the manager, by host."""
    return {host: (daemon_pid(cluster, host), manager_pid(cluster, host)) for host in cluster.hosts}


def containers(cluster: Cluster) -> dict[str, tuple[str, int]]:
    """Return the start and the process of each running container, by its name."""
    found = {}
    for host in cluster.hosts:
        api = cluster.client(host).api
        for each in api.containers():
            state = api.inspect_container(each["Id"])["State"]
            found[each["Names"][0]] = state["StartedAt"], state["Pid"]
    return found


def state(cluster: Cluster, host: str = "host1") -> Json:
    """Return what users have stored, in a version of the API that all releases speak."""

    def get(path: str) -> Json:
        return eventually(
            path, lambda: (said := cluster.curl(host, "GET", f"/v1.50{path}"))[0] == 200 and said
        )[1]

    swarm, services = get("/swarm"), {each["ID"]: each["Spec"] for each in get("/services")}
    for spec in services.values():
        spec["TaskTemplate"].setdefault("Placement", {})  # the first release did not show an empty one
    return {
        "cluster": [swarm["ID"], swarm["JoinTokens"], swarm["TLSInfo"]],
        "services": services,
        "secrets": {each["ID"]: each["Spec"] for each in get("/secrets")},
        "configs": {  # finalizing moves the project configs into their stacks
            each["ID"]: each["Spec"]
            for each in get("/configs")
            if not each["Spec"]["Name"].endswith("_shoal.project")
        },
        "networks": {
            each["Id"]: [each["Name"], each["Labels"]]
            for each in get("/networks")
            if each["Scope"] == "swarm"
        },
    }


def images(cluster: Cluster) -> dict[str, set[str]]:
    return {host: {each["Id"] for each in cluster.client(host).api.images()} for host in cluster.hosts}


def tasks(cluster: Cluster) -> dict[str, str]:
    return {task["ID"]: task["DesiredState"] for task in cluster.client().api.tasks()}


def write(cluster: Cluster, host: str, text: str) -> None:
    """Change a service by way of a host, and see that every manager has applied the change."""
    words = ("service", "update", "--detach", "--no-resolve-image", "--label-add", f"step={text}", "idle")
    eventually("a write is taken", lambda: cluster.attempt(*words, host=host).returncode == 0, 120)
    for manager in MANAGERS:
        assert cluster.inspect("service", "idle", manager)["Spec"]["Labels"]["step"] == text

    def applied() -> list[int]:
        return [
            each["AppliedIndex"]
            for each in cluster.curl(host, "GET", "/shoal/cluster/health?managers=1")[1]["Managers"]
        ]

    newest = max(applied())
    eventually("all managers have applied it", lambda: min(applied()) >= newest)
