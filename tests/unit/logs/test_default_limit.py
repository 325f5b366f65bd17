"""The default limit yields to a user's own, and managers ask nodes of 0.5.0 for it."""

import random

from cluster.objects import Cluster, Service
from manager.orchestrator.snapshot import TaskFactory
from tests.fakes.dispatching import Cluster as Leading
from tests.fakes.dispatching import running
from worker.logs.rotation import bounded
from worker.model.container import LogConfig


def test_only_a_log_without_a_word_on_its_size_gets_the_limit():
    assert bounded(LogConfig("json-file", {"tag": "x"})).options["max-size"] == "10m"
    for own in (LogConfig("json-file", {"max-size": "-1"}), LogConfig("local"), LogConfig("none")):
        assert bounded(own) == own


def test_the_tasks_of_an_upgraded_cluster_ask_for_the_limit():
    factory = TaskFactory(random.Random(1)).of(Cluster(id="c", bounded_logs=False))
    assert factory.new_task(Service(id="s"), 1).bounded_log


async def test_the_welcome_asks_for_the_limit():
    leader = Leading()
    await leader.nodes("n1")
    async with running(leader):
        agent = await leader.agent("n1")
        await leader.talk()
        assert agent.messages[0].bounded_logs
