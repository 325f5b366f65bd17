"""What the keys of a Compose project become in a cluster, and which are refused."""

import base64
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.api.spec_json import spec_json
from cluster.errors import InvalidArgument
from cluster.extensions.container import ContainerOptions, container_options
from cluster.spec import ReplicatedMode, ServiceMode
from cluster.validation.size import check_service_size
from shoal.compose.project.loading import load_project
from shoal.compose.project.variables import parse_env, substitute
from shoal.compose.syntax.node import Remarks
from shoal.deploy.restarts import restart_notes
from tests.unit.stack.project_folder import Folder, files, mounts


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    return Folder(tmp_path)


def test_limits_move_under_deploy(folder: Folder) -> None:
    web = "cpu_quota: 50000, mem_limit: 1g, memswap_limit: 3g, mem_reservation: 64m, pids_limit: 9"
    assert folder.task(web)["Resources"] == {
        "Limits": {"NanoCPUs": 500_000_000, "MemoryBytes": 1 << 30, "Pids": 9},
        "Reservations": {"MemoryBytes": 64 << 20},
        "SwapBytes": 2 << 30,
    }
    assert (
        "compose.yaml:2: services.web.mem_limit: becomes deploy.resources.limits.memory"
        in folder.load(web).notes
    )
    assert folder.specs("scale: 0")["web"]["Mode"] == {"Replicated": {"Replicas": 0}}


@pytest.mark.parametrize(
    ("web", "condition"), [("", "none"), ("restart: no", "none"), ("restart: unless-stopped", "any")]
)
def test_a_service_restarts_only_if_it_says_so(folder: Folder, web: str, condition: str) -> None:
    assert folder.task(web)["RestartPolicy"]["Condition"] == condition
    assert len(list(restart_notes(folder.load(web).stack({}), (), safe=False))) == (not web)


def test_a_file_may_ask_for_its_defaults(folder: Folder) -> None:
    assert folder.load("").defaults == ""
    for word in ("safe", "plain"):
        project = folder.load("restart: always", f"x-shoal: {{defaults: {word}}}\n")
        assert (project.defaults, project.notes) == (word, ())
    refusal = folder.refusal("", "x-shoal: {defaults: save}\n")
    assert refusal == "compose.yaml:3: x-shoal.defaults: 'save' is not one of safe, plain"
    assert "has no effect here" in folder.load("", "x-shoal: {default: safe}\n").notes[0]


def test_with_safe_defaults_a_lost_node_and_the_scale_are_the_clusters_matter(folder: Folder) -> None:
    folder.safe = True
    (note,) = restart_notes(folder.load("").stack({}), (), safe=True)
    assert "a task that exits is not replaced" in note
    mode = folder.load("").stack({}).services[0].spec.mode
    assert mode == ServiceMode(replicated=ReplicatedMode(replicas=None))


def test_every_name_of_a_container_reaches_its_service(folder: Folder) -> None:
    specs = folder.specs("links: ['db:sql']", "  db: {image: b, container_name: my-db, hostname: db.lan}\n")
    assert set(specs["db"]["TaskTemplate"]["Networks"][0]["Aliases"]) == {"db", "my-db", "db.lan", "sql"}
    assert list(specs) == ["db", "web"]


def test_the_hosts_network_has_no_ports_or_aliases(folder: Folder) -> None:
    spec = folder.specs("network_mode: host, ports: ['80:80'], container_name: w")["web"]
    assert spec["TaskTemplate"]["Networks"] == [{"Target": "host"}]
    assert "Ports" not in spec["EndpointSpec"]


def test_a_bridge_becomes_an_overlay(folder: Folder) -> None:
    stack = folder.load("networks: [n]", "networks: {n: {driver: bridge}}").stack({})
    assert stack.networks["p_n"].driver == "overlay"


def test_ports_keep_all_their_addresses(folder: Folder) -> None:
    spec = folder.specs("ports: ['127.0.0.1:80:80', '[::1]:80:80', '90-99:90', '[::]:90:90']")["web"]
    assert [port["PublishedPort"] for port in spec["EndpointSpec"]["Ports"]] == [80, 90]
    assert {k: v for k, v in spec["Labels"].items() if "publish" in k} == {
        "shoal.publish.80/tcp": "127.0.0.1,::1"
    }


def test_security_options_and_the_platform_count(folder: Folder) -> None:
    task = folder.task(
        "security_opt: ['no-new-privileges:true', seccomp=unconfined], platform: linux/arm64/v8"
    )
    privileges = task["ContainerSpec"]["Privileges"]
    assert (privileges["NoNewPrivileges"], privileges["Seccomp"]) == (True, {"Mode": "unconfined"})
    assert task["Placement"]["Constraints"] == ["node.platform.arch==arm64"]


@pytest.mark.parametrize(("policy", "resolve"), [("daily", "always"), ("never", "never"), ("missing", "")])
def test_the_pull_policy_says_when_a_tag_is_resolved(folder: Folder, policy: str, resolve: str) -> None:
    assert folder.load(f"pull_policy: {policy}").stack({}).services[0].resolve == resolve


def test_an_empty_entrypoint_drops_the_images(folder: Folder) -> None:
    container = folder.task("entrypoint: [], command: run it")["ContainerSpec"]
    assert (container["Command"], container.get("Args")) == (["run", "it"], None)


def test_bound_files_travel_byte_for_byte(folder: Folder) -> None:
    folder.write("conf/a.png", b"\xff\0\r\n")
    folder.write("conf/sub/run", b"#!/bin/sh", 0o755)
    folder.write("conf/.gitkeep", b"")
    folder.write("key", b"private", 0o600)
    web = "volumes: ['./conf:/etc/app:ro', './key:/key']"
    task, stack = folder.task(web), folder.load(web).stack({})
    assert files(task) == {"/etc/app/a.png": 0o444, "/etc/app/sub/run": 0o555}
    assert files(task, "Secrets") == {"/key": 0o400}
    assert mounts(task) == [("tmpfs", "", "/etc/app")]
    assert base64.b64decode(spec_json(stack.configs[0].spec)["Data"]) == b"\xff\0\r\n"


def test_a_data_folder_is_the_same_volume_whatever_it_holds(folder: Folder) -> None:
    web, volume = "volumes: ['./my/data:/data']", [("volume", "p_bind.my.data", "/data")]
    assert mounts(folder.task(web)) == volume
    folder.write("my/data/settings", b"a")
    assert mounts(folder.task(web)) == volume
    assert files(folder.task(web)) == {"/data/settings": 0o444}
    folder.write("my/data/store", b"SQLite format 3\0")
    assert "my/data holds data (store)" in folder.refusal(web)


def test_different_folders_get_different_volumes(folder: Folder) -> None:
    paths = ["./a/b", "./a.b", "./a-b", "./a b", "~/a/b", "../a/b"]
    task = folder.task(f"volumes: {[f'{path}:/{number}' for number, path in enumerate(paths)]}")
    assert len({source for _, source, _ in mounts(task)}) == len(paths)


def test_a_deeper_mount_hides_files(folder: Folder) -> None:
    folder.write("app/main", b"a")
    folder.write("app/modules/large", bytes(2 << 20))
    task = folder.task("volumes: ['./app:/app', /app/modules]")
    assert list(files(task)) == ["/app/main"]
    assert ("volume", "p_web.app.modules.{{.Task.Slot}}", "/app/modules") in mounts(task)


def test_a_link_out_of_a_bound_folder_does_not_travel(folder: Folder) -> None:
    folder.write("outside", b"a")
    folder.write("conf/a", b"a")
    (folder.path / "conf/link").symlink_to("../outside")
    assert "conf contains the link link" in folder.refusal("volumes: ['./conf:/conf']")


def test_a_nodes_path_is_created_only_if_the_file_says_so(folder: Folder) -> None:
    long = "{type: bind, source: /srv/b, target: /b, bind: {create_host_path: true}}"
    first, second = folder.task(f"volumes: ['/srv/a:/a', {long}]")["ContainerSpec"]["Mounts"]
    assert (first.get("BindOptions"), second["BindOptions"]) == (None, {"CreateMountpoint": True})


def test_services_that_share_local_volumes_form_groups(folder: Folder) -> None:
    more = """
  a: {image: a, volumes: ['one:/1', './two:/2']}
  b: {image: a, volumes_from: ['web:ro']}
  many: {image: a, scale: 2, volumes: ['own:/1']}
  apart: {image: a, scale: 2, volumes: ['nfs:/1', /own]}
  other: {image: a, volumes: ['nfs:/1']}
volumes: {one: , own: , nfs: {driver_opts: {type: nfs, o: addr=nas, device: ':/a'}}}
"""
    specs = folder.specs("volumes: ['./two:/2']", more)
    groups = {name: spec["Labels"].get("shoal.affinity") for name, spec in specs.items()}
    assert groups == {"a": "a", "b": "a", "web": "a", "many": "many", "apart": None, "other": None}


@pytest.mark.parametrize(
    ("web", "more", "words"),
    [
        ("uts: host", "", "uts: this is not supported in a cluster"),
        ("cpuset: 3-1", "", "cpuset: '3-1' names no CPUs"),
        ("cpu_shares: -5", "", "cpu_shares: '-5' is no CPU weight"),
        ("device_cgroup_rules: [c 1]", "", "device_cgroup_rules: 'c 1' is no device rule"),
        ("userns_mode: keep-id", "", "userns_mode: "),
        ("pid: 'container:a'", "", "pid: a task can use only its own namespace"),
        ("security_opt: [apparmor=mine]", "", "security_opt: 'apparmor=mine' is not supported"),
        ("ports: ['127.0.0.1::80']", "", "ports[0]: a port with a host IP address requires"),
        ("volumes: ['./nginx.conf:/a']", "", "volumes[0]: nginx.conf does not exist"),
        ("volumes: ['./empty:/a']", "", "volumes[0]: empty is empty"),
        ("volumes: ['./many:/a']", "", "volumes[0]: many has more than 100 files"),
        ("dns: 10.0.0.2, networks: {default: {ipv4_address: 10.0.0.2}}", "", "service web uses this one"),
        ("gpus: [{options: {a: b}}]", "", "options: a service's devices take no options"),
        ("build: {ssh: [default]}", "", "build.ssh: this build setting is not supported"),
    ],
)
def test_what_has_no_translation_is_refused(folder: Folder, web: str, more: str, words: str) -> None:
    folder.write("empty", b"")
    for number in range(101 * ("many" in web)):
        folder.write(f"many/{number}", b"a")
    refusal = folder.refusal(web, more)
    assert refusal.startswith("compose.yaml:2: services.web.")
    assert words in refusal


def test_a_builds_secret_is_no_secret_of_the_stack(folder: Folder) -> None:
    folder.write("token", b"abc")
    folder.write("src/Dockerfile", b"FROM scratch")
    project = folder.load("build: {context: src, secrets: [t]}", "secrets: {t: {file: token}}")
    assert (project.builds["web"].context, project.builds["web"].secrets) == (
        folder.path / "src",
        {"t": b"abc"},
    )
    assert project.stack({"web": "built"}).secrets == ()


def test_an_image_that_one_service_builds_is_not_pulled_for_another(folder: Folder) -> None:
    more = "  worker: {image: 'a:latest'}\n  pulled: {image: b, build: ., pull_policy: always}"
    folder.write("src/dockerfile", b"FROM scratch")
    builds = folder.load("build: src", more).builds
    assert {name: build.context.name for name, build in builds.items()} == {"web": "src", "worker": "src"}


@pytest.mark.parametrize("name", ["Caf\u00e9 1", "Cafe\u0301 1"])
def test_a_folder_gives_one_name_however_its_accents_are_stored(folder: Folder, name: str) -> None:
    folder.write(f"{name}/compose.yaml", b"services: {a: {image: a}}")
    assert load_project(folder.path / name, environ={}).name == "caf1"


def test_shoals_options_merge_however_they_are_nested(folder: Folder) -> None:
    over = b"services: {web: {x-shoal: {scale.max: 5, priority: null, secret-env: {B: two}}}}"
    folder.write("compose.override.yaml", over)
    web = "mem_limit: 1g, secrets: [one, two], "
    web += "x-shoal: {priority: 1, scale: {max: 3, memory: 50%}, secret-env: {A: one}}"
    labels = folder.specs(web, "secrets: {one: {content: a}, two: {content: b}}")["web"]["Labels"]
    assert {key: value for key, value in labels.items() if key.startswith("shoal.")} == {
        "shoal.scale.max": "5",
        "shoal.scale.memory": "50%",
        "shoal.secret-env": "A=one,B=two",
    }


@settings(max_examples=200, deadline=None)
@given(st.text("aA${}:-+?\\\"' #=\n\t"))
def test_quoted_texts_come_back_and_others_never_crash(text: str) -> None:
    assert substitute(text.replace("$", "$$"), {}, print) == text
    quoted = text.replace("\\", "\\\\").replace('"', '\\"').replace("$", "\\$")
    assert parse_env(f'A="{quoted}"\nB=1', "f", {}, Remarks()) == {"A": text, "B": "1"}
    try:
        parse_env(text, "f", {"a": "1"}, Remarks())
    except InvalidArgument as error:
        assert str(error).startswith("f:")  # noqa: PT017


@pytest.mark.parametrize(
    ("word", "condition"), [("always", "any"), ("unless-stopped", "any"), ("no", "none")]
)
def test_a_restart_policy_takes_the_words_of_restart(folder: Folder, word: str, condition: str) -> None:
    task = folder.task(f"deploy: {{restart_policy: {{condition: {word}}}}}")
    assert task["RestartPolicy"]["Condition"] == condition


@pytest.mark.parametrize("url", ["git@git.test:a/app.git", "https://ann:pw@git.test/a/app.git#v1:docker"])
def test_a_context_may_be_a_git_repository(folder: Folder, url: str) -> None:
    assert folder.load(f"build: '{url}'").builds["web"].repository == url
    folder.write("Dockerfile", b"FROM scratch")
    build = folder.load(f"build: {{additional_contexts: {{lib: '{url}'}}}}").builds["web"]
    assert (build.context, build.repository, build.additional_contexts) == (folder.path, "", {"lib": url})


@pytest.mark.parametrize(
    ("context", "advice"),
    [
        ("https://git.test/app.tar.gz", "unpack an archive into the project"),
        ("https://git.test/app", "end a repository's URL with .git"),
        ("https://ann:pw@git.test/app.git#-x", "https://xxxxx@git.test/app.git#-x names no repository"),
    ],
)
def test_another_remote_context_is_refused(folder: Folder, context: str, advice: str) -> None:
    assert advice in folder.refusal(f"build: '{context}'")


@pytest.mark.parametrize(
    ("env_file", "named", "warned"),
    [
        (".env", [".env.staging"], True),
        ("[{path: ./.env}]", [".env.staging"], True),
        (".env", [], False),
        (".env", [".env", ".env.staging"], False),
        ("[.env, .env.staging]", [".env.staging"], False),
        ("'${ENV_FILE:-.env}'", [".env.staging"], False),
    ],
)
def test_a_service_that_reads_the_replaced_env_file_gets_a_warning(
    folder: Folder, env_file: str, named: list[str], warned: bool
) -> None:
    folder.write(".env", b"DB=production")
    folder.write(".env.staging", b"DB=staging\nENV_FILE=.env.staging")
    folder.load(f"env_file: {env_file}")
    warnings = load_project(folder.path, name="p", env_files=named, environ={}).warnings
    assert ["web still gets the variables of .env" in each for each in warnings] == [True] * warned


@pytest.mark.parametrize(
    ("web", "app", "warned"),
    [
        ("ports: ['80:80']", "", True),
        ("ports: ['80:80'], x-shoal: {affinity: web}", "", True),
        ("ports: ['80:80'], x-shoal: {affinity: web}", "x-shoal: {affinity: web}", False),
        ("ports: ['80:80'], command: [--providers.swarm]", "", False),
        ("", "", False),
    ],
)
def test_a_proxy_that_reads_the_socket_is_to_share_its_node(
    folder: Folder, web: str, app: str, warned: bool
) -> None:
    socket = "volumes: ['/var/run/docker.sock:/tmp/docker.sock:ro']"
    warnings = folder.load(f"{socket}, {web}", f"  app: {{image: a, {app}}}\n").warnings
    assert [each.endswith("`x-shoal: {affinity: web}`") for each in warnings] == [True] * warned


@pytest.mark.parametrize(
    ("mount", "advice"),
    [
        ("{type: bind, source: /srv/a, target: /a}", "create_host_path: true"),
        ("'/var/lib/docker/:/a:ro'", "docker-root="),
    ],
)
def test_a_nodes_path_is_noted_with_how_to_get_it(folder: Folder, mount: str, advice: str) -> None:
    (note,) = folder.load(f"restart: always, volumes: [{mount}]").notes
    assert advice in note


def test_too_many_ports_are_refused_with_a_number_that_fits(folder: Folder) -> None:
    def check(count: int) -> None:
        ports = f"49152-{49151 + count}"
        (service,) = folder.load(f"ports: ['{ports}:{ports}/udp']").stack({}).services
        check_service_size(service.spec)

    with pytest.raises(InvalidArgument, match=r"Publish at most 2500 ports.*network_mode: host"):
        check(4000)
    check(2500)


def test_the_empty_profile_is_active_unless_another_is_selected(folder: Folder) -> None:
    assert folder.load("profiles: ['', dev]", "  db: {image: b, profiles: [other]}").inactive == ("db",)
    assert load_project(folder.path, name="p", profiles=["other"], environ={}).inactive == ("web",)


def test_keys_without_a_field_in_swarm_become_container_options(folder: Folder) -> None:
    web = (
        "cpu_shares: 90, cpuset: '0,2-3', device_cgroup_rules: ['c 189:* rmw', 'b 7:1 r'], userns_mode: host"
    )
    assert container_options(folder.specs(web)["web"]["Labels"]) == ContainerOptions(
        cpu_shares=90, cpuset_cpus="0,2-3", device_cgroup_rule=("c 189:* rmw", "b 7:1 r"), userns="host"
    )
    assert folder.specs("cpu_shares: 1024, cpuset: '', userns_mode: ''") == folder.specs("")
