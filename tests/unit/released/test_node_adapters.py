"""The adapters of a node's parts do what the earlier functions and members did."""

import asyncio
import hashlib
import json
import random
import socket
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import aiohttp
import pytest

from cluster.errors import InvalidArgument
from cluster.objects import Task, TaskStatus
from cluster.seams import SECOND, SystemClock
from cluster.spec import ContainerSpec, NetworkSpec, SecretReference, TaskSpec
from cluster.states import TaskState
from cluster.values.reference import Reference
from netplane.kernel.netlink import nft_expressions, route
from netplane.kernel.storage import Storage
from netplane.networks import pool
from netplane.networks.drivers.driver import Draft
from netplane.networks.local import LocalNetworks
from netplane.networks.records import ClusterRecords
from netplane.plane import NetPlane
from netplane.trace import firewalls
from netplane.trace.model import Scene
from netplane.trace.progress import Walk
from shoal.daemon.metrics.containers import Used
from shoal.daemon.metrics.counts import Counts
from shoal.tools.doctor import checks
from shoal.tools.playground import processes
from shoal.tools.playground.layout import Layout
from tests.fakes.clock import ManualClock, settle
from tests.fakes.engine import EngineRuntime, fake_engine
from tests.fakes.registry import FakeRegistry
from tests.support.layers import make_image
from worker import health, node
from worker.agent.execution.container import container_config
from worker.agent.execution.task_executor import TaskExecutor
from worker.agent.metering import UsageResponder
from worker.agent.state import Assigned
from worker.api.container import container_filters
from worker.api.container.container_json import container_networks
from worker.api.disk_usage import disk_usage
from worker.api.image.build_lines import Lines
from worker.build.options import BuildOptions
from worker.build.syntax import dockerfile, stages
from worker.buildkit.progress import Progress, StageProgress
from worker.containers import commit, mounts, settings
from worker.containers.containers import Containers
from worker.containers.request import CreateRequest, HostConfig, Settings
from worker.images.archives import Archives
from worker.images.model import ImageConfig
from worker.images.remover import ImageRemover
from worker.images.store import ImageStore
from worker.images.transfer.download import download
from worker.images.transfer.pull import ResolvedManifest
from worker.images.transfer.transfers import Transfers
from worker.model.container import HealthCheck, HealthProbe, LogConfig
from worker.runtime.directory import ContainerPaths
from worker.runtime.exec_process import exec_process

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

RNG = random.Random(1)


def test_filters_and_errors_of_the_engines_api() -> None:
    from worker.api import http, prune_filters

    assert http.matches_labels({"a": "1"}, ["a", "a=1"])
    assert not http.matches_labels({"a": "1"}, ["a="])
    assert not prune_filters.labels_pass({"a": "1"}, {"label!": ["a"]})
    assert prune_filters.until({"until": ["1s"]}, 3 * SECOND) == 2 * SECOND
    assert http.boolean_filter({"all": ["true"]}, "all")
    assert str(http.not_found("image", "x")) == "No such image: x"
    assert http.common_headers(False)["Docker-Experimental"] == "false"
    http.check_version("")
    with pytest.raises(InvalidArgument, match="too old"):
        http.check_version("1.1")


def test_subnets_and_the_default_bridge(tmp_path: Path) -> None:
    assert [str(each) for each in pool.default_pools()][14:16] == ["172.31.0.0/16", "192.168.0.0/20"]
    assert pool.parse_subnet("10.0.0.0/8").prefixlen == 8
    assert Draft("n", NetworkSpec(), "bridge", 0, RNG, (), True, "10.9.0.1/24").subnet == "10.9.0.0/24"
    local = LocalNetworks(Storage(tmp_path, tmp_path), SystemClock(), RNG, "10.9.0.1/24")
    plane = NetPlane(
        state_dir=tmp_path, run_dir=tmp_path, clock=SystemClock(), bridge_subnet="10.9.0.1/24", api_ports=[1]
    )
    assert local._bridge == plane._local._bridge
    assert local._bridge.ipam.config[0].subnet == "10.9.0.0/24"
    plane.spare = 0.5
    assert (plane.spare, plane.api_ports) == (0.5, [1])


def test_netlink_messages_are_those_of_the_first_release() -> None:
    assert (
        route.to_group("eth0", 7).hex().replace("0" * 50, "…")
        == "34000000100001…09000300657468300000000008001b0007000000"
    )
    assert hashlib.sha256(nft_expressions.match_new()).hexdigest()[:16] == "1686a522d05ae209"
    veth = route.veth("a", 1, mtu=1500, namespace=3, peer="b", peer_index=2, peer_mac="02:00:00:00:00:01")
    assert b"\x0a\x00\x01\x00\x02" in veth[-64:]


def test_other_programs_chains_that_drop_are_found() -> None:
    from netplane import doctor

    listed = "table ip filter {\n chain FORWARD {\n  type filter hook forward priority 0; policy drop;\n }\n}"
    rules = Mock(list=lambda what: listed if what in ("chains ip", "chain ip filter FORWARD") else "")
    assert doctor.dropping(rules) == [doctor.Dropping("ip", "filter", "FORWARD", "forward", empty=True)]
    assert "iptables -P FORWARD ACCEPT" in doctor.warnings(rules)[0]


def test_the_doctor_takes_a_probe() -> None:
    from shoal.doctor.probe import FEATURES, Machine

    class Probe(Machine):
        def root(self) -> bool:
            return True

        def feature(self, name: str) -> str | None:
            return "Unknown device type" if FEATURES[name] is FEATURES["vxlan"] else None

        def port_taken(self, protocol: str, port: int) -> bool:
            return port == 2377

    details = {each.subject: each.detail for each in checks.examine(Probe())}
    assert (details["vxlan"], details["2377/tcp"]) == ("Unknown device type", "taken by a process")


def test_a_box_and_a_cgroup_are_told_apart(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cgroup = Layout(Path("/p")).cgroup
    monkeypatch.setattr(processes.cgroups, "wake", (woken := []).append)
    monkeypatch.setattr(processes.os, "kill", lambda pid, signal: killed.append(pid))
    monkeypatch.setattr(processes, "find", lambda _: [each for each in boxes if each.pid not in killed])
    boxes = [Mock(pid=1, box="host1"), Mock(pid=2, box="host2")]
    for second, pids, group in (
        ("host2", [2], f"{cgroup}/host2"),
        (None, [1, 2], cgroup),
        (cgroup, [1, 2], cgroup),
    ):
        killed: list[int] = []
        processes.kill(Path("/p"), second)
        assert (killed, woken[-1]) == (pids, group)


def test_a_start_time_and_a_duration_are_told_apart() -> None:
    start = 1_700_000_000 * SECOND
    probe = HealthProbe(start=start + SECOND, end=start + SECOND, exit_code=1, output="")
    check = HealthCheck(test=("CMD", "x"), start_period=5 * SECOND)
    for fourth, streak in ((start, 0), (start - 9 * SECOND, 1), (SECOND, 0), (9 * SECOND, 1)):
        assert health.after_probe(health.initial_health(), probe, check, fourth).failing_streak == streak


async def test_an_image_is_imported_on_top_of_another(tmp_path: Path) -> None:
    store = ImageStore(tmp_path / "images", transport=Mock(), clock=SystemClock())
    await store.open()
    image = None
    for name in ("base", "top"):
        (upper := tmp_path / name).mkdir()
        (upper / name).write_text(name)
        (upper / "mounted").mkdir()
        with commit.spooled() as file:
            commit.write_changes(upper, ["/mounted/"], file)
            image = await store.import_files(commit.pieces(file), ImageConfig(), name, image)
    assert [[each.name for each in Path(layer).iterdir()] for layer in image.layers] == [["base"], ["top"]]
    assert store.shared_size(store.get("top")) == store.layer_sizes(image)[0]
    store._index.threads.close()


async def test_named_contexts_of_a_build(tmp_path: Path) -> None:
    from worker.build.syntax.stages import context_paths

    given = {"images": {"base": "alpine"}, "folders": {"extra": tmp_path}, "listings": {tmp_path: "digest"}}
    options = BuildOptions(dockerfile="", context=Path("/context"), platform=Mock(), **given)
    assert (options.named["base"], (await options.named["extra"]([""])).path) == ("alpine", tmp_path)
    assert {name: getattr(options, name) for name in given} == given
    copy = Mock(text="a b /to", flag=lambda _: "")
    copy.name = "COPY"
    assert context_paths([Mock(instructions=[copy])]) == ["a", "b"]


async def test_the_engines_parts_are_made_as_before(tmp_path: Path) -> None:
    from shoal.daemon.agent_runner import AgentRunner
    from shoal.daemon.swarm_node import SwarmNode

    from shoal.daemon.membership import MembershipStore

    engine = fake_engine(tmp_path, clock := ManualClock(), EngineRuntime(clock))
    parts = {name: getattr(engine, name) for name in ("images", "runtime", "network", "volumes")}
    executor = TaskExecutor(**parts, networks=dict, secrets=dict, configs=dict, describe=Mock(), clock=clock)
    assert not executor.following.managers.present
    runner = AgentRunner(engine, store := MembershipStore(tmp_path / "swarm"), clock, RNG)
    swarm = SwarmNode(store, runner, Mock(), Mock(), ["--log-level=debug"], clock, RNG)
    swarm.removed("by an admin")
    assert (swarm.node_id, swarm.expired, swarm._member.error) == ("", "", "by an admin")
    assert (engine.labels, engine.default_runtime) == (engine.settings().labels, "crun")
    machine = node.Machine("named", 2, 1 << 30, "6.1", "Debian", "12", "2")
    assert (machine.hostname, machine.cpus, machine.cgroup_version) == ("named", 2, "2")
    host = settings.normalized(HostConfig(), unified_cgroups=True, default_log=LogConfig(driver="local"))
    assert host.log_config.type == "local"


def test_a_command_in_a_container_gets_the_fixed_variables(tmp_path: Path) -> None:
    paths = ContainerPaths(tmp_path, tmp_path, tmp_path / "exit", tmp_path / "files" / "c1")
    (tmp_path / "config.json").write_text(
        '{"process": {"env": ["A=1"], "user": {"uid": 0}, "capabilities": {}}}'
    )
    process = json.loads(exec_process(paths, ["ls"], env=["B=2"], fixed_env=["A=1"]))
    assert (process["args"], process["env"]) == (["ls"], ["A=1", "B=2"])


def test_metrics_as_text_and_the_advertised_address() -> None:
    from shoal.daemon import metrics, swarm_requests

    text = metrics.family("asked_total", "counter", "Names", metrics.names({'a"b': 2}))
    assert text.endswith('# TYPE asked_total counter\nasked_total{answered="a\\"b"} 2.0\n')
    assert "shoal_network_foreign_frames_total 3" in metrics.dropped({}, 3)[1]
    assert swarm_requests.advertised("", "192.0.2.1:7000") == "192.0.2.1:7000"


def test_settings_are_loaded_from_values(tmp_path: Path) -> None:
    from shoal.daemon.config import load

    (file := tmp_path / "daemon.json").write_text('{"labels": ["a=1"]}')
    config = load(
        {"labels": ("b=2",), "log_level": "debug", "init": True, "log_opts": {"max-size": "1m"}}, file
    )
    assert (config.labels, config.log_level, config.init) == (("a=1", "b=2"), "debug", True)
    assert config.log_opts == {"max-size": "1m"}


async def test_a_layer_is_downloaded_from_the_registry_alone(tmp_path: Path) -> None:
    registry, made = FakeRegistry("registry.test"), make_image([bytes(1024)])
    registry.put_image("app", "1", made)
    store = ImageStore(
        tmp_path, transport=registry, clock=SystemClock(), insecure_registries=["registry.test"]
    )
    new = await store._puller.find(Reference.parse("registry.test/app:1"), None, None)
    old = ResolvedManifest(new.client, new.document, new.manifest)
    assert (old.manifest_text, old.origin.manifest.digest) == (new.manifest_text, new.document.digest)
    await download(old.client, old.manifest.layers[0], tmp_path / "layer", store._index.threads, Mock())
    assert (tmp_path / "layer").read_bytes() == made.blobs[0]
    await store.open()
    image = await Transfers(store._index, Mock(spec=Archives), store._puller, registry, ()).pull(
        "registry.test/app:1"
    )
    await ImageRemover(stock=store._index).remove(image.id)
    assert not store.list()
    await store.close()


async def test_a_builds_progress_counts_the_steps_of_a_stage() -> None:
    (stage,) = stages.read(dockerfile.read("FROM alpine\nRUN true"), {}, {}).all
    lines = Lines(quiet=False)
    report = lines.of_stage(stage, 2)
    report.step(stage.begins)
    report.pulling({"status": "Downloading"})
    lines.end()
    assert [line async for line in lines] == [
        {"stream": "Step 1/2 : FROM alpine\n"},
        {"status": "Downloading"},
    ]
    progress = Progress(SystemClock())
    progress.looked_up("alpine")
    for each in (progress.of_stage(stage, 2), StageProgress(progress, stage)):
        each.step(stage.begins)
        each.pulling({"id": "layer1", "progressDetail": {"current": 1, "total": 2}})
    said = repr(progress.said)
    assert "load metadata" in said
    assert "1/2] FROM" in said
    assert "layer1" in said


async def test_containers_are_looked_at_as_before(tmp_path: Path) -> None:
    engine = fake_engine(tmp_path, clock := ManualClock(), runtime := EngineRuntime(clock))
    containers = Containers(engine, clock, RNG)
    id, _ = await containers.create(
        "web", CreateRequest(image="busybox", host_config=HostConfig(network_mode="none"))
    )
    assert list(container_networks(engine, runtime.get(id)[0], None)) == ["none"]
    assert container_filters.matcher(engine, {"name": ["web"]}, containers.find, bool)(runtime.get(id))
    assert (await disk_usage(engine, {"build-cache"}, 0))["BuildCache"] == []
    async with containers.still(id):
        starting = asyncio.create_task(containers.start(id))
        await settle()
        assert not starting.done()
    await starting
    (point,) = mounts.resolve(id, Settings(), HostConfig(binds=["data:/data"]), engine.volumes, Mock())
    assert point.volume_name == "data"
    await runtime.close()


async def test_metrics_are_served(tmp_path: Path) -> None:
    from shoal.daemon import metrics

    engine = Mock(id="e", data_root=tmp_path, runtime=Mock(list=list), images=Mock(list=list, disk_usage=int))
    engine.network = Mock(asked=lambda: {"cluster": 2}, drops=AsyncMock(return_value=({}, 0)))
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    async with AsyncExitStack() as stack, aiohttp.ClientSession() as session:
        await metrics.serve(engine, address, stack)
        async with session.get(f"http://{address}/metrics") as answer:
            assert 'shoal_network_names_total{answered="cluster"} 2' in await answer.text()
    counts = Counts()
    assert await counts.of_pulls(AsyncMock(return_value="image"))() == "image"
    assert counts.registry.get_sample_value("shoal_image_pulls_total", {"result": "done"}) == 1
    assert Used(("web",), {}, True).own_network


def test_a_trace_stops_at_a_chain_that_drops() -> None:
    from netplane.doctor import Dropping

    chains = [Dropping("inet", "other", "f", "forward"), Dropping("ip", "other", "i", "input", empty=True)]
    for dropping, passes in (([], True), (chains, False)):
        walk = Walk(
            Scene("node", "n", "", ClusterRecords(), {}, {}, {}, Mock(), (), dropping), Mock(), Mock(), "tcp"
        )
        assert firewalls.forwards(walk, "way", "192.0.2.1") is passes
        assert firewalls.lets_in(walk, "192.0.2.1", "port 22/tcp") is passes


async def test_the_agents_parts_get_what_they_lacked() -> None:
    spec = TaskSpec(container_spec=ContainerSpec(image="tools", args=["sh"], secrets=[SecretReference()]))
    task = Task(id="t1", spec=spec)
    assert Assigned(task=task, status=TaskStatus()).lacks_secrets
    assert not Assigned(task=task, status=TaskStatus(state=TaskState.RUNNING)).lacks_secrets
    image = Mock(config=ImageConfig())
    config = container_config(task, image, Mock(netns=None), (), (), Mock(), 7)
    assert (config.args, config.created_at, config.privileged) == (("sh",), 7, False)
    responder = UsageResponder.__new__(UsageResponder)
    responder._meter, responder._task, responder._answer = Mock(), None, AsyncMock()
    responder.begin(Mock(), frozenset({"t1"}))
    await responder._task
    assert responder._answer.call_args.args[2].connections == ("t1",)


async def test_the_demo_waits_for_a_condition() -> None:
    from shoal.tools.demo.main import StepFailed, wait_for

    assert wait_for("ready", lambda: 1, timeout=60) >= 0
    with pytest.raises(StepFailed, match="never"):
        wait_for("never", lambda: False, timeout=0)
