"""A secret's value from a command of the user's."""

import base64
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument
from shoal.compose.compose_file import read_files
from shoal.compose.project.loading import load_project
from shoal.compose.stack import load
from shoal.compose.syntax.node import ComposeError
from shoal.stack.secret_command import output_of
from shoal.stack.secret_commands import with_values
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run

FILE = """
services:
  web: {image: nginx, secrets: [key], x-shoal: {secret-env: {A: key, B: key}}}
secrets:
  key: {x-shoal: {command: touch ran; cat store}}
"""


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    (tmp_path / "store").write_text("s3cr3t\n")
    (tmp_path / "stack.yml").write_text(FILE)
    return str(tmp_path / "stack.yml")


def test_the_command_runs_in_the_folder_of_the_file(file: str, tmp_path: Path) -> None:
    stack = with_values(load(read_files([file], {}), "s"), tmp_path, allowed=True)
    assert stack.secrets[0].spec is not None
    assert base64.b64decode(stack.secrets[0].spec.data) == b"s3cr3t"
    assert (stack.services[0].spec.labels or {})["shoal.secret-env"] == "A=key,B=key"


def test_nothing_runs_without_consent(engine: FakeEngine, run: Run, file: str, tmp_path: Path) -> None:
    assert "touch ran; cat store" in run("stack", "config", file).out
    for words in (("stack", "deploy"), ("plan", "stack")):
        refused = run(*words, file, "s")
        assert refused.status
        assert "touch ran; cat store" in refused.err
        assert "--allow-commands" in refused.err
    assert not (tmp_path / "ran").exists()
    assert not engine.calls


def test_a_command_beside_another_source_is_not_run(file: str, tmp_path: Path) -> None:
    Path(file).write_text(FILE.replace("key: {x-shoal", "key: {file: store, x-shoal"))
    stack = with_values(load(read_files([file], {}), "s"), tmp_path, allowed=True)
    assert "the command is not run" in stack.warnings[0]
    assert not (tmp_path / "ran").exists()


def test_a_failure_changes_nothing(engine: FakeEngine, run: Run, file: str, tmp_path: Path) -> None:
    (tmp_path / "store").unlink()
    failed = run("stack", "deploy", "--allow-commands", file, "s")
    assert "stack.yml:5" in failed.err
    assert "failed with exit code 1" in failed.err
    assert not engine.calls


@pytest.mark.parametrize(
    ("command", "value"),
    [
        ("echo a", b"a"),
        (("printf", r"a\r\n"), b"a"),
        ("echo a; echo b", b"a\nb\n"),
        (r"printf '\377\n'", b"\xff\n"),
    ],
)
def test_only_a_single_line_loses_its_end(command: str, value: bytes, tmp_path: Path) -> None:
    assert output_of(command, tmp_path) == value


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("echo", "printed nothing"),
        ("echo a; exit 3", "code 3"),
        (("yes",), "500 KiB"),
        (("./none",), "started"),
    ],
)
def test_bad_output_is_refused(command: str, words: str, tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match=words):
        output_of(command, tmp_path)


def test_a_hook_can_name_the_variable(file: str) -> None:
    Path(file).write_text(FILE.replace("image: nginx", "image: nginx, post_start: [{command: [echo, $$A]}]"))
    assert (
        '"$A"'
        in (load(read_files([file], {}), "s").services[0].spec.labels or {})["shoal.container.post-start"]
    )


def test_a_failure_early_in_a_pipeline_is_a_failure(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match="failed with exit code 1"):
        output_of("cat missing | sha256sum", tmp_path)
    assert output_of("yes word | head -n 1", tmp_path) == b"word"


def value_of(command: str, value: str, folder: Path, *, compose: bool) -> bytes:
    file = folder / "compose.yml"
    file.write_text(FILE.replace("{command: touch ran; cat store}", f"{{command: {command}}}"))
    environ = {"PW": value}
    if compose:
        stack = load_project(folder, name="s", environ=environ).stack({})
    else:
        stack = load(read_files([str(file)], environ), "s")
    spec = with_values(stack, folder, allowed=True).secrets[0].spec
    assert spec is not None
    return base64.b64decode(spec.data)


@pytest.mark.parametrize("compose", [True, False])
@pytest.mark.parametrize("value", ["pa$word", "a;touch ran", "`a`", 'a"b', "a\nb", "a*", "{a,b}", "a\\b"])
def test_a_variable_never_becomes_shell_code(value: str, compose: bool, tmp_path: Path) -> None:
    with pytest.raises(ComposeError, match="write the command as a list"):
        value_of("""'printf %s "${PW}$$NONE"'""", value, tmp_path, compose=compose)
    assert not (tmp_path / "ran").exists()
    assert value_of("[printf, '%s', '${PW}']", value, tmp_path, compose=compose) == value.encode()


@pytest.mark.parametrize("compose", [True, False])
def test_an_ordinary_value_is_filled_into_a_line(compose: bool, tmp_path: Path) -> None:
    line = """'printf %s "${PW:-x}/$PW$$NONE" | cat'"""
    assert value_of(line, "My Väult-1", tmp_path, compose=compose).decode() == "My Väult-1/My Väult-1"


def test_a_missing_program_is_not_named_as_a_variable_may_be_in_its_name(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match=r"can't be started: No such file or directory$"):
        output_of(["vault-hunter2"], tmp_path)
