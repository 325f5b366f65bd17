"""`docker build` by BuildKit's protocol: the docker command's own client, and its plugin buildx."""

import hashlib
import io
import json
import os
import subprocess
import sys
import tarfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.builds.generated import recorded
from tests.builds.generated.engine import Engine
from tests.builds.generated.verdicts import verdict
from tests.builds.shape import base
from tests.builds.steps import FILES, STEPS
from tests.support.buildx import buildx
from tests.support.cluster import Cluster, docker_cli, eventually, playground
from tests.support.repositories import repository

pytestmark = pytest.mark.playground

SECRET = "of-the-client-alone"


@pytest.fixture(scope="module")
def engine(docker_command: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with playground(hosts=1, managers=0) as cluster:
        cluster.load(base(tmp_path_factory.mktemp("images")))
        yield cluster


@pytest.fixture(params=["docker's own client", "buildx"])
def build(request: pytest.FixtureRequest, engine: Cluster, tmp_path: Path) -> "Build":
    """Builds in one of two ways."""
    configuration = tmp_path / "configuration"
    (configuration / "cli-plugins").mkdir(parents=True)
    words = ["build"]
    if request.param == "buildx":
        if (plugin := buildx()) is None:
            pytest.skip("there is no buildx")
        (configuration / "cli-plugins" / "docker-buildx").symlink_to(plugin)
        words = ["buildx", "build"]
    else:
        version = engine.docker("version", "--format", "{{.Client.Version}}")
        if int(version.split(".")[0]) >= 23:
            pytest.skip("this docker command builds only by its plugin")
    return Build(engine, words, configuration)


class Build:
    """The docker command's build."""

    def __init__(self, engine: Cluster, words: list[str], configuration: Path) -> None:
        self.words = [
            docker_cli() or "docker",
            "--host",
            engine.playground.host("host1").docker_host,
            *words,
        ]
        self._environment = {**os.environ, "DOCKER_BUILDKIT": "1", "DOCKER_CONFIG": str(configuration)}

    def __call__(self, *words: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        return self._run([*self.words, "--progress=plain", *words], stdin)

    def history(self, *words: str) -> subprocess.CompletedProcess[bytes]:
        """`docker buildx history`."""
        return self._run([*self.words[:-1], "history", *words], b"")

    def bake(self, *words: str) -> subprocess.CompletedProcess[bytes]:
        """Run `docker buildx bake`."""
        return self._run([*self.words[:-1], "bake", *words], b"")

    def _run(self, words: list[str], stdin: bytes) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(
            words,
            input=stdin,
            env=self._environment,
            capture_output=True,
            timeout=100,
            check=False,
        )


def context(folder: Path, dockerfile: str) -> str:
    """A context with a file that is used, and one that is ignored."""
    folder.mkdir()
    (folder / "Dockerfile").write_text(dockerfile)
    (folder / "used").write_text("used\n")
    (folder / "ignored").write_text("ignored\n")
    (folder / ".dockerignore").write_text("ignored\n")
    return str(folder)


def test_a_folder_with_secrets(engine: Cluster, build: Build, tmp_path: Path) -> None:
    path = context(
        tmp_path / "context",
        "FROM busybox AS test\nRUN exit 1\nFROM busybox\nARG WORD\nCOPY . /files\n"
        "RUN --mount=type=secret,id=key wc -c /run/secrets/key > /size; echo $WORD > /word\n",
    )
    secret = tmp_path / "secret"
    secret.write_text(SECRET)
    done = build("-t", "made:1", "--build-arg", "WORD=hello", "--secret", f"id=key,src={secret}", path)
    assert done.returncode == 0, done.stderr
    shown = engine.docker("run", "--rm", "made:1", "sh", "-c", "ls /files /run; cat /size /word")
    assert shown.splitlines() == [
        *("/files:", "Dockerfile", "used", "", "/run:"),
        f"{len(SECRET)} /run/secrets/key",
        "hello",
    ]
    data = engine.playground.host("host1").data
    assert subprocess.run(["grep", "-rlF", SECRET, data], capture_output=True, check=False).stdout == b""
    again = build("-t", "made:2", "--build-arg", "WORD=hello", "--secret", f"id=key,src={secret}", path)
    assert again.stderr.count(b"CACHED") == 2
    assert engine.client().images.get("made:1").id == engine.client().images.get("made:2").id


def test_a_secret_variable_reaches_no_disk(engine: Cluster, build: Build, tmp_path: Path) -> None:
    path = context(
        tmp_path / "context",
        f"FROM busybox\nRUN --mount=type=secret,id=key,env=KEY test ${{#KEY}} = {len(SECRET)} && "
        "touch /began && until test -e /go; do sleep 0.1; done\n",
    )
    (tmp_path / "secret").write_text(SECRET)
    data = engine.playground.host("host1").data
    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(build, "--no-cache", f"--secret=id=key,src={tmp_path / 'secret'}", path)
        eventually("the command runs", lambda: done.done() or any(data.glob("containers/*/upper/began")))
        assert not done.done(), done.result().stderr
        step = next(data.glob("containers/*/upper/began")).parents[1].name
        try:
            assert SECRET not in engine.docker("inspect", step)
            search = f"find {data.parent} -xdev -type f -exec grep -lF {SECRET} {{}} +"
            assert not engine.playground.run("host1", ["sh", "-c", search]).stdout
        finally:
            engine.client().api.exec_start(
                engine.client().api.exec_create(step, ["touch", "/go"]), detach=True
            )
        assert done.result().returncode == 0, done.result().stderr


def test_mount_parents_are_not_sticky(engine: Cluster, build: Build, tmp_path: Path) -> None:
    mounts = "--mount=type=cache,target=/a/cache --mount=type=tmpfs,target=/b/c/tmp"
    path = context(tmp_path / "context", f"FROM busybox\nRUN {mounts} touch /a/k /b/c/k\n")
    assert build("-t", "parents", path).returncode == 0
    shown = engine.docker(
        "run", "--rm", "--tmpfs=/d/tmp", "parents", "stat", "-c%a", "/a", "/b", "/b/c", "/d"
    )
    assert shown.split() == ["755"] * 4


def test_no_cache_sees_a_change_of_equal_size_and_time(engine: Cluster, build: Build, tmp_path: Path) -> None:
    path = context(tmp_path / "context", "FROM busybox\nCOPY used /used\n")
    for text, flags in (("1", ()), ("2", ("--no-cache",)), ("2", ())):
        Path(path, "used").write_text(text)
        os.utime(Path(path, "used"), (1000, 1000))
        assert build("-t", "same", *flags, path).returncode == 0
        assert engine.docker("run", "--rm", "same", "cat", "/used").strip() == text
    other = context(tmp_path / "other", "FROM busybox\nCOPY used /used\n")
    Path(other, "used").write_text("3")
    os.utime(Path(other, "used"), (1000, 1000))
    assert build("-t", "same", other).returncode == 0
    assert engine.docker("run", "--rm", "same", "cat", "/used").strip() == "3"


def test_files_go_to_the_client(engine: Cluster, build: Build, tmp_path: Path) -> None:
    path = context(
        tmp_path / "context",
        "FROM busybox AS made\nRUN mkdir -p /out/sub && echo new > /out/sub/file\n"
        "RUN ln /out/sub/file /out/twin && ln -s sub /out/link && chmod 4711 /out/twin\n"
        "FROM scratch\nCOPY --from=made /out /\nCOPY used /\n",
    )
    before = engine.docker("images", "-aq")
    done = build("--output", str(tmp_path / "out"), path)
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "out/sub/file").read_text() == "new\n"
    assert (tmp_path / "out/twin").samefile(tmp_path / "out/sub/file")
    assert (tmp_path / "out/twin").stat().st_mode & 0o7777 == 0o4711
    assert (tmp_path / "out/link").readlink() == Path("sub")
    done = build("--output", "type=tar,dest=-", path)
    assert done.returncode == 0, done.stderr
    with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
        assert sorted(archive.getnames()) == ["link", "sub", "sub/file", "twin", "used"]
    assert engine.docker("images", "-aq") == before


def test_a_result_goes_to_several_places(engine: Cluster, build: Build, tmp_path: Path) -> None:
    if "buildx" not in build.words:
        pytest.skip("only buildx takes several outputs")
    path = context(tmp_path / "context", "FROM busybox\nCOPY used /\n")
    outputs = [
        f"type=tar,dest={tmp_path}/files.tar",
        "type=image,name=many:1",
        f"type=local,dest={tmp_path}/out",
    ]
    done = build(*(f"--output={each}" for each in outputs), path)
    assert done.returncode == 0, done.stderr
    with tarfile.open(tmp_path / "files.tar") as archive:
        assert "used" in archive.getnames()
    assert (tmp_path / "out/used").read_text() == "used\n"
    assert engine.docker("run", "--rm", "many:1", "cat", "/used") == "used"


def test_an_image_brings_its_steps_along(engine: Cluster, build: Build, tmp_path: Path) -> None:
    path = context(tmp_path / "context", "FROM busybox\nRUN date > /when\nCOPY used /\nRUN date >> /when\n")
    done = build("-t", "made:steps", "--build-arg", "BUILDKIT_INLINE_CACHE=1", path)
    assert done.returncode == 0, done.stderr
    engine.docker("builder", "prune", "--all", "--force")
    done = build("-t", "made:again", "--cache-from", "busybox", "--cache-from", "made:steps", path)
    assert done.returncode == 0, done.stderr
    assert b"the image has no inline cache" in done.stderr
    assert done.stderr.count(b"CACHED") == 3
    when = [engine.docker("run", "--rm", f"made:{tag}", "cat", "/when") for tag in ("steps", "again")]
    assert when[0] == when[1]


def test_builds_are_remembered(engine: Cluster, build: Build, tmp_path: Path) -> None:
    if "buildx" not in build.words:
        pytest.skip("only buildx asks for them")
    path = context(tmp_path / "context", "FROM busybox\nRUN echo a-word; exit 5\n")
    assert build(path).returncode != 0
    reference, status = build.history("inspect", "--format", "{{.Ref}} {{.Status}}").stdout.decode().split()
    assert status == "failed"
    assert b"a-word" in build.history("logs", reference).stderr
    assert build.history("rm", reference).returncode == 0
    assert reference.encode() not in build.history("ls").stdout


def test_an_archive_on_stdin(engine: Cluster, build: Build) -> None:
    sent = io.BytesIO()
    with tarfile.open(fileobj=sent, mode="w:gz") as archive:
        for name, text in (("Dockerfile", b"FROM busybox\nCOPY file /\n"), ("file", b"sent\n")):
            member = tarfile.TarInfo(name)
            member.size = len(text)
            archive.addfile(member, io.BytesIO(text))
    done = build("-t", "sent:1", "-", stdin=sent.getvalue())
    assert done.returncode == 0, done.stderr
    assert engine.docker("run", "--rm", "sent:1", "cat", "/file") == "sent"
    assert "buildx" not in build.words or b"naming to docker.io/library/sent:1 " in done.stderr


def test_failures_are_told(engine: Cluster, build: Build, tmp_path: Path) -> None:
    done = build(context(tmp_path / "fails", "FROM busybox\nRUN echo before; exit 7\n"))
    assert done.returncode != 0
    assert b"before" in done.stderr
    assert b"exit 7" in done.stderr
    done = build(context(tmp_path / "wrong", "FROM busybox\n\nRNU x\n"))
    assert b"line 3: unknown instruction: RNU" in done.stderr
    assert engine.docker("ps", "-aq") == ""


with_buildx = pytest.mark.parametrize("build", ["buildx"], indirect=True)
SERVER = "127.0.0.1:5099"


@pytest.fixture(scope="module")
def served(engine: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Serve a directory by HTTP and by Git's protocol on the host's loopback, as long as the host runs."""
    folder = tmp_path_factory.mktemp("served")
    web = f"{sys.executable} -m http.server --bind 127.0.0.1 5099"
    for server in (web, f"git daemon --listen=127.0.0.1 --base-path={folder} --export-all"):
        engine.playground.run(
            "host1", ["sh", "-c", f"cd {folder}; setsid {server} </dev/null >/dev/null 2>&1 &"]
        )
    probe = "import socket; [socket.create_connection(('127.0.0.1', port)) for port in (5099, 9418)]"
    eventually(
        "the servers listen",
        lambda: engine.playground.run("host1", [sys.executable, "-c", probe]).returncode == 0,
    )
    return folder


@with_buildx
def test_named_contexts_and_triggers(engine: Cluster, build: Build, served: Path, tmp_path: Path) -> None:
    (served / "file").write_text("by URL\n")
    folder = context(served / "repository", "")
    for words in ("init -q", "add used", "-c user.name=a -c user.email=a@example.com commit -qm a"):
        subprocess.run(["git", "-C", folder, *words.split()], check=True)
    path = context(
        tmp_path / "context",
        "FROM missing AS files\nFROM files AS more\nFROM missing:latest AS base\nONBUILD COPY 'u*' /r/main/\n"
        "ONBUILD COPY --from=more / /r/folder/\nFROM base\n"
        "COPY --from=git / /r/git/\nCOPY --from=url / /r/url/\n",
    )
    named = (
        f"files={context(tmp_path / 'other', '')}",
        "missing=docker-image://busybox",
        "git=git://127.0.0.1/repository",
        f"url=http://{SERVER}/file",
    )
    done = build("-t", "named", *(f"--build-context={each}" for each in named), path)
    assert done.returncode == 0, done.stderr
    assert engine.docker("run", "--rm", "-w", "/r", "named", "sh", "-c", "echo */*").split() == [
        *("folder/Dockerfile", "folder/used", "git/used", "main/used", "url/context")
    ]


@with_buildx
def test_credentials_of_urls_are_redacted(
    engine: Cluster, build: Build, served: Path, tmp_path: Path
) -> None:
    (served / "private").write_text("private\n")
    for name, code in (("private", 0), ("absent", 1), ("absent.git", 1)):
        path = context(tmp_path / name, f"FROM busybox\nADD http://u:PASSWORD@{SERVER}/{name} /f\n")
        done = build("-t", "redacted", path)
        assert done.returncode == code, done.stderr
        assert b"PASSWORD" not in done.stderr, done.stderr
    assert f"ADD http://xxxxx@{SERVER}/private" in engine.docker("history", "--no-trunc", "redacted")
    assert "PASSWORD" not in (engine.playground.host("host1").data / "build/cache.json").read_text()


@with_buildx
def test_git_sources_have_their_submodules(build: Build, served: Path) -> None:
    (served / "app").mkdir()
    (served / "app/Dockerfile").write_text(
        "FROM busybox\nCOPY . /context\nADD git://127.0.0.1/app /added\n"
        "RUN cat /context/lib/sub/file /added/lib/sub/file /context/.git/HEAD && test ! -e /added/.git"
    )
    repository(served / "app", "../lib", repository(served / "lib"))
    done = build("--build-arg=BUILDKIT_CONTEXT_KEEP_GIT_DIR=1", "git://127.0.0.1/app?ref=v1")
    assert done.returncode == 0, done.stderr.decode()


@with_buildx
def test_one_target_is_the_base_of_another(engine: Cluster, build: Build, tmp_path: Path) -> None:
    targets = {
        "one": {"dockerfile-inline": "FROM busybox\nENV A=one\nRUN touch /one"},
        "two": {
            "dockerfile-inline": "FROM x\nRUN cp /one /two",
            "contexts": {"x": "target:one"},
            "tags": ["two"],
        },
    }
    file = tmp_path / "bake.json"
    file.write_text(json.dumps({"target": targets}))
    done = build.bake("-f", str(file), "two")
    assert done.returncode == 0, done.stderr
    assert engine.docker("run", "--rm", "two", "sh", "-c", "echo $A /tw*") == "one /two"


@with_buildx
def test_each_build_gets_the_base_of_its_platform(engine: Cluster, build: Build, served: Path) -> None:
    def put(kind: str, media_type: str, content: object, name: str = "") -> dict[str, object]:
        data = json.dumps(content).encode()
        digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
        (served / "v2/base" / kind).mkdir(parents=True, exist_ok=True)
        (served / "v2/base" / kind / (name or digest)).write_bytes(data)
        return {
            "mediaType": f"application/vnd.oci.image.{media_type}.v1+json",
            "digest": digest,
            "size": len(data),
        }

    here, manifests = engine.docker("version", "--format", "{{.Server.Arch}}"), []
    for architecture in (here, "s390x"):
        platform = {"architecture": architecture, "os": "linux"}
        rest = {"config": {"Labels": {"of": architecture}}, "rootfs": {"type": "layers", "diff_ids": []}}
        manifest = {"schemaVersion": 2, "config": put("blobs", "config", {**platform, **rest}), "layers": []}
        manifests.append({**put("manifests", "manifest", manifest), "platform": platform})
    put("manifests", "index", {"schemaVersion": 2, "manifests": manifests}, "latest")
    name = f"{SERVER}/base"

    def built(*words: str, flag: str = "") -> str:
        done = build("-t", "platform", *words, "-", stdin=f"FROM {flag} {name}\nLABEL a=b".encode())
        assert done.returncode == 0, done.stderr
        return engine.docker("inspect", "-f", "{{.Architecture}} {{.Config.Labels.of}}", "platform")

    for _ in range(2):
        assert built("--platform=linux/s390x") == "s390x s390x"
        assert built() == f"{here} {here}"
    assert built("--platform=linux/s390x", flag="--platform=$BUILDPLATFORM") == f"s390x {here}"
    assert engine.docker("inspect", "-f", "{{.Architecture}}", name) == here


@with_buildx
@pytest.mark.parametrize("case", STEPS)
def test_steps_do_what_they_do_with_buildkit(
    build: Build, case: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)
    for flags, dockerfile in STEPS[case]:
        done = build("-t", f"steps:{case}", *flags, "-f", "-", ".", stdin=dockerfile.encode())
        assert done.returncode == 0, done.stderr.decode()


@with_buildx
def test_source_date_epoch_makes_a_build_reproducible(engine: Cluster, build: Build, tmp_path: Path) -> None:
    path = context(tmp_path / "context", "FROM busybox\nWORKDIR /app\nRUN true\nCOPY used /\nUSER 1\n")
    for tag in ("dated:1", "dated:2"):
        done = build("-t", tag, "--no-cache", "--build-arg", "SOURCE_DATE_EPOCH=86400", path)
        assert done.returncode == 0, done.stderr
    first, second = json.loads(engine.docker("image", "inspect", "dated:1", "dated:2"))
    assert (first["Created"], first["Id"]) == ("1970-01-02T00:00:00Z", second["Id"])
    dates = engine.docker("history", "--format", "{{.CreatedAt}}", "dated:1").splitlines()
    assert [date.startswith("1970") for date in dates] == [True] * 4 + [False]
    outputs = (f"--output={tmp_path}/out", f"--output=type=tar,dest={tmp_path}/out.tar")
    done = build(*outputs, "--build-arg", "SOURCE_DATE_EPOCH=86400", path)
    assert done.returncode == 0, done.stderr
    with tarfile.open(tmp_path / "out.tar") as archive:
        assert {member.mtime for member in archive} == {(tmp_path / "out/used").stat().st_mtime} == {86400}


@with_buildx
def test_a_daemon_that_stops_amid_a_build_ends_its_command(
    engine: Cluster, build: Build, tmp_path: Path
) -> None:
    path = context(tmp_path / "context", "FROM busybox\nRUN sleep 600\n")
    with ThreadPoolExecutor(1) as pool:
        building = pool.submit(build, path)
        while not (building.done() or engine.docker("ps", "-q", "--filter", "label=shoal.build").strip()):
            time.sleep(0.1)
        engine.playground.restart_daemon("host1")
        assert b"RUN sleep 600" in building.result().stderr
    assert "cannot schedule new futures" not in engine.playground.host("host1").log.read_text()


@pytest.fixture(scope="module")
def replay(engine: Cluster) -> Iterator[Engine]:
    if (plugin := buildx()) is None:
        pytest.skip("there is no buildx")
    with closing(Engine(engine.playground.host("host1").docker_host, plugin)) as builder:
        builder.load_bases()
        yield builder


@pytest.mark.parametrize("record", recorded.records(), ids=lambda record: record.name)
def test_a_recorded_case_ends_as_with_buildkit(replay: Engine, record: recorded.Record) -> None:
    found = replay.build(record.case)
    assert verdict(record.answer, found) is record.verdict, found.refusal or record.answer.differences(found)


def test_prunes_break_no_build(engine: Cluster, build: Build, tmp_path: Path) -> None:
    path, api = context(tmp_path / "context", "FROM busybox\nRUN echo one >/one"), engine.client().api
    ways = {
        "buildkit": lambda: build("--no-cache", "--tag", "pruned:buildkit", path).check_returncode(),
        "classic": lambda: engine.client().images.build(path=path, tag="pruned:classic", nocache=True),
    }
    for name, way in ways.items():
        with ThreadPoolExecutor(1) as pool:
            building = pool.submit(way)
            while not building.done():
                api.prune_containers()
                api.prune_images()
        building.result()
        assert engine.docker("run", "--rm", "--pull=never", f"pruned:{name}", "cat", "/one") == "one"
