"""`shoal install` brings haproxy without its own service, or recommends it."""

from pathlib import Path

import pytest

from shoal import needs
from shoal.tools.install import commands, release, service


@pytest.mark.parametrize(
    ("there", "by_dpkg", "done", "advice"),
    [
        (False, False, ["dnf install haproxy", "haproxy.service"], False),
        (True, False, [], False),
        (False, True, [], True),
    ],
)
def test_only_a_haproxy_that_shoal_brought_loses_its_service(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    there: bool,
    by_dpkg: bool,
    done: list[str],
    advice: bool,
) -> None:
    steps: list[str] = []
    monkeypatch.setattr(needs.Need, "found", lambda _: Path("haproxy") if there or steps else None)
    monkeypatch.setattr(needs, "manager", lambda: "dnf")
    monkeypatch.setattr(release, "in_use", lambda: None)
    monkeypatch.setattr(commands, "_run_package_manager", steps.append)
    monkeypatch.setattr(service, "disable", steps.append)
    if by_dpkg:
        monkeypatch.setenv("DPKG_MAINTSCRIPT_PACKAGE", "shoal")
    commands._bring_haproxy(yes=True)
    assert (steps, "needs haproxy: dnf install haproxy" in capsys.readouterr().err) == (done, advice)
