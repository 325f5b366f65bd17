"""Each log option is honoured, has no effect, or is refused, and the manual names it."""

from pathlib import Path

import pytest

from cluster.api.support import Verdict
from cluster.errors import InvalidArgument
from cluster.log_drivers import DRIVERS
from cluster.log_drivers.options import check_log_options, log_warnings, option_table
from cluster.objects import Task
from cluster.spec import DriverConfig, TaskSpec
from worker.agent.execution.container import log_config
from worker.logs.rotation import RotationPolicy, rotation_policy, with_default_driver
from worker.model.container import LogConfig

LOKI = {"loki-url": "http://logs:3100/loki/api/v1/push"}


@pytest.mark.parametrize("name", DRIVERS)
def test_every_option_has_a_reason_and_is_in_the_manual(name: str) -> None:
    manual = (Path(__file__).parents[3] / "docs/reference/logs.md").read_text()
    table = option_table(DRIVERS[name])
    assert DRIVERS[name].options <= table.entries.keys()
    assert [option for option in table.entries if f"`{option}`" not in manual] == []
    assert all(each.reason or each.verdict is Verdict.HONOURED for each in table.entries.values())


@pytest.mark.parametrize(
    "options",
    [
        {"loki-pipeline-stages": "- drop: {}"},
        {"loki-relabel-config": "[]"},
        {"loki-tls-insecure-skip-verify": "true"},
        {"loki-batch-size": "many"},
        {"loki-batch-wait": "-1s"},
        {"loki-external-labels": "a.b=c"},
        {"loki-tenant-id": "a\nb"},
        {"loki-url": ""},
        {"loki-uri": "x"},
    ],
)
def test_refused(options: dict[str, str]) -> None:
    with pytest.raises(InvalidArgument, match=next(iter(options))):
        check_log_options("loki", LOKI | options)


@pytest.mark.parametrize(
    ("driver", "options", "named"),
    [
        ("loki", LOKI | {"no-file": "true", "keep-file": "true", "mode": "non-blocking"}, ["no-file"]),
        ("loki", LOKI | {"no-file": "false", "loki-tls-insecure-skip-verify": "false"}, []),
        ("syslog", {"cache-disabled": "true", "cache-max-size": "big"}, ["cache-disabled", "cache-max-size"]),
        ("json-file", {"cache-disabled": "true", "labels": "a"}, []),
        ("journald", {"labels": "a", "tag": "t"}, ["labels"]),
        ("json-file", {"max-file": "3"}, ["max-file"]),
        ("json-file", {"max-file": "3", "max-size": "1m"}, []),
        ("local", {"max-file": "3"}, []),
        ("loki", LOKI | {"loki-batch-size": "99999999"}, ["loki-batch-size"]),
        ("none", {"anything": "x"}, []),
        ("", {"max-size": "1m"}, []),
        ("", {"max-size": "much"}, ["max-size"]),
        ("", {"syslog-facility": "daemon"}, ["syslog-facility"]),
    ],
)
def test_warnings(driver: str, options: dict[str, str], named: list[str]) -> None:
    if driver:
        check_log_options(driver, options)
    assert [each.split("'")[1] for each in log_warnings(driver, options)] == named


def test_the_cache_options_limit_the_copy_on_the_node() -> None:
    options = {"cache-max-size": "1m", "cache-max-file": "2", "cache-compress": "false"}
    assert rotation_policy(LogConfig("syslog", options)) == RotationPolicy(1_000_000, 2, False)
    assert rotation_policy(LogConfig("json-file", options)) == rotation_policy(LogConfig())
    assert rotation_policy(LogConfig("syslog", dict.fromkeys(options, "?"))) == rotation_policy(
        LogConfig("syslog")
    )


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({"max-size": "1m"}, {"max-size": "1m", "max-file": "7"}),
        ({"max-size": "1m", "syslog-facility": "daemon"}, {"max-size": "9m", "max-file": "7"}),
    ],
)
def test_options_without_a_driver_go_to_the_node_s(options: dict[str, str], expected: dict[str, str]) -> None:
    task = Task(id="t", spec=TaskSpec(log_driver=DriverConfig(name="", options=options)))
    default = LogConfig("local", {"max-size": "9m", "max-file": "7"})
    assert with_default_driver(log_config(task), default) == LogConfig("local", expected)
