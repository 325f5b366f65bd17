"""The loop, with machines that come back, fail or stay away; and what a far shell is told."""

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from cluster.errors import InvalidArgument, ShoalError
from cluster.objects.formats import NEWEST_FORMAT
from cluster.values.version import VERSION
from shoal.tools.upgrade import machine
from shoal.tools.upgrade.commands import TIMEOUT_SECONDS, Cluster, run
from shoal.tools.upgrade.order import Machine

WORKER, LEADER = Machine("1", "host2", "192.0.2.12", "worker"), Machine("2", "host1", "192.0.2.11", "leader")


class World:
    """Machines that are away for a few seconds after their upgrade."""

    def __init__(self, away: float) -> None:
        self.now, self.away, self.back = 0.0, away, 0.0
        self.installed: list[str] = []

    def look(self) -> Cluster:
        if self.now < self.back:
            raise ShoalError("no engine answers")
        return Cluster([WORKER, LEADER], "")

    def install(self, each: Machine) -> None:
        assert self.now >= self.back, "two machines at once"
        self.installed.append(each.name)
        self.back = self.now + self.away

    def sleep(self, seconds: float) -> None:
        self.now += seconds

    def run(self, install: Callable[[Machine], None] | None = None) -> None:
        run(self.look, install or self.install, clock=lambda: self.now, sleep=self.sleep)


def test_one_after_the_other_each_when_the_last_is_back() -> None:
    world = World(away=7)
    world.run()
    assert world.installed == ["host2", "host1"]
    assert world.now >= 14


def test_a_machine_is_examined_when_it_is_back_and_before_the_next_one_starts() -> None:
    world, examined = World(away=7), []

    def returned(each: Machine) -> None:
        examined.append((each.name, world.now, len(world.installed)))

    run(world.look, world.install, clock=lambda: world.now, sleep=world.sleep, returned=returned)
    assert examined == [("host2", 7, 1), ("host1", 14, 2)]


def test_it_stops_at_the_first_that_does_not_come_back() -> None:
    world = World(away=TIMEOUT_SECONDS + 10)
    with pytest.raises(ShoalError, match=r"stopped at host2: no engine answers\nnot upgraded: host1"):
        world.run()
    assert world.installed == ["host2"]


def test_it_stops_at_the_first_that_can_not_install_it() -> None:
    def install(each: Machine) -> None:
        raise ShoalError("No space left on device")

    with pytest.raises(
        ShoalError, match="stopped at host2: No space left on device\nnot upgraded: host2, host1"
    ):
        World(away=0).run(install)


def test_a_cluster_that_is_not_well_is_left_alone() -> None:
    def install(each: Machine) -> None:
        raise AssertionError("it must not")

    with pytest.raises(ShoalError, match="nothing was upgraded: host3 is away"):
        run(lambda: Cluster([WORKER], "host3 is away"), install, clock=lambda: 0.0)


def test_the_far_shell_gets_a_file_s_name_as_it_is(tmp_path: Path) -> None:
    """What ssh would send is typed here, by a shell; apt-get is a script that shows what it was given."""
    (tmp_path / "apt-get").write_text('#!/bin/sh\nfor last; do :; done; basename "$last"; cat "$last"\n')
    (tmp_path / "sudo").write_text('#!/bin/sh\nshift; exec "$@"\n')
    for program in ("apt-get", "sudo"):
        (tmp_path / program).chmod(0o755)
    name = 'it\'s $(new); "1".deb'
    *ssh, far = machine.command("192.0.2.11", "ann", machine.installation(Path(name)), name)
    assert ssh[-4:] == ["-l", "ann", "--", "192.0.2.11"]
    done = subprocess.run(
        ["sh", "-c", far],
        input="release",
        env={"PATH": f"{tmp_path}:/usr/bin:/bin"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.stdout, done.stderr) == (f"{name}\nrelease", "")


def test_the_installers_warnings_come_back_from_a_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / "ssh").write_text("#!/bin/sh\necho Copying; echo 'warning: an old Python' >&2\n")
    (tmp_path / "ssh").chmod(0o755)
    (file := tmp_path / "shoal.deb").touch()
    monkeypatch.setenv("PATH", str(tmp_path))
    assert machine.install(file, "192.0.2.11", "") == ["warning: an old Python"]


def test_the_release_judges_the_flags_and_the_file_of_the_daemon_that_runs(tmp_path: Path) -> None:
    """The package's Python is this one, and an idle process stands for the daemon."""
    (programs := tmp_path / "package/opt/bin").mkdir(parents=True)
    (settings := tmp_path / "daemon.json").write_text('{"tls": true}')
    flags = ["--config-file", str(settings), "--host=tcp://192.0.2.11:2376"]
    idle = [sys.executable, "-S", "-c", "print(flush=True); input()", "/opt/bin/shoald", *flags]
    with subprocess.Popen(
        idle, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    ) as daemon:
        daemon.stdout.readline()
        scripts = {
            programs / "shoald": "",
            programs / "python": f'shift; PYTHONPATH={Path(__file__).parents[3]} exec {sys.executable} "$@"',
            tmp_path / "dpkg-deb": f'cp -r {tmp_path}/package "$3"',
            tmp_path / "systemctl": f"echo {daemon.pid}",
            tmp_path / "sudo": 'shift; exec "$@"',
        }
        for path, text in scripts.items():
            path.write_text(f"#!/bin/sh\n{text}\n")
            path.chmod(0o755)
        command = ["sh", "-c", machine.validation(Path("shoal.deb")), "sh", "shoal.deb"]
        environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
        done = subprocess.run(command, input="", env=environment, capture_output=True, text=True, check=False)
    assert done.returncode != 0
    assert done.stdout.startswith(f"shoal-format={NEWEST_FORMAT.value} version={VERSION}\n")
    assert "tcp://192.0.2.11:2376 without asking clients for a certificate" in done.stderr


def test_a_package_for_another_python_names_it_and_is_not_judged(tmp_path: Path) -> None:
    (programs := tmp_path / "package/opt/bin").mkdir(parents=True)
    (programs / "shoald").touch()
    (programs / "python").symlink_to(tmp_path / "python3.99")
    (unpack := tmp_path / "dpkg-deb").write_text(f'#!/bin/sh\ncp -r {tmp_path}/package "$3"\n')
    unpack.chmod(0o755)
    command = ["sh", "-c", machine.validation(Path("shoal.deb")), "sh", "shoal.deb"]
    environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    done = subprocess.run(command, input="", env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert str(tmp_path / "python3.99") in done.stdout
    assert "shoal-format" not in done.stdout


def test_a_file_of_another_kind_is_refused() -> None:
    with pytest.raises(InvalidArgument, match=r"notes\.txt is not a Shoal package"):
        machine.installation(Path("notes.txt"))
