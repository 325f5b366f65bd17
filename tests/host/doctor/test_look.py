"""The doctor's look at the real machine."""

import socket
import sys
from pathlib import Path

import pytest

from netplane.kernel import links, netns
from shoal.tools.doctor import inspection as look_module
from shoal.tools.doctor import listening
from shoal.tools.doctor.inspection import look
from shoal.tools.doctor.machine import Place

pytestmark = pytest.mark.host


def test_facts_of_this_machine(tmp_path: Path) -> None:
    machine = look(Place(tmp_path / "data", ()))
    assert machine.may_try
    assert machine.kernel >= (4, 0)
    assert machine.cgroups in ("v1", "v2", "hybrid")
    assert machine.free > 0
    assert machine.tried["overlayfs"] == ""
    assert machine.runtimes


@pytest.mark.parametrize(
    ("kind", "place", "port"),
    [
        (socket.SOCK_STREAM, Place(cluster_port=24377), "24377/tcp"),
        (socket.SOCK_DGRAM, Place(data_port=24789), "24789/udp"),
    ],
)
async def test_a_port_that_somebody_else_has_is_told_with_who(
    kind: socket.SocketKind, place: Place, port: str
) -> None:
    def hold() -> tuple[dict[str, str], dict[str, str]]:
        netns.leave()
        with socket.socket(socket.AF_INET, kind) as holder:
            holder.bind(("0.0.0.0", int(port.partition("/")[0])))
            if kind == socket.SOCK_STREAM:
                holder.listen()
            taken = listening.taken(place, may_try=True)
        return taken, listening.taken(place, may_try=True)

    taken, free = await netns.in_thread(hold)
    assert taken.keys() == {port}
    assert "process" in taken[port]
    assert free == {}


async def test_vxlan_that_is_there_already_does_not_take_its_port(tmp_path: Path) -> None:
    def share() -> dict[str, str]:
        netns.leave()
        links.add_link("vx0", "vxlan", vxlan_id=5000, vxlan_port=24789)
        links.set_up("vx0")
        return listening.taken(Place(data_port=24789), may_try=True)

    assert await netns.in_thread(share) == {}


def test_a_busy_machine_lacks_nothing_for_that(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(look_module, "_IMPORT_SECONDS", 0.01)
    assert look_module._imports() == ""
    monkeypatch.setattr(look_module, "_IMPORT_SECONDS", 60)
    monkeypatch.setattr(look_module, "python", lambda module: (sys.executable, "-c", "import no_such_module"))
    assert look_module._imports() == "ModuleNotFoundError: No module named 'no_such_module'"
