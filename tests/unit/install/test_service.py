"""The service's unit, and what shoald has left in the kernel."""

import configparser
from pathlib import Path

import pytest
import yaml

from shoal.tools.install import remains, service

ROLE = Path(__file__).parents[3] / "ansible/roles/shoal/templates/shoald.service.j2"


def test_the_unit_takes_nothing_from_containers_and_ends_none() -> None:
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.optionxform = str  # type: ignore[assignment, method-assign]
    unit.read_string(service.unit(Path("/opt/shoal")))
    settings = unit["Service"]
    assert settings["ExecStart"] == "/opt/shoal/current/bin/shoald"
    assert settings["KillMode"] == "process"
    assert settings["OOMScoreAdjust"] == "-500"
    assert settings["OOMPolicy"] == "continue"
    assert settings["Delegate"] == "yes"
    taking = {"CapabilityBoundingSet", "NoNewPrivileges", "SystemCallFilter", "ProtectHome", "PrivateTmp"}
    assert not taking & set(settings)


def test_ansible_writes_the_same_unit() -> None:
    assert ROLE.read_text().replace("{{ shoal_prefix }}", "/srv/x") == service.unit(Path("/srv/x"))


def test_the_unit_brings_its_companions_and_ansible_writes_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tasks = yaml.safe_load((ROLE.parents[1] / "tasks/service.yml").read_text())
    copied = {copy["dest"]: copy["src"] for task in tasks if (copy := task.get("ansible.builtin.copy"))}
    by_ansible = {path.name: ROLE.parents[1] / "files" / copied[str(path)] for path in service.COMPANIONS}
    here = {tmp_path / "new" / path.name: name for path, name in service.COMPANIONS.items()}
    monkeypatch.setattr(service, "UNIT", tmp_path / "shoald.service")
    monkeypatch.setattr(service, "COMPANIONS", here)
    monkeypatch.setattr(service, "_systemctl", lambda *_: None)
    service.write_unit(Path("/opt/shoal"))
    assert "Wants=network-online.target shoal-shutdown.service" in service.UNIT.read_text()
    assert [path.read_text() for path in here] == [by_ansible[path.name].read_text() for path in here]


def test_mounts_are_found_at_and_below_a_folder_alone() -> None:
    table = "\n".join(
        f"{number} 1 0:1 / {place} rw shared:1 - tmpfs tmpfs rw"
        for number, place in enumerate(
            ("/", "/run", "/run/shoal", "/run/shoal/a\\040b", "/run/shoal2", "/var/lib/shoal/volumes/v/_data")
        )
    )
    assert remains.mounts_below(table, Path("/run/shoal")) == ["/run/shoal", "/run/shoal/a b"]
