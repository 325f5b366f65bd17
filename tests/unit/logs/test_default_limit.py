"""The default limit yields to a user's own, and managers ask nodes of 0.5.0 for it."""

import random

from cluster.objects import Cluster, Service
from cluster.seams import SECOND
from manager.orchestrator.snapshot import TaskFactory
from tests.fakes.relaying import Agent
from tests.unit.dispatcher.test_relay import managers  # noqa: F401
from worker.logs.rotation import bounded
from worker.model.container import LogConfig


def test_only_a_log_without_a_word_on_its_size_gets_the_limit():
    assert bounded(LogConfig("json-file", {"tag": "x"})).options["max-size"] == "10m"
    for own in (LogConfig("json-file", {"max-size": "-1"}), LogConfig("local"), LogConfig("none")):
        assert bounded(own) == own


def test_the_tasks_of_an_upgraded_cluster_ask_for_the_limit():
    factory = TaskFactory(random.Random(1)).of(Cluster(id="c", bounded_logs=False))
    assert factory.new_task(Service(id="s"), 1).bounded_log


async def test_the_welcome_asks_for_the_limit(managers):  # noqa: F811
    agent = Agent(managers.all["a"], "n1")
    await managers.pass_time(SECOND // 10)
    assert agent.listen()[0].bounded_logs
