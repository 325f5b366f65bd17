"""A standalone container gets the default log limit, and shows it."""

import pytest
from msgspec.structs import replace

from tests.unit.containers.conftest import Node
from worker.containers.record import record_of
from worker.containers.request import LogSettings
from worker.model.container import LogConfig


@pytest.mark.parametrize(
    ("of_node", "own", "options"),
    [
        ({}, {}, {"max-size": "10m", "max-file": "3"}),
        ({}, {"max-size": "-1"}, {"max-size": "-1"}),
        ({"max-size": "1m"}, {}, {"max-size": "1m"}),
    ],
)
async def test_the_limit_yields_to_options(node: Node, of_node, own, options) -> None:
    log = LogConfig("json-file", of_node)
    node.runtime.defaults = replace(node.runtime.defaults, log=log)
    await node.run("web", "sleep", "9", log_config=LogSettings(config=own))
    config = node.containers.find("web")[0]
    assert config.log.options == record_of(config).host.log_config.config == options
