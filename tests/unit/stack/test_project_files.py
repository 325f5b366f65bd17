"""A project's commands and files stay confidential, hide no data unasked, and are named at their places."""

import base64
from pathlib import Path

import pytest

from cluster.api.spec_json import spec_json
from shoal.compose.compose_file import read_files
from shoal.compose.project.discovery import with_env_files
from shoal.compose.stack import load
from shoal.compose.syntax.node import Remarks
from shoal.deploy.kept_secrets import exposed_secrets, left_configs
from shoal.stack.secret_commands import with_values
from tests.unit.stack.project_folder import Folder, files


@pytest.fixture
def folder(tmp_path: Path) -> Folder:
    return Folder(tmp_path / "project")


def secret(command: str, key: str = "k") -> str:
    return f"secrets:\n  {key}:\n    x-shoal:\n      command: {command}\n"


def test_an_included_command_runs_in_its_folder(folder: Folder, capsys: pytest.CaptureFixture[str]) -> None:
    folder.write("v", b"top")
    folder.write("sub/v", b"sub")
    folder.write("sub/compose.yml", secret("cat v", "s").encode())
    stack = folder.load("secrets: [k, s]", "include: [sub/compose.yml]\n" + secret("cat v")).stack({})
    made = with_values(stack, folder.path, allowed=True).secrets
    values = {each.name: base64.b64decode(spec_json(each.spec)["Data"]) for each in made}
    assert values == {"p_k": b"top", "p_s": b"sub"}
    assert f"cat v (in {folder.path / 'sub'})" in capsys.readouterr().err


@pytest.mark.parametrize("command", ["echo ${TOK}", "[echo, '${TOK}']"])
def test_commands_are_shown_as_written(
    folder: Folder, command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    folder.write(".env", b"TOK=hunter2")
    project = folder.load("secrets: [k]", secret(command)).stack({})
    plain = load(read_files([str(folder.path / "compose.yaml")], {"TOK": "hunter2"}), "p")
    for stack in (project, plain):
        (made,) = with_values(stack, folder.path, allowed=True).secrets
        assert base64.b64decode(spec_json(made.spec)["Data"]) == b"hunter2"
        said = capsys.readouterr().err
        assert "${TOK}" in said
        assert "hunter2" not in said


@pytest.mark.parametrize(
    "command",
    [
        *("cat ro/pw", "tr a b <ro/pw|rev", "[cat, ro/pw]", "x --in=./ro/pw", "sh -c 'cat \"ro/pw\"'"),
        *("cd ro && cat pw", 'cat "$$PWD/ro/pw"', "cat ro/p*"),
    ],
)
def test_a_file_that_a_command_names_is_a_secret(folder: Folder, command: str) -> None:
    folder.write("ro/pw", b"a")
    folder.write("ro/other", b"a")
    assert list(files(folder.task("volumes: ['./ro:/ro:ro']", secret(command)))) == ["/ro/other"]


@pytest.mark.parametrize("source", ["./a/keys/sub/token", "./a/keys", "./a", "./link"])
def test_a_file_in_a_closed_folder_is_a_secret(folder: Folder, source: str) -> None:
    folder.write("a/keys/sub/token", b"a")
    (folder.path / "link").symlink_to("a/keys/sub/token")
    folder.path.chmod(0o700)
    web = f"volumes: ['{source}:/k:ro']"
    assert files(folder.task(web))
    (folder.path / "a/keys").chmod(0o700)
    assert not files(folder.task(web))
    assert list(files(folder.task(web), "Secrets").values()) == [0o444]


def test_a_config_that_stays_behind_is_named(folder: Folder) -> None:
    folder.write("token", b"a")
    web = "volumes: ['./token:/t:ro']"
    deployed, before = [{"Spec": folder.specs(web)["web"]}], folder.load(web).stack({})
    name = before.configs[0].name
    assert "admins and the stack's deployers can read" in "".join(folder.load(web).notes)
    assert not [*exposed_secrets(before, [name]), *left_configs(before, deployed)]
    folder.write("token", b"a", 0o640)
    after = folder.load(web).stack({})
    assert f"`shoal config rm {name}`" in "".join(exposed_secrets(after, [name]))
    assert not list(exposed_secrets(after, []))
    assert f"`shoal config rm {name}`" in "".join(left_configs(folder.load("").stack({}), deployed))


def test_a_volume_binds_no_relative_path(folder: Folder) -> None:
    volume = "volumes: {dv: {driver_opts: {type: none, o: 'bind,rw', device: '%s'}}}"
    for device in ("./d", "d", "~/d"):
        assert f"device: {device} is a path on this machine" in folder.refusal(
            "volumes: ['dv:/d']", volume % device
        )
    assert "path on the task's node" in "".join(folder.load("volumes: ['dv:/d']", volume % folder.path).notes)
    folder.load("volumes: ['dv:/d']", volume % "/srv/d")
    folder.load("", volume % "./d")


@pytest.mark.parametrize(
    "web", ["environment: {T: '{{a}}'}", "environment: ['T={{a}}']", "tmpfs: ['/{{a}}']"]
)
def test_a_note_on_braces_names_the_file_that_has_them(folder: Folder, web: str) -> None:
    folder.write("base.yml", b"services: {b: {environment: [A=1], tmpfs: [/t]}}")
    notes = folder.load(web + ", extends: {file: base.yml, service: b}").notes
    assert [each.split(": ")[0] for each in notes if "stays text" in each] == ["compose.yaml:2"]


def test_an_escaped_dollar_is_no_filled_variable(folder: Folder, capsys: pytest.CaptureFixture[str]) -> None:
    with_values(folder.load("secrets: [k]", secret("echo $$TOK-x")).stack({}), folder.path, allowed=True)
    assert "filled in" not in capsys.readouterr().err


def test_a_config_with_a_commands_output_is_warned_of(
    folder: Folder, capsys: pytest.CaptureFixture[str]
) -> None:
    folder.write("ro/settings", b"password = hunter2")
    folder.write("get.sh", b"cut -c 12- ro/settings")
    stack = folder.load("secrets: [k], volumes: ['./ro:/ro:ro']", secret("sh get.sh")).stack({})
    with_values(stack, folder.path, allowed=True)
    said = capsys.readouterr().err
    assert "holds the value of secret p_k" in said
    assert "hunter2" not in said


@pytest.mark.parametrize(
    "name", ["appendonlydir/appendonly.aof.1.base.rdb", "shop/orders.ibd", "db/000005.ldb"]
)
def test_a_folder_with_a_databases_files_is_refused(folder: Folder, name: str) -> None:
    folder.write(f"data/{name}", b"a")
    assert "holds data" in folder.refusal("volumes: ['./data:/data']")


def test_an_env_file_prefers_its_own_lines_to_an_earlier_file(folder: Folder) -> None:
    """Compose 2.40 gives these values: the project's variables and `environment` come first."""
    folder.write("1.env", b"A=a1\nB=b1\nP=p1\nE=e1")
    folder.write("2.env", b"A=a2\nP=p2\nE=e2\nU=$A-$B-$P-$E")
    folder.write(".env", b"P=project")
    assert (
        "U=a2-b1-project-own"
        in folder.task("env_file: [1.env, 2.env], environment: {E: own}")["ContainerSpec"]["Env"]
    )
    files = [folder.path / "1.env", folder.path / "2.env"]
    assert with_env_files({"P": "shell"}, files, Remarks())["U"] == "a2-b1-shell-e2"
