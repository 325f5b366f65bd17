"""A new cluster's default limit yields to a user's own."""

from worker.logs.rotation import bounded
from worker.model.container import LogConfig


def test_only_a_log_without_a_word_on_its_size_gets_the_limit():
    assert bounded(LogConfig("json-file", {"tag": "x"})).options["max-size"] == "10m"
    for own in (LogConfig("json-file", {"max-size": "-1"}), LogConfig("local"), LogConfig("none")):
        assert bounded(own) == own
