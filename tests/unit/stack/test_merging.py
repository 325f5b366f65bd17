"""Several files over one another."""

import pytest

from shoal.compose.compose_file import read
from shoal.compose.syntax.node import ComposeError, Remarks
from tests.unit.stack.compose import in_full, source, stack

BASE = """
services:
  web:
    image: one
    command: [a, b]
    environment: [A=1, B=1, FULL=1]
    ports: ["80:80", "443:443"]
    volumes: ["/x:/data"]
    networks: [n]
    dns: 1.1.1.1
    init: true
    deploy: {replicas: 1, labels: {k: 1}, restart_policy: {delay: 5s, max_attempts: 3}}
    logging: {driver: syslog, options: {o: 1}}
    depends_on: [db]
  db: {image: db}
networks: {n: {internal: true}}
x-own: 1
"""
OVER = """
services:
  web:
    image: two
    command: c
    environment: {B: 2, C: 3, FULL: ""}
    ports: ["81:81", "443:444"]
    volumes: ["/y:/data"]
    networks: {n: {aliases: [w]}}
    dns: [2.2.2.2]
    init: false
    deploy: {replicas: 0, restart_policy: {max_attempts: 0}}
    logging: {driver: local}
    depends_on: {other: {condition: service_healthy}}
  other: {image: three}
networks: {n: {attachable: true}}
"""


def test_services_merge_as_docker_merges_them() -> None:
    found = in_full(BASE, OVER)
    assert found["services"].pop("web") == {
        "image": "two",
        "command": ["c"],
        "environment": {"A": "1", "B": "2", "C": "3", "FULL": "1"},
        "ports": [
            {"mode": "ingress", "target": 80, "published": 80, "protocol": "tcp"},
            {"mode": "ingress", "target": 81, "published": 81, "protocol": "tcp"},
            {"mode": "ingress", "target": 444, "published": 443, "protocol": "tcp"},
        ],
        "volumes": [{"type": "bind", "source": "/y", "target": "/data"}],
        "networks": {"n": {"aliases": ["w"]}},
        "dns": ["1.1.1.1", "2.2.2.2"],
        "init": True,
        "deploy": {"replicas": 0, "labels": {"k": "1"}, "restart_policy": {"delay": "5s", "max_attempts": 0}},
        "logging": {"driver": "local"},
        "depends_on": {"db": {}, "other": {"condition": "service_healthy"}},
    }
    assert found == {
        "version": "3.13",
        "services": {"db": {"image": "db"}, "other": {"image": "three"}},
        "networks": {"n": {"attachable": True}},
        "x-own": 1,
    }


@pytest.mark.parametrize("name", ["labels", "options", "sysctls", "networks", "logging", "depends_on"])
def test_a_variable_with_the_name_of_a_key_merges_as_any_other(name: str) -> None:
    base, over, empty = (
        f"services: {{a: {{image: i, environment: {{{name}: {value}}}}}}}" for value in ("one", "two", "null")
    )
    assert in_full(base, over)["services"]["a"]["environment"] == {name: "two"}
    assert in_full(base, empty)["services"]["a"]["environment"] == {name: "one"}


def test_what_merging_loses_is_told() -> None:
    remarks = Remarks()
    base = "services: {a: {image: i, ports: ['53:53/tcp', '53:53/udp'], healthcheck: {test: x}}}"
    files = read(source(base, "services: {a: {image: j, healthcheck: {test: y}}}"), remarks)
    merged = files.config["services"]["a"]
    assert [port["protocol"] for port in merged["ports"]] == ["udp"]
    assert merged["healthcheck"]["test"] == ["CMD-SHELL", "x", "CMD-SHELL", "y"]
    assert list(remarks.warnings) == [
        "service a: of ports that are alike only the last counts, as with docker",
        "service a: healthcheck.test of both files is one command, as with docker",
    ]


def test_mistakes_of_all_files_are_told_with_their_places() -> None:
    with pytest.raises(ComposeError) as caught:
        stack("services: {a: {image: i, tty: 5}}", "services:\n  a: [b]\n  c: {image: i, user: 5}")
    assert str(caught.value).splitlines() == [
        "a.yml:1: services.a.tty: this is a number, but it must be true or false",
        "b.yml:2: services.a: this is a list, but it must be a mapping",
        "b.yml:3: services.c.user: this is a number, but it must be a text: put it into quotes",
    ]
