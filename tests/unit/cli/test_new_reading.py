"""A deployment asks before today's reading of its files harms a running service."""

import io
from pathlib import Path

import pytest

from shoal.earlier.compose.risks import FLAG
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run
from tests.unit.cli.stacks import Stacks

PLAIN = "services: {db: {image: mysql}}"
DATA = "services: {db: {image: mysql, volumes: ['data:/d']}}\nvolumes: "
NET = "services: {db: {image: mysql, networks: [n]}}\nnetworks: "
NFS = DATA + "{data: {driver_opts: {type: nfs, o: addr=10.0.0.1, device: ':/x'}}}"
ENCRYPTED = NET + "{n: {driver_opts: {encrypted: ''}}}"
NAMED = NET + "{n: {name: s_safe, driver_opts: {encrypted: ''}}}"
CASES = [
    (
        DATA + "{data: {name: prod}}",
        "volumes: {data: }",
        "the volume s_data at /d in place of the volume prod",
    ),
    (NFS, "volumes: {data: {labels: {a: b}}}", "the volume s_data at /d with other options"),
    (ENCRYPTED, "networks: {n: {attachable: true}}", "network s_n would lose its encryption"),
    (NAMED, "networks: {n: }", "would leave network s_safe for s_n"),
    (PLAIN, "services: {db: {privileged: true}}", "would become privileged"),
    (PLAIN, "services: {db: {pid: host}}", "the host's processes"),
    (PLAIN, "services: {db: {ipc: host}}", "the host's IPC"),
    (PLAIN, "services: {db: {devices: [/dev/fuse]}}", "would get devices"),
]
UPDATE = ("POST", "/services/service-s_db/update")


def files(folder: Path, *texts: str) -> list[str]:
    for number, text in enumerate(texts):
        (folder / f"{number}.yml").write_text(text)
    return [str(folder / f"{number}.yml") for number in range(len(texts))]


def deploy(engine: FakeEngine, run: Run, paths: list[str]) -> None:
    """Deploy a stack for the first time, which asks nothing."""
    Stacks(engine)
    assert run("stack", "deploy", *paths, "s").status == 0
    made = [{"Id": "id", "Scope": "swarm", **call.body} for call in engine.asked("POST", "/networks/create")]
    engine.on("GET", "/networks", made)


@pytest.mark.parametrize(("base", "more", "words"), CASES)
def test_without_a_terminal_the_flag_is_needed(
    engine: FakeEngine, run: Run, tmp_path: Path, base: str, more: str, words: str
) -> None:
    paths = files(tmp_path, base, more)
    deploy(engine, run, paths[:1])  # what the first release made of both files
    refused = run("stack", "deploy", *paths, "s")
    assert refused.status == 1, refused.err
    assert words in refused.err, refused.err
    assert FLAG in refused.err, refused.err
    assert not engine.asked(*UPDATE)
    engine.on("POST", "/shoal/plan", {"Sentences": []})
    assert words in run("plan", "stack", *paths, "s").out
    assert run("stack", "deploy", FLAG, *paths, "s").status == 0
    assert engine.asked(*UPDATE)


@pytest.mark.parametrize(("base", "more"), [case[:2] for case in CASES[::2]])
def test_what_runs_as_it_is_read_now_is_not_asked_about(
    engine: FakeEngine, run: Run, tmp_path: Path, base: str, more: str
) -> None:
    paths = files(tmp_path, base, more)
    deploy(engine, run, paths)
    assert run("stack", "deploy", *paths, "s").status == 0


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize("answer", ["y", "n"])
def test_a_terminal_is_asked(
    engine: FakeEngine, run: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: str
) -> None:
    paths = files(tmp_path, *CASES[0][:2])
    deploy(engine, run, paths[:1])
    monkeypatch.setattr("sys.stdin", Terminal(f"{answer}\n"))
    done = run("stack", "deploy", *paths, "s")
    assert (done.status == 0, bool(engine.asked(*UPDATE))) == (answer == "y",) * 2


def test_the_old_label_still_orders_the_removal(engine: FakeEngine, run: Run, tmp_path: Path) -> None:
    Stacks(engine)
    waits = "{image: mysql, deploy: {labels: {shoal.stack.depends-on: 'a:service_started'}}}"
    run("stack", "deploy", *files(tmp_path, f"services: {{a: {{image: mysql}}, b: {waits}}}"), "s")
    engine.on("GET", "/tasks", [])
    assert run("stack", "rm", "s").status == 0
    assert [call.path[-3:] for call in engine.calls if call.method == "DELETE"] == ["s_b", "s_a"]
