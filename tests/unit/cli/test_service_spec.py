"""What flags of `service create` and `service update` mean beyond what docker takes; the rest is compared
with docker itself (tests/unit/cli/beside_docker)."""

from collections.abc import Callable
from typing import Any

import pytest

from cluster.errors import InvalidArgument
from cluster.spec import ContainerSpec, IPAMConfig, PortConfig
from shoal.client.typed import changed
from shoal.commands.networks.network import address_plan
from shoal.commands.services import service_flags
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.beside_docker.cluster import furnish
from tests.unit.cli.conftest import Run


@pytest.fixture
def ports(engine: FakeEngine, run: Run) -> Callable[..., list[tuple[Any, Any]]]:
    """Published and target ports of `web` after an update with these flags."""

    def after(*flags: str) -> list[tuple[Any, Any]]:
        furnish(engine)
        done = run("service", "update", "-d", *flags, "web")
        assert done.status == 0, done.err
        found = engine.asked("POST", "/services/id-web/update")[-1].body["EndpointSpec"]["Ports"]
        return [(port.get("PublishedPort"), port["TargetPort"]) for port in found]

    return after


def test_a_published_port_leads_to_its_new_target(ports: Callable[..., list[tuple[Any, Any]]]) -> None:
    assert ports("--publish-add", "8080:81") == [(53, 53), (8080, 81)]
    assert ports("--publish-add", "1", "--publish-add", "2") == [(None, 1), (None, 2), (53, 53), (8080, 80)]


def test_ranges_and_modes() -> None:
    assert service_flags.ports("published=8000-8001,target=80-81,mode=host") == [
        PortConfig(target_port=80, published_port=8000, publish_mode="host"),
        PortConfig(target_port=81, published_port=8001, publish_mode="host"),
    ]


@pytest.mark.parametrize(
    ("flag", "text"),
    [
        ("publish", "port=8"),
        ("publish", "published=1"),
        ("publish", "target=80,mode=mesh"),
        ("mount", "type=bind,target=/b"),
        ("mount", "source=/a"),
        ("mount", "target=/b,tmpfs-mode=9"),
        ("mount", ""),
        ("network", "alias=a"),
        ("network", "name=a,colour=red"),
        ("secret", "target=a"),
        ("ulimit", "nofile"),
        ("host", "10.0.0.9"),
        ("stop-grace-period", "10"),
        ("limit-memory", "much"),
        ("tty", "maybe"),
        ("shm-size", "much"),
        ("depends-on", "db:healthy"),
        ("allow", "db"),
        ("post-start", "'x"),
        ("ipc", "shareable"),
        ("pid", "container:db"),
        ("device", "fuse"),
        ("gpus", "some"),
    ],
)
def test_what_can_not_be_meant_names_the_flag(flag: str, text: str, run: Run) -> None:
    done = run("service", "create", f"--{flag}={text}", "nginx")
    assert done.status == 2
    assert f"--{flag}" in done.err


def test_flags_that_docker_s_services_have_not_become_labels(engine: FakeEngine, run: Run) -> None:
    furnish(engine)
    devices = ("--device", "/dev/fuse", "--device=vendor.com/class=x", "--gpus", "2")
    flags = ("--privileged", "--ipc", "host", "--cgroupns=private", "--shm-size", "64M", "--label", "a=b")
    start = ("--depends-on", "db:service_healthy", "--depends-on=cache", "--ready-http", "80/ready")
    allow = ("--allow", "5432=api+stack:monitoring", "--allow=53/udp=*")
    hooks = ("--post-start", "/bin/warm --up", "--pre-stop=/bin/drain")
    done = run(
        "service", "create", "-d", "--no-resolve-image", *devices, *flags, *start, *allow, *hooks, "nginx"
    )
    assert done.status == 0, done.err
    assert engine.asked("POST", "/services/create")[-1].body["Labels"] == {
        "a": "b",
        "shoal.depends-on": "db:service_healthy,cache:service_started",
        "shoal.allow": "5432=api+stack:monitoring,53/udp=*",
        "shoal.ready.http": "80/ready",
        "shoal.container.post-start": "/bin/warm --up",
        "shoal.container.pre-stop": "/bin/drain",
        "shoal.container.device": "/dev/fuse,vendor.com/class=x",
        "shoal.container.gpus": "2",
        "shoal.container.privileged": "true",
        "shoal.container.ipc": "host",
        "shoal.container.cgroupns": "private",
        "shoal.container.shm-size": "64M",
    }


def test_a_misspelt_field_is_an_error_even_when_it_is_not_given() -> None:
    with pytest.raises(AttributeError, match="health_check"):
        changed(ContainerSpec(), health_check=None)


def test_addresses_belong_to_the_subnet_that_they_lie_in() -> None:
    subnets = ("10.1.0.0/24", "10.2.0.0/24", "fd00::/64")
    assert address_plan(subnets, ("fd00::1", "10.2.0.1"), ("10.1.0.128/25",), {"router": "10.2.0.9"}) == [
        IPAMConfig(subnet="10.1.0.0/24", ip_range="10.1.0.128/25"),
        IPAMConfig(subnet="10.2.0.0/24", gateway="10.2.0.1", auxiliary_addresses={"router": "10.2.0.9"}),
        IPAMConfig(subnet="fd00::/64", gateway="fd00::1"),
    ]
    for gateways in (("10.3.0.1",), ("10.1.0.1", "10.1.0.2")):
        with pytest.raises(InvalidArgument, match="--gateway"):
            address_plan(subnets, gateways, (), {})
