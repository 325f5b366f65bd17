"""A bound folder keeps credentials out of configs, and the plan says where it differs from a bind mount."""

import base64
from pathlib import Path

import pytest

from cluster import template
from cluster.api.spec_json import spec_json
from cluster.extensions.registry import label_warnings
from shoal.compose.project.loading import load_project
from shoal.deploy.kept_secrets import with_kept_secrets
from tests.unit.stack.project_folder import Folder, files, mounts

ALL = "volumes: ['.:/app:ro']"


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    return Folder(tmp_path / "project")


def notes(folder: Folder, web: str, more: str = "") -> str:
    return "\n".join(folder.load(web, more).notes)


@pytest.mark.parametrize(
    ("name", "web", "more"),
    [
        (".env", "", ""),
        ("sub/.env.production", "", ""),
        ("db.env", "", ""),
        ("tls.key", "", ""),
        *((name, "", "") for name in (".env~", "#.env#", "app.env~", "prod.env.bak", "env.production")),
        *((name, "", "") for name in (".flaskenv", ".dev.vars", ".tls.key.swp", ".netrc.old.1")),
        ("vars", ", env_file: vars", ""),
        ("vars", ", env_file: [{path: vars, format: raw}]", ""),
        ("vars", "", "  tool: {image: a, profiles: [t], env_file: [vars]}"),
        ("vars", "", "include: [{path: ../other.yml, env_file: vars}]"),
        ("pw.txt", ", secrets: [k]", "secrets: {k: {file: pw.txt}}"),
        ("pw.txt", "", "secrets: {unused: {file: ./sub/../pw.txt}}"),
    ],
)
def test_credentials_travel_as_secrets(folder: Folder, name: str, web: str, more: str) -> None:
    folder.write(name, b"A=hunter2")
    folder.write("../other.yml", b"services: {other: {image: a}}")
    assert files(folder.task(ALL + web, more), "Secrets")[f"/app/{name}"] == 0o444
    configs = folder.load(ALL + web, more).stack({}).configs
    assert [b"hunter2" in base64.b64decode(spec_json(each.spec)["Data"]) for each in configs] == [False]
    assert f"become secrets ({name})" in notes(folder, ALL + web, more)


def test_keys_links_and_inline_secrets_are_found(folder: Folder) -> None:
    folder.write("both.pem", b"-----BEGIN CERTIFICATE-----\n-----BEGIN EC PRIVATE KEY-----\n")
    folder.write("cert.pem", b"-----BEGIN CERTIFICATE-----\n")
    folder.write("pw", b"a")
    (folder.path / "link").symlink_to("pw")
    task = folder.task(ALL, "secrets: {k: {file: pw}, inline: {content: a}}")
    assert list(files(task)) == ["/app/cert.pem"]
    assert "both.pem becomes a secret, as it may hold" in notes(folder, "volumes: ['./both.pem:/k:ro']")


def test_an_env_file_of_the_command_line_is_a_secret(folder: Folder) -> None:
    folder.write("vars", b"A=b")
    folder.load(ALL)
    stack = load_project(folder.path, name="p", env_files=["vars"], environ={}).stack({})
    assert [each.name.partition(".")[0] for each in stack.secrets] == ["p_vars"]


def test_a_reader_keeps_the_volume_of_an_inactive_writer(folder: Folder) -> None:
    folder.write("pub/index", b"a")
    web, more = "volumes: ['./pub:/d:ro']", "  w: {image: a, profiles: [t], volumes: [':', './pub:/d']}"
    assert mounts(folder.task(web, more)) == [("volume", "p_bind.pub", "/d")]
    (warning,) = folder.load(web, more).warnings
    assert "pub is not read-only here: web can change and delete" in warning


@pytest.mark.parametrize(
    ("web", "gen"),
    [
        ("volumes: ['./certs:/c:ro']", "volumes: ['./certs:/c']"),
        ("volumes: ['./certs:/c:ro']", "volumes: ['./certs:/c:ro']"),
        ("volumes: ['data:/c']", "volumes: ['data:/c'], scale: 2"),
        ("volumes: [/c]", "volumes_from: [web]"),
        ("volumes: ['./own:/c']", "volumes: ['./own:/c'], user: 'UID'"),
    ],
)
def test_profiles_change_neither_volumes_nor_groups(folder: Folder, web: str, gen: str) -> None:
    folder.write("own/file", b"a")
    gen = gen.replace("UID", str((folder.path / "own").stat().st_uid))
    without = folder.specs(web, f"  gen: {{image: a, profiles: [t], {gen}}}\nvolumes: {{data: {{}}}}")
    stack = load_project(folder.path, name="p", profiles=["t"], environ={}).stack({})
    assert without == {"web": spec_json(next(each.spec for each in stack.services if each.name == "web"))}
    assert without["web"]["Labels"]["shoal.affinity"] == "gen"


def test_a_command_that_loses_to_a_file_is_a_warning(folder: Folder) -> None:
    folder.write("pw", b"a")
    project = folder.load("secrets: [k]", "secrets: {k: {file: pw, x-shoal: {command: vault}}}")
    assert project.warnings == project.stack({}).warnings
    assert "the command is not run, as file" in project.warnings[0]


def test_a_refused_mount_names_its_cure(folder: Folder) -> None:
    for mount in ("m:/m", "m:/m:ro"):
        assert "m: is read as a Windows drive" in folder.refusal(f"volumes: ['{mount}']", "volumes: {m: {}}")


def test_empty_subfolders_are_kept_or_named(folder: Folder) -> None:
    folder.write("w/conf", b"a")
    folder.write("w/var/cache/.gitkeep", b"")
    assert mounts(folder.task("volumes: ['./w:/w:ro']")) == [
        ("tmpfs", "", "/w"),
        ("tmpfs", "", "/w/var/cache"),
    ]
    assert "not created in its volume: var/cache" in notes(folder, "volumes: ['./w:/w']")


def test_the_plan_says_what_a_volume_lacks(folder: Folder) -> None:
    assert "if user 1000 must write" in notes(folder, "user: '1000:1000', volumes: ['./d:/d']")
    assert "owner" not in notes(folder, "user: root, volumes: ['./d:/d']")
    assert "other projects that bind ../shared" in notes(folder, "volumes: ['../shared:/d']")
    assert "other projects" not in notes(folder, "volumes: ['./shared:/d']")


@pytest.mark.parametrize("text", ["{{.Node.Hostname}}", "{{ user }} {{{a}}}", "{{- open", '{{"{{"}}'])
def test_braces_stay_text(folder: Folder, text: str) -> None:
    web = f"environment: {{A: '{text}'}}, volumes: ['vv:/{text}', '/{text}:/b'], tmpfs: '/t{text}'"
    more = f"volumes: {{vv: {{labels: {{a: '{text}'}}}}}}"
    container = folder.task(web, more)["ContainerSpec"]
    volume, bind, tmpfs = container["Mounts"]
    label = volume["VolumeOptions"]["Labels"]["a"]
    sent = [*container["Env"], volume["Target"], bind["Source"], tmpfs["Target"], label]
    wanted = [before + text for before in ("A=", "/", "/", "/t", "")]
    assert [template.expand(each, template.Fields()) for each in sent] == wanted
    assert "stays text" in notes(folder, web, more)


def test_a_template_in_a_name_is_noted(folder: Folder) -> None:
    assert "hostname: {{…}} is expanded" in notes(folder, "hostname: 'a{{.Task.Slot}}'")
    assert "{{…}}" not in notes(folder, "volumes: [/anonymous]")


def test_an_empty_secret_names_its_source(folder: Folder) -> None:
    folder.write(".env", b"EE=")
    folder.write("pw", b"")
    said = folder.refusal("secrets: [e, f]", "secrets: {e: {environment: EE}, f: {file: pw}}").splitlines()
    assert [line.partition(" is empty")[0] for line in said] == [
        "compose.yaml:3: secrets.e.environment: the variable EE",
        "compose.yaml:3: secrets.f.file: the file pw",
    ]


def test_a_copy_of_a_declared_file_is_a_secret_and_the_rest_is_called_readable(folder: Folder) -> None:
    for name in ("vars", "vars~", ".vars.swp", "environment.md", "page.bak", "..bak"):
        folder.write(f"c/{name}", b"A=b")
    web = "volumes: ['./c:/c:ro'], env_file: c/vars"
    assert set(files(folder.task(web), "Secrets")) == {"/c/vars", "/c/vars~", "/c/.vars.swp"}
    assert "deployers can read" in notes(folder, web)
    assert "viewers" not in notes(folder, "volumes: ['./c/vars:/v:ro'], env_file: c/vars")


@pytest.mark.parametrize("web", [ALL, "volumes: ['./vars:/app/vars:ro']"])
def test_a_secret_stays_one_and_restarts_nothing(folder: Folder, web: str) -> None:
    folder.write("vars", b"A=b")
    folder.write("z.key", b"a")
    later = folder.load(web).stack({})
    first = load_project(folder.path, name="p", env_files=["vars"], environ={}).stack({})
    assert with_kept_secrets(later, ["p_other"]) is later
    kept = with_kept_secrets(later, [each.name for each in first.secrets])
    assert spec_json(kept.services[0].spec) == spec_json(first.services[0].spec)
    for got, wanted in ((kept.secrets, first.secrets), (kept.configs, first.configs)):
        assert {each.name: each.spec for each in got} == {each.name: each.spec for each in wanted}
    assert kept.warnings[0].startswith("/app/vars in web is stored as a secret")


def test_a_file_that_is_named_under_secrets_stays_readable_by_all_users(folder: Folder) -> None:
    folder.safe = True
    folder.write("settings.php", b"password")
    web = "volumes: ['./settings.php:/www/settings.php']"
    assert "secrets: {NAME: {file: PATH}}" in notes(folder, web)
    task = folder.task(web, "secrets: {settings: {file: ./settings.php}}")
    assert files(task, "Secrets") == {"/www/settings.php": 0o444}
    assert files(task) == {}


def test_a_writable_file_that_stays_a_secret_causes_no_warning_about_labels(folder: Folder) -> None:
    folder.safe = True
    folder.write("settings.php", b"password")
    stack = folder.load("volumes: ['./settings.php:/www/settings.php']").stack({})
    (service,) = with_kept_secrets(stack, [each.name for each in stack.configs]).services
    assert files(spec_json(service.spec)["TaskTemplate"], "Secrets").keys() == {"/www/settings.php"}
    assert label_warnings(service.spec) == []
