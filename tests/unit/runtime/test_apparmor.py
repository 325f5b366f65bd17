"""The containers' AppArmor profile: whom it lets a process signal and trace, and when it is loaded."""

import re
import subprocess
import threading
from pathlib import Path

import pytest

from worker.runtime.security import apparmor


def test_the_profile_can_be_compiled() -> None:
    parser = apparmor.parser()
    if parser is None:
        pytest.skip("needs apparmor_parser, of Debian's package apparmor")
    command = [parser, "--skip-kernel-load", "--skip-cache", "--stdout"]
    if (features := Path("/etc/apparmor.d/abi/3.0")).exists():  # or a kernel without AppArmor gets no peers
        command += ["--features-file", str(features)]
    made = subprocess.run(command, input=apparmor.profile_text().encode(), capture_output=True, check=True)
    assert b"docker-default\0" in made.stdout


@pytest.mark.parametrize("access", ["signal (send, receive)", "ptrace (trace, read, tracedby, readby)"])
def test_the_peers_are_the_containers_stacked_labels_and_no_process_of_the_node(access: str) -> None:
    peers = set(re.findall(rf"{re.escape(access)} peer=(.*),", apparmor.profile_text()))
    assert peers >= {
        "docker-default",
        "crun//&docker-default",
        "docker-default//&runc",
        "docker-default//&unconfined",
        "crun//&docker-default//&unconfined",
    }
    assert [peer for peer in peers if "docker-default" not in peer.split("//&")] == []


@pytest.mark.parametrize(("enabled", "supported"), [("Y\n", True), ("N\n", False)])
@pytest.mark.usefixtures("loads")
def test_the_kernel_says_whether_apparmor_is_on(tmp_path: Path, enabled: str, supported: bool) -> None:
    (tmp_path / "enabled").write_text(enabled)
    assert apparmor.supported(tmp_path / "enabled") is supported


@pytest.fixture
def loads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A new daemon on a kernel that has a `docker-default`. The file collects what the daemon loads."""
    loads, parser, profiles, folder = (tmp_path / name for name in ("loads", "parser", "profiles", "etc"))
    loads.touch()
    parser.write_text(f'#!/bin/sh\n[ "$1" = --replace ] && cat >>{loads}\n')
    parser.chmod(0o755)
    profiles.write_text("crun (unconfined)\ndocker-default (enforce)\n")
    (folder / "abstractions").mkdir(parents=True)
    (folder / "other").write_text("# profile docker-default {\nprofile docker-default-strict {}\n")
    monkeypatch.setattr(apparmor, "parser", lambda: str(parser))
    monkeypatch.setattr(apparmor, "LOADED", profiles)
    monkeypatch.setattr(apparmor, "_FOLDER", folder)
    monkeypatch.setattr(apparmor, "_up_to_date", threading.Event())
    return loads


def test_an_earlier_profile_is_replaced_once_and_a_removed_one_is_loaded_again(loads: Path) -> None:
    for _ in range(2):
        apparmor.ensure_loaded(apparmor.LOADED)
        assert loads.read_text() == apparmor.profile_text()
    apparmor.LOADED.write_text("crun (unconfined)\n")
    apparmor.ensure_loaded(apparmor.LOADED)
    assert loads.read_text() == apparmor.profile_text() * 2


def test_the_operators_own_profile_stays(loads: Path, tmp_path: Path) -> None:
    (tmp_path / "etc" / "docker").write_text("profile docker-default flags=(attach_disconnected) {}\n")
    apparmor.ensure_loaded(apparmor.LOADED)
    assert loads.read_text() == ""


def test_a_failed_refresh_is_logged_and_tried_again(loads: Path, caplog: pytest.LogCaptureFixture) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(apparmor, "parser", lambda: "false")
        apparmor.refresh()
    assert "keep their earlier AppArmor profile" in caplog.text
    apparmor.refresh()
    assert loads.read_text() == apparmor.profile_text()
