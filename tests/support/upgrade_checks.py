"""What an upgrade must leave as it is: traffic, containers, and all that users have stored."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.cluster import Cluster, Json, eventually

PORT, PAGE, SITE = 8080, "a page", "web.example.org"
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
def traffic(cluster: Cluster) -> Iterator[None]:
    """Ask every host's published port and HTTP ingress all the while; no request may fail."""
    urls = [f"http://{cluster.address(host)}:{port}/" for host in cluster.hosts for port in (PORT, 80)]
    for url in urls:
        ask = ("curl", "-fsS", "-m", "3", "-H", f"Host: {SITE}", url)
        eventually(f"{url} answers", lambda ask=ask: cluster.from_client(*ask).stdout == PAGE)
    command = [sys.executable, "-c", _TRAFFIC, PAGE, SITE, *urls]
    with cluster.playground.popen("client", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        yield
        answered, failed = json.loads(client.communicate("")[0])
    assert failed == []
    assert answered >= len(urls)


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
    """Return what users have stored."""

    def get(path: str) -> Json:
        return eventually(path, lambda: (said := cluster.curl(host, "GET", path))[0] == 200 and said)[1]

    swarm = get("/swarm")
    return {
        "cluster": [swarm["ID"], swarm["JoinTokens"], swarm["TLSInfo"]],
        "services": {each["ID"]: each["Spec"] for each in get("/services")},
        "secrets": {each["ID"]: each["Spec"] for each in get("/secrets")},
        "configs": {each["ID"]: each["Spec"] for each in get("/configs")},
        "networks": {
            each["Id"]: [each["Name"], each["Labels"]]
            for each in get("/networks")
            if each["Scope"] == "swarm"
        },
    }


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
