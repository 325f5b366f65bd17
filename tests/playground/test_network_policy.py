"""A network policy, and the wall on ingress, go from the API to the packets of running tasks."""

import pytest

from cluster.values.stack_label import STACK
from tests.support.cluster import Cluster, eventually
from tests.support.network_trace import own, traced

pytestmark = pytest.mark.playground

SERVER = ("--", "httpd", "-f", "-p", "80", "-h", "/etc")


def test_labels_decide_who_connects_without_a_restart(cluster: Cluster) -> None:
    cluster.docker("network", "create", "-d", "overlay", "shared")
    of_a, of_b = (("--network", "shared", "--label", f"{STACK}={stack}") for stack in "ab")
    (db,) = cluster.run("a_db", *of_a, "--label", "shoal.allow=80=api", "--publish", "8081:80", *SERVER)
    (api,) = cluster.run("a_api", *of_a)
    (other,) = cluster.run("b_api", *of_b, "--publish", "8082:80")
    tasks = {"api": api, "other": other}

    def reaches(who: str, address: str) -> bool:
        script = f"timeout 2 wget -qO /dev/null http://{address}/hosts && echo yes || echo no"
        return cluster.enter(tasks[who], script).endswith("yes")

    eventually("the named service connects", lambda: reaches("api", "a_db"))
    assert not reaches("other", "a_db")
    assert "not in the rule 80=api" in traced(cluster, "host1", "b_api", "a_db:80")["Summary"]
    change = ("service", "update", "--detach", "--no-resolve-image", "--label-add")
    assert "is no rule" in cluster.refused(*change, "shoal.allow=api", "a_db")
    cluster.update("a_db", "--label-add", "shoal.allow=80=stack:b")
    eventually("the named stack connects", lambda: reaches("other", "a_db"))
    assert not reaches("other", own(db, "ingress")), "a rule opens a common network, and never ingress"
    assert reaches("other", f"{cluster.address('host1')}:8081")
    assert [task["ID"] for task in cluster.tasks_in("a_db", "running")] == [db["ID"]]
