"""What a container, a task and a forwarded request cost a real shoald, against tests/budgets.toml.

Timers add work to any one measurement, so each count is the least of several. `-s` prints the counts,
and also the Python calls, which have no budget.
"""

import tempfile
from pathlib import Path

import pytest

from tests.support import budgets
from tests.support.cluster import playground
from tests.support.counting_daemon import counting_daemon, counts

pytestmark = pytest.mark.playground

TIMES = 8


@pytest.fixture(scope="module")
def address():
    with tempfile.TemporaryDirectory(prefix="shoal-") as folder:
        yield Path(folder, "counts")


@pytest.fixture(scope="module")
def node(address, archive):
    with playground(hosts=1, managers=1, daemon=counting_daemon(address)) as cluster:
        cluster.load(archive)
        yield cluster


def check_least(address, operation):
    samples = []
    for number in range(TIMES):
        counts(address)
        operation(number)
        samples.append(counts(address))
    print(operation.__name__, samples)
    for key in ("syncs", "processes"):
        budgets.check(f"{operation.__name__}.{key}", min(sample[key] for sample in samples), exact=False)


def test_a_container_stays_within_its_budget(node, address):
    api = node.client().api

    def container_run(number):
        container = api.create_container("busybox", ["true"])
        api.start(container)
        assert api.wait(container)["StatusCode"] == 0
        api.remove_container(container)

    check_least(address, container_run)


def test_a_forwarded_request_stays_within_its_budget(node, address):
    api = node.client().api

    def forwarded_write(number):
        template = {"ContainerSpec": {"Image": "busybox"}}
        api.create_service(template, name=f"s{number}", mode={"Replicated": {"Replicas": 0}})

    def forwarded_list(number):
        assert len(api.services()) == TIMES

    check_least(address, forwarded_write)
    check_least(address, forwarded_list)


def test_a_task_stays_within_its_budget(node, address):
    api = node.client().api
    network = api.create_network("net", driver="overlay")["Id"]
    starts = api.events(filters={"type": "container", "event": "start"}, decode=True)

    def task_on_node(number):
        template = {"ContainerSpec": {"Image": "busybox", "Args": ["sleep", "1000"]}}
        api.create_service(template, name=f"t{number}", networks=[network])
        assert next(starts)["Actor"]["Attributes"]["com.docker.swarm.service.name"] == f"t{number}"

    try:
        check_least(address, task_on_node)
    finally:
        starts.close()
