"""The tools roll from the previous version and back to it, and refuse the rest before they change a thing."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner

from cluster.errors import FailedPrecondition
from cluster.objects.formats import NEWEST_FORMAT, PREVIOUS_FORMAT, Format
from cluster.values.version import VERSION, engine_version
from shoal.client.upgrades import Running, format_of_version, refusal
from shoal.daemon import upgrade_path
from shoal.daemon.main import main as shoald
from shoal.daemon.main import settings_of
from shoal.tools.install import commands as install
from shoal.tools.upgrade import machine
from tests.fakes.engine_api import FakeEngine
from tests.support.releases import FORMATS, RELEASES, VERSIONS
from tests.unit.cli.conftest import Run, engine, run  # noqa: F401

OLD, PREVIOUS, NEW, NEXT = PREVIOUS_FORMAT - 1, PREVIOUS_FORMAT.value, NEWEST_FORMAT.value, NEWEST_FORMAT + 1
FINALIZE = "shoal cluster finalize"
BOTH_WAYS = ["shoal upgrade FILE", FINALIZE, "sudo systemctl disable shoald && sudo reboot"]


@pytest.mark.parametrize(
    ("target", "state", "nodes"),
    [
        (NEW, PREVIOUS, [PREVIOUS, PREVIOUS]),
        (NEW, PREVIOUS, [PREVIOUS, NEW]),
        (NEW, NEW, [NEW]),
        (NEW, NEW, [NEW, OLD]),  # after a stop of all machines, one has not returned yet
        (NEW, None, [PREVIOUS]),
        (NEW, None, []),
        (PREVIOUS, PREVIOUS, [NEW, NEW]),
        (PREVIOUS, PREVIOUS, [NEW, OLD]),
        (NEXT, NEW, [NEW]),  # its own `shoald --validate` judges the rest
    ],
)
def test_allowed(target: int, state: int | None, nodes: list[int]) -> None:
    assert refusal(target, Running(state, {f"n{index}": each for index, each in enumerate(nodes)})) == ""


@pytest.mark.parametrize(
    ("target", "state", "nodes", "commands"),
    [
        (NEW, None, [OLD], BOTH_WAYS),
        (NEW, OLD, [PREVIOUS, OLD], BOTH_WAYS),
        (NEW, PREVIOUS, [PREVIOUS, OLD], BOTH_WAYS),
        (NEW, OLD, [PREVIOUS, PREVIOUS], [FINALIZE]),
        (PREVIOUS, NEW, [NEW], [FINALIZE]),
        (OLD, PREVIOUS, [NEW], [FINALIZE]),
        (OLD, None, [NEW], [FINALIZE]),
        (NEW, NEXT, [NEXT], [FINALIZE]),
    ],
)
def test_refused(target: int, state: int | None, nodes: list[int], commands: list[str]) -> None:
    said = refusal(target, Running(state, {f"n{index}": each for index, each in enumerate(nodes)}))
    assert re.findall("`(.*?)`", said) == commands


@pytest.mark.parametrize("release", RELEASES[1:])
def test_a_version_tells_its_format_also_if_it_has_the_number_of_the_next(release: str) -> None:
    assert format_of_version(VERSIONS[release]) == FORMATS[release]


def test_this_version_may_be_replaced_by_its_own_builds() -> None:
    assert format_of_version(VERSION) >= PREVIOUS


def manage(fake: FakeEngine, state: int, own: int, other: int) -> None:
    """Make the engine that of a, the leader of a and b."""
    nodes = [
        {
            "ID": name,
            "Description": {"Hostname": name},
            "Status": {"State": "ready", "Addr": name},
            "ManagerStatus": {"Leader": name == "a"},
        }
        for name in "ab"
    ]
    version = engine_version(Format(own).release)
    fake.on("GET", "/info", {"Name": "a", "ServerVersion": version, "Swarm": {"ControlAvailable": True}})
    formats = [{"Hostname": "a", "Format": own}, {"Hostname": "b", "Format": other}]
    fake.on("GET", "/shoal/cluster/format", {"Format": state, "Nodes": formats})
    fake.on("GET", "/nodes", nodes)
    fake.on("GET", "/tasks", [])
    fake.on("GET", "/shoal/overview", {"Nodes": [{"ID": name, "Connected": True} for name in "ab"]})
    fake.on("GET", "/shoal/cluster/health", {"Managers": [], "Quorum": {"MayFail": 0}})
    fake.on("GET", "/swarm/unlockkey", {"UnlockKey": ""})


@pytest.fixture
def flags(tmp_path: Path) -> list[str]:
    """These flags make the fake engine the shoald of this machine."""
    (tmp_path / "pid").touch()
    (tmp_path / "daemon.json").write_text("{}")
    places = {"config-file": "daemon.json", "pidfile": "pid", "data-root": "data", "exec-root": "run"}
    return [f"--host=unix://{tmp_path}/e.sock", *(f"--{flag}={tmp_path / at}" for flag, at in places.items())]


@pytest.mark.parametrize("formats", [(OLD, OLD, OLD), (OLD, PREVIOUS, PREVIOUS), (PREVIOUS, PREVIOUS, OLD)])
def test_an_installation_is_refused_first_of_all(engine, flags, formats, monkeypatch) -> None:  # noqa: F811
    manage(engine, *formats)
    monkeypatch.setattr(install.service, "check_docker", lambda _: pytest.fail("it went on"))
    with pytest.raises(FailedPrecondition):
        install._install(settings_of(flags), yes=True, keep_libraries=False, ignore_memory=False)


@pytest.mark.parametrize(("state", "status"), [(OLD, 2), (PREVIOUS, 0)])
def test_the_check_that_older_commands_run_refuses_too(engine, flags, state, status, monkeypatch) -> None:  # noqa: F811
    manage(engine, state, PREVIOUS, PREVIOUS)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    assert CliRunner().invoke(shoald, ["--validate", *flags]).exit_code == status


def test_a_node_that_does_not_answer_can_be_repaired(flags: list[str]) -> None:
    upgrade_path.check(settings_of(flags))
    with pytest.raises(FailedPrecondition):
        upgrade_path.check(settings_of(flags), OLD)


def test_an_engine_without_a_shoald_is_not_asked(engine, flags, tmp_path) -> None:  # noqa: F811
    manage(engine, OLD, OLD, OLD)
    (tmp_path / "pid").unlink()
    upgrade_path.check(settings_of(flags))
    assert engine.calls == []


def test_ansibles_check_exits_with_the_refusal(engine, flags, monkeypatch) -> None:  # noqa: F811
    manage(engine, NEW, NEW, NEW)
    monkeypatch.setattr(upgrade_path, "load", lambda *_: settings_of(flags))
    upgrade_path.main(str(NEW))
    with pytest.raises(SystemExit, match=FINALIZE):
        upgrade_path.main(str(PREVIOUS))


@pytest.mark.parametrize(
    ("new", "current", "judge"), [(NEW, PREVIOUS, "new"), (PREVIOUS, NEW, "current"), (NEW, 0, "new")]
)
def test_ansible_asks_the_version_that_can_judge(tmp_path: Path, new: int, current: int, judge: str) -> None:
    for name, format in {"new": new, "current": current}.items():
        if format:
            (python := tmp_path / name / "bin/python").parent.mkdir(parents=True)
            cases = (
                f'*NEWEST*) echo {format};; *import*) [ {format} = {NEW} ];; *) echo {name} "$4"; exit 1;;'
            )
            python.write_text(f'#!/bin/sh\ncase "$3" in {cases} esac\n')
            python.chmod(0o755)
    tasks = yaml.safe_load((Path(__file__).parents[3] / "ansible/roles/shoal/tasks/release.yml").read_text())
    activation = next(index for index, task in enumerate(tasks) if "/current'" in str(task.values()))
    script = tasks[activation - 1]["ansible.builtin.shell"]["cmd"]
    for variable, value in {"shoal_release": tmp_path / "new", "shoal_prefix": tmp_path}.items():
        script = script.replace(f"{{{{ {variable} | quote }}}}", str(value))
    done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (1, f"{judge} {new}\n")


@pytest.mark.parametrize("ran", [True, False])
def test_only_a_version_that_ran_is_started_again_after_a_failure(ran: bool, monkeypatch) -> None:
    used = []

    def start() -> None:
        if not used:
            raise FailedPrecondition("shoald does not start")

    monkeypatch.setattr(install.service, "running", lambda: ran)
    monkeypatch.setattr(install.service, "start", start)
    monkeypatch.setattr(install.release, "take_into_use", used.append)
    with pytest.raises(FailedPrecondition):
        install._start(Path("new"), Path("old"))
    assert used == ([Path("old")] if ran else [])


class Upgrade:
    """This is `shoal upgrade`, with machines that only note their turn."""

    def __init__(self, call: Run, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self._call, self._file, self._target = call, folder / "shoal.whl", 0
        self.installed: list[str] = []
        self._file.touch()
        monkeypatch.setattr(machine, "check", lambda *_: machine.Checked(self._target, version="V"))
        monkeypatch.setattr(machine, "install", lambda _, address, __: self.installed.append(address) or [])

    def __call__(self, target: int, *flags: str) -> tuple[int, str]:
        self._target = target
        done = self._call("upgrade", *flags, str(self._file))
        return done.status, done.out + done.err


@pytest.fixture
def upgrade(run, tmp_path, monkeypatch) -> Upgrade:  # noqa: F811
    return Upgrade(run, tmp_path, monkeypatch)


@pytest.mark.parametrize("words", [(), ("--dry-run",)])
@pytest.mark.parametrize(
    ("target", "formats", "allowed"),
    [
        (NEW, (PREVIOUS, PREVIOUS, PREVIOUS), True),
        (PREVIOUS, (PREVIOUS, NEW, NEW), True),
        (PREVIOUS, (NEW, NEW, NEW), False),
        (NEW, (OLD, OLD, OLD), False),
        (NEW, (OLD, PREVIOUS, PREVIOUS), False),
        (NEW, (PREVIOUS, PREVIOUS, OLD), False),
    ],
)
def test_the_command_follows_the_rule(engine, upgrade, words, target, formats, allowed) -> None:  # noqa: F811
    manage(engine, *formats)
    status, said = upgrade(target, *words)
    assert status == (0 if allowed else 1), said
    assert upgrade.installed == (["b", "a"] if allowed and not words else [])


def test_tasks_that_stopped_during_a_nodes_turn_are_reported(engine, upgrade: Upgrade) -> None:  # noqa: F811
    """On b, a task of web is replaced, a job ends, and a service is removed. On a, all tasks keep running."""

    def tasks(call) -> list[dict]:
        (node,) = json.loads(call.query["filters"])["node"]
        services = ["db"] if "b" in upgrade.installed and node == "b" else ["db", "web", "job", "removed"]
        running = [{"ID": node + id, "ServiceID": id, "Status": {"State": "running"}} for id in services]
        return [each | {"JobIteration": {}} if each["ServiceID"] == "job" else each for each in running]

    manage(engine, PREVIOUS, PREVIOUS, PREVIOUS)
    engine.on("GET", "/tasks", tasks)
    engine.on("GET", "/services", [{"ID": id, "Spec": {"Name": id}} for id in ("db", "web", "job")])
    status, said = upgrade(NEW)
    assert (status, upgrade.installed) == (0, ["b", "a"])
    assert re.findall(r"stopped on (\w+) during its upgrade: (.*?)\.", said) == [("b", "web")]
    assert said.index("stopped on b") < said.index("a: upgrading"), "in time to spare the next node"
