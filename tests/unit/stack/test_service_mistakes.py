"""What a service in a stack file can not mean is told, with its place."""

from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from shoal.compose.syntax.node import ComposeError
from tests.unit.stack.compose import stack


def test_what_a_cluster_has_not_is_told() -> None:
    (warning,) = stack("services: {a: {image: i, command: sleep\u00a01}}").warnings
    assert "a.yml:1: services.a.command: a no-break space separates no words" in warning
    (warning,) = stack("services: {a: {image: i, build: ., container_name: x}}").warnings
    assert "a.yml:1: services.a: ignored in a cluster: build, container_name" in warning


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("services: {a: {}}", "a.yml:1: services.a: image is missing"),
        ("services: {}", "there are no services"),
        ("", "there are no services"),
        ("servces: {}", "Additional property servces is not allowed; did you mean 'services'?"),
        ("services:\n  a:\n    image: i\n    prots: []", "a.yml:4: services.a.prots: Additional property"),
        (
            "services:\n  a:\n    image: 5",
            "a.yml:3: services.a.image: this is a number, but it must be a text",
        ),
        ("services: {a: {image: i, ports: ['x']}}", "services.a.ports[0]"),
        ("services: {a: {image: i, ports: [{published: 5}]}}", "target is missing"),
        ("services: {a: {image: i, networks: [n]}}", "undefined network 'n'"),
        ("services: {a: {image: i, secrets: [n]}}", "undefined secret 'n'"),
        ("services: {a: {image: i, volumes: ['nn:/x']}}", "undefined volume 'nn'"),
        ("services: {a: {image: i, extends: b}}", "services.a.extends: this is not supported"),
        ("services: {a: {image: i, deploy: {replicas: many}}}", "deploy.replicas: this is a text"),
        ("services: {a: {image: i, deploy: {mode: global, replicas: 2}}}", "replicas can only be used"),
        ("services: {a: {image: i, stop_grace_period: soon}}", "'soon' is no duration"),
        ("services: {a: {image: i, healthcheck: {test: x, disable: true}}}", "can't be set both"),
        (f"services: {{a: {{image: i, restart: 'on-failure:{'9' * 19}'}}}}", "no restart policy"),
        ('services: {a: {image: i, command: "\'"}}', "can't be split"),
        (
            "services: {a: {image: i, devices: [fuse]}}",
            "services.a.devices[0]: label shoal.container.device: ",
        ),
        ("services: {a: {image: i, gpus: 1}}", "services.a.gpus: write all, or a list of requests"),
        ("services: {a: {image: i, gpus: [{capabilities: [tpu]}]}}", "'tpu' is not one of gpu"),
        ("services: {a: {image: i, shm_size: 64x}}", "services.a.shm_size: label shoal.container.shm-size: "),
        ("services: {a: {image: i}}\nsecrets: {x: {file: ./nothing}}", "can't read /srv/nothing"),
        ("services: {a: {image: i}}\nsecrets: {x: {}}", "write one of file, content"),
        ("services: {a: {image: i}}\nvolumes: {x: {external: true, driver: y}}", "conflicting parameters"),
        (
            "services: {a: {image: i}}\nvolumes: {x: {driver: d, x-cluster-spec: {group: g}}}",
            "a.yml:2: volumes.x.x-cluster-spec: AccessMode must not be nil",
        ),
        ("services: [a]", "this is a list, but it must be a mapping"),
    ],
)
def test_mistakes_are_told_with_their_place(text: str, words: str) -> None:
    with pytest.raises(ComposeError) as caught:
        stack(text)
    assert words in str(caught.value)
    assert str(caught.value).startswith("a.yml:")


@pytest.mark.parametrize("mode", [400, 440, 644, 755])
def test_a_mode_that_lacks_its_zero(mode: int) -> None:
    (warning,) = stack(_with_mode(mode)).warnings
    assert f"write 0{mode}" in warning


@pytest.mark.parametrize("mode", [292, 420, 504])
def test_a_mode_that_is_meant_as_a_decimal_number(mode: int) -> None:
    """These are 0444, 0644 and 0770; nobody writes them in octal."""
    assert not stack(_with_mode(mode)).warnings


def _with_mode(mode: int) -> str:
    service = f"{{image: i, configs: [{{source: c, mode: {mode}}}]}}"
    return f"services: {{a: {service}}}\nconfigs: {{c: {{content: x}}}}"


def test_a_bad_name_is_refused() -> None:
    from shoal.client.stacks.namespace import Namespace

    for name in ("", "-a", "a b", "a" * 51):
        with pytest.raises(InvalidArgument, match="invalid stack name"):
            Namespace(name)


def test_values_of_an_env_file_that_mean_another_thing_elsewhere_are_told(tmp_path: Path) -> None:
    (tmp_path / "a.env").write_text("A='a b'\nB=b # remark\nC=c \nD=it's #1\n")
    found = stack("services: {a: {image: i, env_file: a.env}}", folder=tmp_path)
    (warning,) = found.warnings
    assert warning.endswith(": see A, B, C, D in a.env")


def test_all_that_managers_would_refuse_is_told_at_once_with_its_place() -> None:
    with pytest.raises(ComposeError) as caught:
        stack(
            """services:
  one:
    image: i
    deploy:
      placement:
        constraints:
          - node.role == worker
          - nothing
      resources: {limits: {memory: 1M}}
  two:
    image: Not An Image
    networks: [front]
  three:
    image: i
    deploy: {endpoint_mode: dnsrr}
    ports: ["80:80"]
networks: {front: {driver: bridge}}
volumes: {data: {external: true, driver: local}}
"""
        )
    places = [line.split(": ")[:2] for line in str(caught.value).splitlines()]
    assert places == [
        ["a.yml:8", "services.one.deploy.placement.constraints[1]"],
        ["a.yml:9", "services.one.deploy.resources.limits.memory"],
        ["a.yml:11", "services.two.image"],
        ["a.yml:14", "services.three"],
        ["a.yml:17", "networks.front.driver"],
        ["a.yml:18", "volumes.data"],
    ]
