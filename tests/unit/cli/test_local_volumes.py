"""`shoal volume` and `shoal stack rm` with local volumes, against a fake engine."""

import json
import re
import shlex
from typing import Any

import msgspec
import pytest

from cluster.values.stack_label import STACK
from cluster.volumes.catalog import Catalog, LocalVolume, SetAsideBy, Standing
from tests.fakes.engine_api import FakeEngine
from tests.unit.cli.conftest import Run
from tests.unit.cli.sample_volumes import VOLUME

PATH = "/shoal/local-volumes"


def local(name: str, number: int = 2, kind: str = "local", **more: Any) -> LocalVolume:
    return LocalVolume(
        name=name, kind=kind, node=f"host{number}", node_id=f"n{number}", status=Standing.USED, **more
    )


def having(engine: FakeEngine, *volumes: LocalVolume, replicated: Any = ()) -> None:
    def listed(call: Any) -> Any:
        named = (each for each in volumes if call.query.get("name") in (None, each.name))
        return msgspec.to_builtins(Catalog(tuple(named)))

    engine.on("GET", PATH, listed)
    engine.on("GET", "/shoal/volumes", list(replicated))
    engine.on("GET", "/info", {"Swarm": {"NodeID": "n1"}})
    for each in volumes:
        engine.on("DELETE", f"{PATH}/{each.name}", None)
        engine.on("DELETE", f"/volumes/{each.name}", None)


def deleted(engine: FakeEngine) -> list[tuple[str, str]]:
    return [(call.path, call.query.get("node", "")) for call in engine.calls if call.method == "DELETE"]


def test_scripts_get_no_local_volume_s_name_unasked(engine: FakeEngine, run: Run) -> None:
    data = local("data", size=2000, size_is_partial=True, services=("web",), writers=("web.1.x",))
    having(engine, data, local("data", 3), local("/srv", kind="folder"), replicated=[VOLUME])
    lines = [line.split() for line in run("volume", "ls").out.splitlines() if line]
    assert ["host2", "data", ">2kB", "web", "web.1", "ok"] in lines
    assert "data" not in [line[0] for line in lines]
    assert run("volume", "ls", "-q").out == run("volume", "ls", "--format", "{{.Name}}").out == "db\n"
    assert json.loads(run("volume", "ls", "--format", "json").out) == [VOLUME]
    assert run("volume", "ls", "-q", "--all").out == "db\ndata\n"
    assert run("volume", "ls", "-a", "--format", "{{.Kind}}").out.split()[-2:] == ["local", "folder"]


@pytest.mark.parametrize(("size", "shown"), [(4096, "other files"), (0, "missing"), (None, "missing")])
def test_a_volume_with_files_is_not_shown_as_missing(
    engine: FakeEngine, run: Run, size: int | None, shown: str
) -> None:
    having(engine, msgspec.structs.replace(local("data", size=size), status=Standing.MISSING))
    done = run("volume", "ls")
    assert done.out.rstrip().endswith(shown)
    assert done.err.startswith(f"{shown}: ")


def test_the_table_explains_what_a_recovery_left(engine: FakeEngine, run: Run) -> None:
    used = local("data", writers=("db.1.x", "my.tool"), containers=("my.tool",))
    having(engine, used, msgspec.structs.replace(local("data", 3), status=Standing.GIVEN_UP))
    done = run("volume", "ls")
    assert "db.1, my.tool" in done.out
    assert (
        done.err
        == "given up: this copy was abandoned. Its service continued with another copy, or without the data\n"
    )
    assert "db.1.x, my.tool" in run("volume", "ls", "-a", "--format", "{{.Writers}}").out


def test_inspect_shows_each_node_s_volume(engine: FakeEngine, run: Run) -> None:
    having(engine, local("data"), local("data", 3))
    assert run("volume", "inspect", "-f", "{{.Node}}", "data").out == "host2\nhost3\n"
    assert "Node: host3" in run("volume", "inspect", "--pretty", "--node", "host3", "data").out
    assert "volume data not found on host1" in run("volume", "inspect", "--node", "host1", "data").err


def test_rm_never_guesses_the_node(engine: FakeEngine, run: Run) -> None:
    having(engine, local("data"), local("data", 3), local("one"), local("db"), replicated=[VOLUME])
    assert "host2, host3 each have a local volume data" in run("volume", "rm", "data").err
    assert run("volume", "rm", "data", "--node", "").status == 2
    assert run("volume", "rm", "data", "--node", "host3").out == "data\n"
    assert run("volume", "rm", "one", "db").out == "one\ndb\n"
    assert deleted(engine) == [(f"{PATH}/data", "host3"), (f"{PATH}/one", "n2"), ("/volumes/db", "")]


def test_force_alone_reaches_no_other_node(engine: FakeEngine, run: Run) -> None:
    having(engine, local("cache"))
    done = run("volume", "rm", "--force", "cache")
    assert (done.status, deleted(engine)) == (0, [("/volumes/cache", "")])
    assert "the local volume cache on host2 was not removed" in done.err
    assert run(*done.err.split("`")[1].split()[1:]).status == 0
    assert deleted(engine)[-1] == (f"{PATH}/cache", "host2")


@pytest.fixture
def shop(engine: FakeEngine) -> FakeEngine:
    db = ("shop_db",)
    having(
        engine,
        local("shop_data", stack="shop", services=db),
        local("shop_data-before-20260102-120000-0000", set_aside_from="shop_data"),
        local("theirs", services=db),
        local("shop_shared", stack="shop", services=("bank_report", "shop_db")),
        local("shop_twin", stack="shop", services=db, mounted_by=("bank_report", "shop_db")),
        local("shop_far", 3, stack="shop", unreached="node down"),
        local("shop_idle", 3, unreached="node down"),
        local("bank_idle", 3, unreached="node down"),
        local("/srv", kind="folder", services=db),
        local("bank_data", stack="bank"),
        local("0" * 64, services=db),
        replicated=[VOLUME | {"Stack": "shop", "SetAside": []}],
    )
    own = {"ID": "s1", "Spec": {"Name": "shop_db", "Labels": {STACK: "shop"}}}
    other = {"ID": "s2", "Spec": {"Name": "bank_report"}}
    engine.on("GET", "/services", lambda call: [own] if call.query else [own, other])
    return engine


def test_copies_are_listed_and_outlast_their_stack_with_commands_that_delete_them(
    engine: FakeEngine, run: Run
) -> None:
    copy = "shop_gone-before-20260102-120000-0000"
    data = {"ID": "a1", "Node": "host3", "Time": "2026-01-02T12:00:00Z", "Size": 2000, "Reason": "failover"}
    mine = local(copy, set_aside_from="shop_gone", size=5000)
    having(engine, mine, local("bank_data"), replicated=[VOLUME | {"Stack": "bank", "SetAside": [data]}])
    for path in ("/services", "/networks", "/secrets", "/configs"):
        engine.on("GET", path, [])
    engine.on("POST", "/shoal/stacks/shop/removal", {"Stack": "shop", "TakesOnlyVolumes": True})
    engine.on("DELETE", f"{PATH}/{copy}", None)
    listed = run("volume", "ls", "--set-aside", "--format", "{{.Volume}} {{.Copy}} {{.Size}} {{.Origin}}")
    assert listed.out.splitlines() == ["db a1 2kB failover", f"shop_gone {copy} 5kB restore, import or clone"]
    said = run("stack", "rm", "--volumes", "--yes", "shop").err
    (command,) = re.findall("`shoal (.*)`", said)
    assert run(*shlex.split(command)).status == 0
    assert deleted(engine) == [(f"{PATH}/{copy}", "host2")]


def test_removing_a_stack_names_the_volumes_that_stay(shop: FakeEngine, run: Run) -> None:
    doomed = {"Stack": "shop", "Objects": [{"Kind": "service", "Name": "shop_db", "Fate": "doomed"}]}
    ended = {"Stack": "shop", "Ended": True}
    shop.on("POST", "/shoal/stacks/shop/removal", lambda call: doomed if call.query else ended)
    shop.on("GET", "/shoal/expiries", [])
    done = run("stack", "rm", "shop")
    assert (done.out, deleted(shop)) == ("service shop_db: removed\n", [])
    assert done.err.splitlines()[:-1] == [
        "volume shop_data on host2 stays",
        "volume shop_data-before-20260102-120000-0000 on host2 stays (it has data that was set aside)",
        "volume theirs on host2 stays (external, or not created by the stack)",
        "volume shop_shared on host2 stays (used by bank_report)",
        "volume shop_twin on host2 stays (used by bank_report)",
        "volume shop_far on host3 stays",
        "volume shop_idle on host3 stays",
        "folder /srv on host2 stays (a folder of the host)",
        "replicated volume db on host2 stays",
    ]


def test_volumes_asks_first_and_says_what_the_managers_have_done(shop: FakeEngine, run: Run) -> None:
    def thing(kind: str, name: str, fate: str, node: str = "", why: str = "") -> dict[str, str]:
        return {"Kind": kind, "Name": name, "Fate": fate, "Node": node, "Why": why}

    plan = [thing("service", "shop_db", "doomed"), thing("volume", "shop_csi", "doomed")]
    volumes = [
        thing("volume", "shop_data", "deleted", "host2"),
        thing("volume", "shop_shared", "kept", "host2", "it is in use outside the stack"),
        thing("volume", "shop_stuck", "doomed", "host2", "its disk fails"),
    ]
    ended = {"Stack": "shop", "Ended": True, "Objects": volumes, "Nodes": {"host3": "it is down"}}
    path = "/shoal/stacks/shop/removal"
    preview = {"Stack": "shop", "Objects": plan, "TakesOnlyVolumes": True}
    shop.on("POST", path, lambda call: preview if call.query else ended)
    asked = run("stack", "rm", "--volumes", "shop").err
    assert "add --yes" in asked
    assert [line for line in asked.splitlines() if "will be deleted" in line] == [
        "volume shop_data on host2 will be deleted, with its data",
        "volume shop_far on host3 will be deleted, with its data, if the stack created it (node down)",
        "volume shop_idle on host3 will be deleted, with its data, if the stack created it (node down)",
        "replicated volume db on host2 will be deleted, with its data",
        "cluster volume shop_csi will be deleted, with its data",
    ]
    assert all(call.query for call in shop.asked("POST", path))
    done = run("stack", "rm", "--volumes", "--yes", "shop")
    assert (done.status, done.out) == (1, "service shop_db: removed\nvolume shop_data on host2: removed\n")
    sent = shop.asked("POST", path)[-1].body["OnlyVolumes"]
    assert sent.pop("") == ["shop_csi", "db"]
    assert [name for names in sent.values() for name in names] == ["shop_data", "shop_far", "shop_idle"]
    assert done.err.count("volume shop_shared on host2 stays") == 1
    assert "node host3 will delete its volumes and logs of stack shop later, because it is down" in done.err
    assert (
        "volume shop_stuck on host2 could not be deleted yet, and its node will try again: its disk fails"
        in done.err
    )
    assert deleted(shop) == []


def test_a_copy_names_its_restore_and_its_removal_the_lost_undo(engine: FakeEngine, run: Run) -> None:
    by = SetAsideBy(id="4f2a01", title="the restore of stack shop", time="2026-01-02T12:00:00Z")
    having(engine, local("data"), local("data", 3, set_aside_by=by))
    listed = run("volume", "ls", "--set-aside", "--format", "{{.Copy}} {{.Node}} {{.Created}} {{.Origin}}")
    assert re.fullmatch(r"data host3 .+ ago .*shop.*4f2a01.*\n", listed.out)
    assert by.id not in run("volume", "rm", "--node", "host2", "data").err
    engine.on("DELETE", f"{PATH}/data", lambda _: having(engine, local("data")))
    assert by.id in run("volume", "rm", "--node", "host3", "data").err


def test_the_advice_of_a_removal_deletes_a_volume_that_has_copies(engine: FakeEngine, run: Run) -> None:
    data = {"ID": "a1", "Node": "host3", "Time": "2026-01-02T12:00:00Z", "Size": 2000, "Reason": "restore"}
    having(engine, replicated=[VOLUME | {"Stack": "shop", "Services": [], "SetAside": [data]}])
    for path in ("/services", "/networks", "/secrets", "/configs"):
        engine.on("GET", path, [])
    engine.on("POST", "/shoal/stacks/shop/removal", {"Stack": "shop", "TakesOnlyVolumes": True})
    engine.on("DELETE", "/volumes/db", None)
    (command,) = re.findall("`shoal (.*)`", run("stack", "rm", "--volumes", "--yes", "shop").err)
    assert run(*shlex.split(command)).status == 0
    (call,) = (each for each in engine.calls if each.method == "DELETE")
    assert call.path == "/volumes/db"
    assert call.query.get("force")
