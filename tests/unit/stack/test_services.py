"""Services of Compose files as specifications."""

from pathlib import Path

import pytest

from cluster.api.spec_json import Json, spec_json
from cluster.extensions.container import ContainerOptions, container_options
from cluster.extensions.hooks import Hook
from cluster.extensions.readiness import Readiness, readiness
from shoal.compose.syntax.node import ComposeError
from tests.unit.stack.compose import container, service, stack

SECOND = 10**9


def test_names_and_labels_are_dockers() -> None:
    spec = service("labels: [a=b]\ndeploy: {labels: {c: 5, d: true}}")
    assert spec["Name"] == "s_web"
    assert spec["Labels"] == {
        "c": "5", "d": "true", "com.docker.stack.namespace": "s", "com.docker.stack.image": "i",
    }  # fmt: skip
    template = spec["TaskTemplate"]
    assert template["ContainerSpec"]["Labels"] == {"a": "b", "com.docker.stack.namespace": "s"}
    assert template["Networks"] == [{"Target": "s_default", "Aliases": ["web"]}]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ("command: sh -c 'a b'", {"Args": ["sh", "-c", "a b"]}),
        ("entrypoint: [a, 'b c', 3]", {"Command": ["a", "b c", "3"]}),
        ("environment: {B: 2, A: null, C: x}", {"Env": ["A", "B=2", "C=x"]}),
        ("extra_hosts: ['a:1.2.3.4', 'b=::1']", {"Hosts": ["1.2.3.4 a", "::1 b"]}),
        ("cap_add: [net_admin, CAP_CHOWN]", {"CapabilityAdd": ["CAP_CHOWN", "CAP_NET_ADMIN"]}),
        ("cap_drop: [ALL]\ncap_add: [kill]", {"CapabilityAdd": ["CAP_KILL"], "CapabilityDrop": ["ALL"]}),
        ("healthcheck: {disable: true}", {"Healthcheck": {"Test": ["NONE"]}}),
        (
            "healthcheck: {test: [CMD, x], interval: 1m30s, retries: 2}",
            {"Healthcheck": {"Test": ["CMD", "x"], "Interval": 90 * SECOND, "Retries": 2}},
        ),
        ("ulimits: {nproc: 5, nofile: {soft: 1, hard: 2}}",
         {"Ulimits": [{"Name": "nofile", "Soft": 1, "Hard": 2}, {"Name": "nproc", "Soft": 5, "Hard": 5}]}),
        ("dns: 1.1.1.1\ndns_search: [a]", {"DNSConfig": {"Nameservers": ["1.1.1.1"], "Search": ["a"]}}),
        ("stop_grace_period: 1s", {"StopGracePeriod": SECOND}),
        ("sysctls: [net.ipv4.x=1]", {"Sysctls": {"net.ipv4.x": "1"}}),
        ("oom_score_adj: -5", {"OomScoreAdj": -5}),
        ("init: false", {"Init": False}),
    ],
)  # fmt: skip
def test_container_fields(fields: str, expected: Json) -> None:
    found = container(fields)
    assert {key: found.get(key) for key in expected} == expected


_VOLUMES = """volumes:
  data: {labels: {a: b}, driver: d, driver_opts: {o: 1}}
  named: {name: real}
  other: {external: true}
"""


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ("/anon", {"Type": "volume", "Target": "/anon"}),
        ("../x:/x:ro,rslave", {
            "Type": "bind", "Source": "/x", "Target": "/x", "ReadOnly": True,
            "BindOptions": {"Propagation": "rslave"},
        }),
        ("other:/o", {"Type": "volume", "Source": "other", "Target": "/o", "VolumeOptions": {}}),
        ("named:/n:nocopy", {
            "Type": "volume", "Source": "real", "Target": "/n",
            "VolumeOptions": {"NoCopy": True, "Labels": {"com.docker.stack.namespace": "s"}},
        }),
        ("{source: data, target: /d, volume: {subpath: p}}", {
            "Type": "volume", "Source": "s_data", "Target": "/d",
            "VolumeOptions": {
                "Subpath": "p", "Labels": {"a": "b", "com.docker.stack.namespace": "s"},
                "DriverConfig": {"Name": "d", "Options": {"o": "1"}},
            },
        }),
        ("{type: cluster, source: named, target: /c, read_only: true}", {
            "Type": "cluster", "Source": "real", "Target": "/c", "ReadOnly": True, "ClusterOptions": {},
        }),
        ("{type: cluster, source: data, target: /c}", {
            "Type": "cluster", "Source": "s_data", "Target": "/c", "ClusterOptions": {},
        }),
        ("{type: cluster, source: 'group:g', target: /c}", {
            "Type": "cluster", "Source": "group:g", "Target": "/c", "ClusterOptions": {},
        }),
        ("{type: tmpfs, target: /t, tmpfs: {size: 1m, mode: 0700}}", {
            "Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 1 << 20, "Mode": 0o700},
        }),
        ("{type: bind, source: ., target: /b, bind: {create_host_path: true}}", {
            "Type": "bind", "Source": "/srv", "Target": "/b", "BindOptions": {},
        }),
    ],
)  # fmt: skip
def test_mounts(entry: str, expected: Json) -> None:
    assert container(f"volumes:\n  - {entry}", _VOLUMES)["Mounts"] == [expected]


CLUSTER_VOLUMES = """
services: {web: {image: i}}
secrets: {key: {external: true, name: disk-key}, word: {content: x}}
volumes:
  local: {}
  outside: {external: true, x-cluster-spec: {}}
  papers:
    driver: disk
    driver_opts: {kind: ssd}
    x-cluster-spec:
      group: g
      access_mode: {scope: multi, sharing: all, mount_volume: {fs_type: ext4}}
      capacity_range: {required_bytes: 1g}
      accessibility_requirements: {requisite: [{segments: {a_zone: b}}]}
      secrets: [{key: k, secret: key}, {key: w, secret: word}, {key: x, secret: other}]
"""


def test_cluster_volumes() -> None:
    (made,) = stack(CLUSTER_VOLUMES).volumes
    assert spec_json(made) == {
        "Name": "s_papers",
        "Driver": "disk",
        "DriverOpts": {"kind": "ssd"},
        "Labels": {"com.docker.stack.namespace": "s"},
        "ClusterVolumeSpec": {
            "Group": "g",
            "AccessMode": {"Scope": "multi", "Sharing": "all", "MountVolume": {"FsType": "ext4"}},
            "CapacityRange": {"RequiredBytes": 1 << 30, "LimitBytes": 0},
            "AccessibilityRequirements": {"Requisite": [{"Segments": {"a_zone": "b"}}]},
            "Secrets": [
                {"Key": "k", "Secret": "disk-key"},
                {"Key": "w", "Secret": "s_word"},
                {"Key": "x", "Secret": "other"},
            ],
            "Availability": "active",
        },
    }


def test_tmpfs() -> None:
    assert container("tmpfs: ['/run', '/tmp:rw,noexec,uid=5,size=64m,mode=1777']")["Mounts"] == [
        {"Type": "tmpfs", "Target": "/run"},
        {
            "Type": "tmpfs",
            "Target": "/tmp",
            "TmpfsOptions": {
                "SizeBytes": 64 << 20,
                "Mode": 0o1777,
                "Options": [["rw"], ["noexec"], ["uid", "5"]],
            },
        },
    ]
    with pytest.raises(ComposeError, match=r"services\.web\.tmpfs.*invalid tmpfs option 'loud'"):
        container("tmpfs: '/run:loud'")


def test_ports() -> None:
    spec = service(
        "ports: ['8080:80', '53', {target: 1, published: 2, mode: host, protocol: udp}, '8080:80']"
    )
    assert spec["EndpointSpec"]["Ports"] == [
        {"Protocol": "tcp", "TargetPort": 53, "PublishMode": "ingress"},
        {"Protocol": "udp", "TargetPort": 1, "PublishMode": "host", "PublishedPort": 2},
        {"Protocol": "tcp", "TargetPort": 80, "PublishMode": "ingress", "PublishedPort": 8080},
    ]


def test_ports_at_an_address_are_told_by_labels() -> None:
    spec = service(
        "ports: ['10.0.0.5:80-81:80-81', {target: 1, published: 2, host_ip: 10.0.0.6}, '0.0.0.0:5:5', "
        "'[2001:db8::1]:6:6', {target: 7, published: 7, host_ip: '::'}]"
    )
    assert [port["PublishedPort"] for port in spec["EndpointSpec"]["Ports"]] == [2, 5, 6, 7, 80, 81]
    labels = {key: value for key, value in spec["Labels"].items() if key.startswith("shoal.")}
    assert labels == {
        "shoal.publish.80/tcp": "10.0.0.5", "shoal.publish.81/tcp": "10.0.0.5",
        "shoal.publish.2/tcp": "10.0.0.6",
        "shoal.publish.6/tcp": "2001:db8::1", "shoal.publish.7/tcp": "::/0",
    }  # fmt: skip


def test_the_deploy_section() -> None:
    spec = service(
        """
deploy:
  replicas: 3
  endpoint_mode: dnsrr
  update_config: {delay: 2s, order: start-first, max_failure_ratio: 0.5}
  rollback_config: {parallelism: 0, failure_action: continue}
  restart_policy: {condition: on-failure, max_attempts: 3}
  placement:
    constraints: [node.role==worker]
    preferences: [{spread: node.labels.zone}]
    max_replicas_per_node: 1
  resources:
    limits: {cpus: '0.50', memory: 50M, pids: 7}
    reservations:
      memory: 20M
      generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]
"""
    )
    assert spec["Mode"] == {"Replicated": {"Replicas": 3}}
    assert spec["EndpointSpec"]["Mode"] == "dnsrr"
    assert spec["UpdateConfig"] == {
        "Parallelism": 1, "Delay": 2 * SECOND, "Order": "start-first", "MaxFailureRatio": 0.5,
        "FailureAction": "pause",
    }  # fmt: skip
    assert (spec["RollbackConfig"]["Parallelism"], spec["RollbackConfig"]["FailureAction"]) == (0, "continue")
    template = spec["TaskTemplate"]
    assert template["RestartPolicy"] == {"Condition": "on-failure", "MaxAttempts": 3}
    assert template["Placement"] == {
        "Constraints": ["node.role==worker"],
        "Preferences": [{"Spread": {"SpreadDescriptor": "node.labels.zone"}}],
        "MaxReplicas": 1,
    }
    assert template["Resources"] == {
        "Limits": {"NanoCPUs": 5 * 10**8, "MemoryBytes": 50 << 20, "Pids": 7},
        "Reservations": {
            "MemoryBytes": 20 << 20,
            "GenericResources": [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 2}}],
        },
    }


def test_networks() -> None:
    found = stack(
        """
services:
  a: {image: i, networks: {front: {aliases: [x]}, out: null}}
networks:
  front: {internal: true, ipam: {config: [{subnet: 10.1.0.0/24}]}, driver_opts: {k: 1}}
  out: {external: true, name: real}
  unused: {}
"""
    )
    assert list(found.networks) == ["s_front"]
    front = spec_json(found.networks["s_front"])
    assert front["IPAM"] == {"Config": [{"Subnet": "10.1.0.0/24"}]}
    assert front["Internal"]
    assert list(found.outside_networks) == ["real"]
    attachments = spec_json(found.services[0].spec.task_template.networks)
    assert attachments == [
        {"Target": "real", "Aliases": ["a"]}, {"Target": "s_front", "Aliases": ["x", "a"]},
    ]  # fmt: skip


def test_secrets_and_configs(tmp_path: Path) -> None:
    (tmp_path / "s.txt").write_bytes(b"\x00\xff")
    rest = """
secrets:
  one: {file: ./s.txt}
  two: {external: true, name: real}
configs:
  c: {content: hello, template_driver: golang}
"""
    found = container(
        "secrets: [one, {source: two, target: t, uid: '5', mode: 0400}]\nconfigs: [c]", rest, tmp_path
    )
    assert found["Secrets"] == [
        {"File": {"Name": "t", "UID": "5", "GID": "0", "Mode": 0o400}, "SecretID": "", "SecretName": "real"},
        {
            "File": {"Name": "one", "UID": "0", "GID": "0", "Mode": 0o444},
            "SecretID": "",
            "SecretName": "s_one",
        },
    ]
    text = f"services: {{a: {{image: i}}}}\n{rest}"
    loaded = stack(text, folder=tmp_path)
    assert loaded.secrets[0].spec is not None
    assert loaded.secrets[0].spec.data == "AP8="
    assert loaded.secrets[1].spec is None
    assert loaded.configs[0].spec is not None
    assert spec_json(loaded.configs[0].spec)["Templating"] == {"Name": "golang"}


def test_start_order_and_labels() -> None:
    found = stack(
        """
services:
  web:
    image: i
    depends_on: {db: {condition: service_healthy}, init: {condition: service_completed_successfully}}
  db: {image: i}
  init: {image: i, depends_on: [db]}
"""
    )
    assert [s.name for s in found.services] == ["db", "init", "web"]
    label = (found.services[2].spec.labels or {})["shoal.depends-on"]
    assert label == "db:service_healthy,init:service_completed_successfully"


def test_what_is_not_waited_for_is_not_in_the_label() -> None:
    found = stack(
        """
services:
  a: {image: i, depends_on: {b: {}, gone: {}, c: {restart: true, required: false}}}
  b: {image: i, depends_on: [a]}
  c: {image: i}
  d: {image: i, depends_on: [a], deploy: {labels: {shoal.depends-on: "c:service_healthy"}}}
"""
    )
    labels = {s.name: (s.spec.labels or {}).get("shoal.depends-on") for s in found.services}
    assert labels == {
        "a": "c:service_started:restart=true:required=false",
        "b": None,
        "c": None,
        "d": "c:service_healthy",
    }


def test_what_docker_s_stacks_ignore_is_said_in_labels() -> None:
    spec = service(
        """
privileged: true
ipc: host
pid: host
cgroup: private
shm_size: 64M
deploy: {labels: {shoal.container.shm-size: 1g}}
"""
    )
    assert {key: value for key, value in spec["Labels"].items() if "container" in key} == {
        "shoal.container.privileged": "true",
        "shoal.container.ipc": "host",
        "shoal.container.pid": "host",
        "shoal.container.cgroupns": "private",
        "shoal.container.shm-size": "1g",
    }
    assert "shoal.container.privileged" not in service("privileged: false")["Labels"]


@pytest.mark.parametrize(
    ("fields", "device", "gpus"),
    [
        (
            "devices: ['/dev/fuse:/dev/fuse:rw', vendor.com/class=x]",
            "/dev/fuse:/dev/fuse:rw,vendor.com/class=x",
            None,
        ),
        ("devices: [{source: /dev/a, target: /dev/b, permissions: r}]", "/dev/a:/dev/b:r", None),
        ("gpus: all", None, "all"),
        ("gpus: [{count: 2}]", None, "device=0,1"),
        ("gpus: [{count: 0}]", None, None),
        ("gpus: [{driver: nvidia, device_ids: ['3']}]", "nvidia.com/gpu=3", None),
    ],
)
def test_devices(fields: str, device: str | None, gpus: str | None) -> None:
    found = service(fields)["Labels"]
    assert (found.get("shoal.container.device"), found.get("shoal.container.gpus")) == (device, gpus)


def test_devices_that_are_reserved_as_for_docker_compose() -> None:
    found = service(
        """
deploy:
  resources:
    reservations:
      devices:
        - {driver: nvidia, count: all, capabilities: [gpu]}
        - {driver: cdi, device_ids: [vendor.com/class=x]}
"""
    )
    assert found["Labels"]["shoal.container.device"] == "nvidia.com/gpu=all,vendor.com/class=x"


def test_namespaces_of_other_containers_are_ignored() -> None:
    found = stack("services: {a: {image: i, ipc: shareable, pid: 'service:b'}}")
    assert found.warnings == ("a.yml:1: services.a: ignored in a cluster: ipc, pid",)
    assert not [key for key in found.services[0].spec.labels or {} if "container" in key]


def test_hooks() -> None:
    spec = service(
        """
post_start: [{command: /bin/warm --up, user: root}]
pre_stop:
  - command: [sh, -c, "echo bye"]
    environment: [A=1]
    working_dir: /tmp
"""
    )
    assert container_options(spec["Labels"]) == ContainerOptions(
        post_start=(Hook(("/bin/warm", "--up"), user="root"),),
        pre_stop=(Hook(("sh", "-c", "echo bye"), working_dir="/tmp", environment={"A": "1"}),),
    )


def test_readiness_has_a_key_that_compose_leaves_alone() -> None:
    spec = service("x-shoal-ready: {http: 8080/ready, retries: 2}")
    assert readiness(spec["Labels"]) == Readiness(port=8080, path="/ready", retries=2)
    with pytest.raises(ComposeError, match=r"shoal\.ready\.http: 'no page' is no page"):
        service("x-shoal-ready: {http: no page}")


@pytest.mark.parametrize(
    ("written", "meant"),
    [("own", "s_own"), ("named", "other"), ("outer", "outer"), ("s_own", "s_own"), ("off", "off")],
)
def test_a_route_finds_the_files_secret_by_its_key(written: str, meant: str) -> None:
    secrets = (
        "secrets: {own: {content: a}, named: {content: a, name: other}, outer: {external: true}, "
        "'off': {content: a}}"
    )
    routes = f"host: a.test, port: 80, tls: '{written}', x: {{path: /x, password: '{written}'}}"
    labels = service(f"x-shoal: {{http: {{{routes}}}}}", secrets)["Labels"]
    assert (labels["shoal.http.tls"], labels["shoal.http.x.password"]) == (meant, meant)
    plain = f"shoal.http.host: a.test, shoal.http.port: '80', shoal.http.tls: '{written}'"
    assert service(f"deploy: {{labels: {{{plain}}}}}", secrets)["Labels"]["shoal.http.tls"] == written
