"""A new cluster's default limit yields to a user's own."""

from types import SimpleNamespace

from shoal.daemon.agent.log_limit import LogLimit
from worker.logs.rotation import bounded
from worker.model.container import LogConfig
from worker.runtime.defaults import ContainerDefaults


def test_only_a_log_without_a_word_on_its_size_gets_the_limit():
    assert bounded(LogConfig("json-file", {"tag": "x"})).options["max-size"] == "10m"
    for own in (LogConfig("json-file", {"max-size": "-1"}), LogConfig("local"), LogConfig("none")):
        assert bounded(own) == own


def test_a_node_remembers_the_limit_until_it_leaves(tmp_path):
    def after_restart():
        runtime = SimpleNamespace(defaults=ContainerDefaults())
        LogLimit(runtime, tmp_path).restore()
        return runtime.defaults.bounded_logs

    runtime = SimpleNamespace(defaults=ContainerDefaults())
    assert not after_restart()
    for bounds in (True, False):
        LogLimit(runtime, tmp_path).set(bounds)
        assert runtime.defaults.bounded_logs == after_restart() == bounds
