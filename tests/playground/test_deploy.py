"""`shoal deploy` goes on after Ctrl-C, keeps a second deployment out, and stops at a canary."""

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.cluster import Cluster, Json, eventually
from tests.support.shoal_command import attempt, shoal

pytestmark = pytest.mark.playground

OPTIONS = ("--yes", "--json", "--resolve-image=never", "--timeout=1m")


def write(folder: Path, **services: Json) -> str:
    """Save a project whose services sleep unless they have a command, and return its file."""
    usual = {"image": "busybox", "command": "sleep infinity", "stop_signal": "SIGKILL"}
    folder.mkdir(exist_ok=True)
    content = {"name": "app", "services": {name: usual | own for name, own in services.items()}}
    (folder / "compose.yml").write_text(json.dumps(content))
    return str(folder / "compose.yml")


def deploy(cluster: Cluster, file: str, *words: str) -> tuple[int, Json]:
    done = attempt(cluster, "deploy", "-f", file, *OPTIONS, *words)
    return done.returncode, json.loads(done.stdout)


def test_an_interrupted_deployment_goes_on_and_keeps_others_out(cluster: Cluster, tmp_path: Path) -> None:
    migrate = {"command": "sh -c 'until [ -e /go ]; do sleep 0.1; done'"}
    after = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}, "ports": ["8080:80"]}
    file = write(tmp_path / "one", migrate=migrate, web=after)
    host = cluster.playground.host("host1").docker_host
    command = [sys.executable, "-m", "shoal", "-H", host, "deploy", "-f", file, *OPTIONS]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as first:
        try:
            eventually("the migration exists", lambda: "app_migrate" in cluster.docker("service", "ls"))
            (task,) = eventually(
                "it runs",
                lambda: [t for t in cluster.tasks("app_migrate") if t["Status"]["State"] == "running"],
            )
            code, second = deploy(cluster, file)
            assert code == 1, second
            assert "is being deployed by" in second["Error"], second
        finally:
            first.send_signal(signal.SIGINT)
        assert json.loads(first.communicate()[0])["Status"] == "interrupted"
    assert first.returncode == 130
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    cluster.attempt("exec", container, "touch", "/go", host=cluster.host_of(task))
    code, result = deploy(cluster, file)
    assert (code, result["Status"]) == (0, "deployed"), result
    assert [each["URL"] for each in result["Addresses"]] == [f"tcp://{cluster.address('host1')}:8080"]
    assert [each["ID"] for each in cluster.tasks("app_migrate")] == [task["ID"]]

    version = cluster.inspect("service", "app_web")["Version"]
    assert deploy(cluster, file)[1]["Status"] == "unchanged"
    code, other = deploy(cluster, write(tmp_path / "two", wiki={}), "--prune")
    assert code == 1, other
    assert "seems to belong to another project" in other["Error"], other
    assert cluster.inspect("service", "app_web")["Version"] == version


def test_it_takes_over_a_stack_and_stops_at_a_canary(cluster: Cluster, tmp_path: Path) -> None:
    web: Json = {"restart": "always", "deploy": {"replicas": 2}, "x-shoal": {"release": {"canary": 1}}}
    file = write(tmp_path, web=web, old={}, debug={})
    shoal(cluster, "stack", "deploy", "--resolve-image=never", file, "app")
    cluster.running("app_web", 2)
    web |= {"environment": {"VERSION": "2"}}
    file = write(tmp_path, web=web, debug={"profiles": ["debug"]})
    code, result = deploy(cluster, file)
    assert (code, result["Status"]) == (4, "canary"), result
    assert result["Next"][0] == "shoal canary promote app_web"
    assert [note.split()[1] for note in result["Notes"] if "--prune" in note] == ["app_old"]
    after = {"depends_on": ["web"]}
    file = write(tmp_path, web=web, debug={"profiles": ["debug"]}, later=after)
    code, result = deploy(cluster, file, "--prune")
    assert code == 4, result
    assert "deploy the remaining services" in result["Error"], result
    # The stack has become safe, so it prunes only after the canary's promotion.
    names = cluster.docker("service", "ls", "--format", "{{.Name}}").split()
    assert names == ["app_debug", "app_old", "app_web"]


def test_it_warns_when_a_local_tag_names_a_new_image(cluster: Cluster, tmp_path: Path) -> None:
    cluster.docker("tag", "busybox", "local-app")
    here = {"placement": {"constraints": ["node.hostname==host1"]}}
    file = write(tmp_path, web={"image": "local-app", "deploy": here})
    assert deploy(cluster, file, "--detach")[0] == 0
    (task,) = cluster.running("app_web", 1)
    assert deploy(cluster, file)[1]["Warnings"] == []
    cluster.docker(
        "commit", "--change=ENV NEW=1", task["Status"]["ContainerStatus"]["ContainerID"], "local-app"
    )
    (warning,) = deploy(cluster, file)[1]["Warnings"]
    assert warning.endswith(" service update --force app_web`")
    shoal(cluster, "service", "update", "--force", "app_web")
    assert "NEW=1" in cluster.container(cluster.running("app_web", 1)[0])["Config"]["Env"]
    assert deploy(cluster, file, "--dry-run")[1]["Warnings"] == []


def test_bound_files_are_writable_and_edits_are_set_aside(cluster: Cluster, tmp_path: Path) -> None:
    entrypoint = (
        "sh -ec 'chown -R 7:7 /config /one; sed -i s/shipped/edited/ /config/app.ini; echo more >>/one; "
        "cat /config/* /one; echo done; exec sleep infinity'"
    )
    web = {"command": entrypoint, "volumes": ["./config:/config", "./one:/one"]}
    file = Path(write(tmp_path, web=web))
    file.write_text(json.dumps(json.loads(file.read_text()) | {"x-shoal": {"defaults": "safe"}}))
    (tmp_path / "config").mkdir()
    (tmp_path / "one").write_text("one\n")
    for version in (1, 2):
        (tmp_path / "config/app.ini").write_text(f"shipped {version}\n")
        code, result = deploy(cluster, str(file), "--replace-files")
        assert code == 0, result
    (task,) = [each for each in cluster.tasks("app_web") if each["DesiredState"] == "running"]

    def log() -> str:
        done = cluster.attempt("service", "logs", "--raw", task["ID"])
        return done.stdout + done.stderr

    eventually("the entrypoint is done", lambda: "done" in log())
    assert "edited 2\nedited 1\none\nmore\nmore\ndone\n" in log()  # the unchanged file keeps its edits
    assert "shoal: /config/app.ini was written in the volume, and is now app.ini.set-aside" in log()
    removed = attempt(cluster, "stack", "rm", "--volumes", "--yes", "app")  # frees the name for other tests
    assert removed.returncode == 0, removed.stderr


def test_a_bad_release_of_a_plain_file_is_rolled_back_while_the_good_one_serves(
    cluster: Cluster, tmp_path: Path
) -> None:
    def release(script: str, *arguments: str) -> tuple[int, Json]:
        (tmp_path / "Dockerfile").write_text("FROM busybox\nCOPY run /www/\n")
        (tmp_path / "run").write_text(script)
        web = {"build": ".", "image": "web", "command": "sh /www/run", "ports": ["8081:80"]}
        return deploy(cluster, write(tmp_path, web=web), *arguments)

    good = "exec httpd -f -h /www"
    started = release(good, "--detach")[1]
    assert started["Status"] == "started", started
    code, result = release(good)
    assert (code, result["Release"]) == (0, started["Release"]), result
    (task,) = cluster.running("app_web", 1)
    code, result = release("echo no database; exit 7")
    assert (code, result["Status"], result["Release"]) == (3, "rolled-back", started["Release"] + 1), result
    assert result["Failures"][0]["Log"] == ["no database"]
    assert "Running (responses not checked): app_web with 1 of 1 tasks." in result["Error"]
    assert [each["ID"] for each in cluster.running("app_web", 1)] == [task["ID"]]
    assert cluster.fetch("host1", 8081, "/run").strip() == good
