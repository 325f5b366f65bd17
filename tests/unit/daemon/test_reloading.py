"""SIGHUP: what can change does, what can't is told, and a broken file changes nothing."""

import asyncio
import json
import logging
from collections.abc import AsyncIterator, Iterable
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

import pytest

from cluster.seams import SystemClock
from cluster.telemetry import logs
from shoal.daemon.settings.config import DaemonConfig
from shoal.daemon.settings.loading import load
from shoal.daemon.settings.reloading import LIVE, Reloading
from tests.fakes.clock import ManualClock
from tests.fakes.engine import EngineRuntime, fake_engine
from worker.engine import Engine
from worker.images.distribution.credential_helpers import CredentialHelpers
from worker.model.container import LogConfig

FLAGS = {"labels": ["rack=7"]}


class Registries:
    """Notes the settings."""

    def __init__(self) -> None:
        self.used: tuple[list[str], list[str]] = ([], [])
        self.bounds = 0, 0
        self.helpers = CredentialHelpers(SystemClock())

    def bound_downloads(self, at_once: int, attempts: int) -> None:
        self.bounds = at_once, attempts

    def use_registries(self, insecure: Iterable[str], mirrors: Iterable[str]) -> None:
        self.used = (list(insecure), list(mirrors))


class Node:
    """One daemon's configuration file, and what became of it."""

    def __init__(self, file: Path, engine: Engine) -> None:
        self.file = file
        self.registries = Registries()
        self.reloading = Reloading(load(FLAGS, file), self.read)
        self.readings = 0
        self.engine = replace(engine, images=cast("Any", self.registries), settings=self.reloading.settings)
        self.told: asyncio.Queue[DaemonConfig] = asyncio.Queue()

    def read(self) -> DaemonConfig:
        """What the daemon does when it is asked to."""
        try:
            return load(FLAGS, self.file)
        finally:
            self.readings += 1

    async def reload(self, content: object) -> DaemonConfig:
        """Write the file, and wait for what the others are told."""
        self.file.write_text(content if isinstance(content, str) else json.dumps(content))
        self.reloading.asked.set()
        async with asyncio.timeout(10):
            return await self.told.get()


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    root = logging.getLogger()
    before = root.handlers, root.level
    clock = ManualClock()
    file = tmp_path / "daemon.json"
    file.write_text("{}")
    node = Node(file, fake_engine(tmp_path, clock, EngineRuntime(clock)))
    running = asyncio.create_task(node.reloading.run(node.engine, node.told.put))
    yield node
    assert not running.done()
    running.cancel()
    logs.configure("info", "text")
    root.handlers, root.level = before


async def test_what_can_change_does(node: Node) -> None:
    await node.reload(
        {
            "labels": ["tier=gold"],
            "node-generic-resources": ["ssd=4"],
            "insecure-registries": ["registry:5000"],
            "registry-mirrors": ["https://mirror.example.org"],
            "log-level": "debug",
            "log-driver": "local",
            "log-opts": {"max-size": "1m"},
            "init": True,
            "dns": ["192.0.2.53"],
            "max-concurrent-downloads": 7,
            "max-download-attempts": 2,
        }
    )
    settings = node.engine.settings()
    assert settings.labels == {"tier": "gold", "rack": "7"}
    assert settings.debug
    assert len(settings.generic_resources) == 1
    assert settings.registry_config["Mirrors"] == ["https://mirror.example.org"]
    assert node.registries.used == (["registry:5000"], ["https://mirror.example.org"])
    assert node.engine.runtime.defaults.log == LogConfig(driver="local", options={"max-size": "1m"})
    assert node.engine.runtime.defaults.init is True
    assert node.engine.network.defaults.dns.servers == ("192.0.2.53",)
    assert node.registries.bounds == (7, 2)
    assert logging.getLogger().level == logging.DEBUG

    await node.reload({})
    assert node.engine.settings().labels == {"rack": "7"}
    assert logging.getLogger().level == logging.INFO


async def test_the_log_names_each_setting_and_the_event_is_dockerd_s(
    node: Node, capsys: pytest.CaptureFixture[str]
) -> None:
    for attempt in range(2):  # what needs a restart is told each time
        now = await node.reload(
            {
                "labels": ["a"],
                "metrics-addr": "127.0.0.1:9323",
                "data-root": "/srv",
                "default-address-pools": [{"base": "10.200.0.0/16", "size": 24}],
            }
        )
        await asyncio.sleep(0)
        assert (now.metrics_addr, now.data_root) == ("", "/var/lib/shoal")
        assert now.labels == ("a", "rack=7")
        log = capsys.readouterr().err
        for key in ("data-root", "metrics-addr"):
            assert f'msg="setting changes when shoald is restarted" key={key}\n' in log
        assert ('msg="setting changed" key=labels\n' in log) is (attempt == 0)
    logged = node.engine.events.at(0)
    assert logged is not None
    event = json.loads(logged.line)
    assert (event["Type"], event["Action"], event["Actor"]["ID"]) == ("daemon", "reload", node.engine.id)
    assert event["Actor"]["Attributes"]["labels"] == '["a","rack=7"]'
    assert event["Actor"]["Attributes"]["seccomp-profile"] == "builtin"
    assert event["Actor"]["Attributes"]["default-address-pools"] == '[{"base":"10.200.0.0/16","size":24}]'
    assert event["Actor"]["Attributes"]["debug"] == "false"


@pytest.mark.parametrize(
    "broken",
    ["{", '{"labels": "a"}', '{"labels": ["a"], "log-level": "loud"}', '{"registry-mirrors": ["x"]}'],
)
async def test_a_broken_file_changes_nothing(node: Node, broken: str) -> None:
    await node.reload({"labels": ["a"]})
    before = node.readings
    node.file.write_text(broken)
    node.reloading.asked.set()
    async with asyncio.timeout(10):
        while node.readings == before:
            await asyncio.sleep(0)
    now = await node.reload({"labels": ["b"]})
    assert node.told.empty()  # the broken one was told to nobody
    assert now.labels == ("b", "rack=7")


def test_what_can_change_is_a_setting() -> None:
    assert set(DaemonConfig.__struct_fields__) > LIVE
