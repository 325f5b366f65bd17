"""Going back names each setting that the earlier release would pass over, and stops unless told."""

import json
import random
import re
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from cluster.extensions.registry import OPTIONS
from cluster.objects import Cluster, FloatingAddress, Quota, ReplicatedVolume, Service, SetAside, User
from cluster.objects.formats import NEWEST_FORMAT, Format
from cluster.objects.ingress import Ingress
from cluster.objects.notifications import Channel
from cluster.seams import SECOND
from cluster.spec import ServiceSpec
from cluster.values.version import VERSION
from manager.backup.file import read_backup, write_backup
from shoal.earlier.upgrade.releases import KNOWN, gone_back_to, releases
from shoal.earlier.upgrade.unprotected import BOOKKEEPING, EFFECTS, unprotected
from shoal.tools.upgrade import machine
from tests.fakes.engine_api import FakeEngine
from tests.stored.record_state import STATE
from tests.support import releases as released
from tests.support.released_state import PASSPHRASE
from tests.unit.cli.conftest import Run, engine, run  # noqa: F401
from tests.unit.released import record_known

OLD, THIRD, LAST = releases()[0], releases()[1], releases()[-1]
CLUSTER = Cluster(id="c")


def service(**labels: str) -> Service:
    return Service(id="s", spec=ServiceSpec(name="web", labels={f"shoal.{k}": v for k, v in labels.items()}))


@pytest.mark.parametrize(
    ("stored", "sentence"),
    [
        (service(**{"http.password": "staff"}), "service web: label shoal.http.password=staff has no effect"),
        (service(**{"http.api.host": "a.test"}), "service web: label shoal.http.api.host=a.test has no"),
        (service(allow="80=api"), "service web: label shoal.allow=80=api has no effect (Network policy"),
        (replace(CLUSTER, users=(User(name="ann", expires_at=5),)), "user ann: the token's expiry has no"),
        (replace(CLUSTER, users=(User(name="ann", allow=("exec",)),)), "user ann: the setting allow has no"),
        (replace(CLUSTER, removed_users=("bob",)), "cluster: the certificates of removed users count"),
        (
            replace(CLUSTER, quotas=(Quota(stack="shop", tasks=0),)),
            "cluster: quota shop has no effect (tasks)",
        ),
        (replace(CLUSTER, floating_addresses=(FloatingAddress(address="192.0.2.9"),)), "cluster: floating"),
        (ReplicatedVolume(id="db", leased=SECOND), "replicated volume db: a copy takes over after seconds"),
        (ReplicatedVolume(id="db", set_aside=(SetAside(id="a"),)), "replicated volume db: its set-aside"),
    ],
)
def test_a_guard_is_named_for_the_releases_that_lack_it(stored, sentence: str) -> None:
    (said,) = unprotected([stored], OLD)
    assert said.startswith(sentence)
    assert unprotected([stored], THIRD) == unprotected([stored], LAST) == []


@pytest.mark.parametrize(
    "name", ["ready.ports", "health.action", "restart.lost", "discovery.early", "job.timeout"]
)
def test_a_label_of_the_fourth_release_is_named_for_the_third(name: str) -> None:
    stored = service(**{name: OPTIONS[f"shoal.{name}"].example})
    (sentence,) = unprotected([stored], THIRD)
    assert sentence.startswith(f"service web: label shoal.{name}=")
    assert unprotected([stored], LAST) == []


def test_what_is_off_or_known_is_not_named() -> None:
    web = service(**{"http.host": "a.test", "http.password": "off", "priority": "5", "note": "mine"})
    cluster = replace(CLUSTER, users=(User(name="ann", stacks=("shop",)),), heartbeat_fixed=True, format=2)
    assert unprotected([web, cluster, ReplicatedVolume(id="db", size=5, storage="folder")], OLD) == []


def test_no_secret_is_shown() -> None:
    cluster = replace(CLUSTER, ingress=Ingress(acme_dns_key="hunter2"))
    said = unprotected([cluster, service(**{"backup.dump": "dump -p hunter2"})], OLD)
    assert len(said) == 2
    assert "hunter2" not in str(said)


@pytest.mark.parametrize("asks", [False, True])
def test_a_channel_that_gets_no_output_would_get_it(asks: bool) -> None:
    cluster = replace(CLUSTER, channels=(Channel(name="chat", type="slack", url="u", include_output=asks),))
    said = ["channel chat: its messages quote what tasks and dumps printed"]
    assert unprotected([cluster], THIRD) == ([] if asks else said)
    assert unprotected([cluster], LAST) == []


def test_a_later_guard_is_named_without_a_line_for_it() -> None:
    later = msgspec.defstruct("User", [("subnets", tuple, ())], bases=(User,), frozen=True)
    cluster = replace(CLUSTER, users=(later(name="ann", subnets=("192.0.2.0/24",)),))
    assert unprotected([cluster], LAST) == ["user ann: the setting subnets has no effect"]
    without = LAST._replace(labels=frozenset())
    for label, option in OPTIONS.items():
        (said,) = unprotected([service(**{label.removeprefix("shoal."): option.example})], without)
        assert label in said


def test_the_record_is_what_the_releases_declare(tmp_path: Path) -> None:
    assert KNOWN.read_text() == record_known.recorded(tmp_path)


def test_structs_and_fields_still_have_the_names_by_which_they_are_listed() -> None:
    today = record_known.declared(Path(__file__).parents[3])["fields"]
    assert {struct for each in releases() for struct in each.fields} <= today.keys()
    listed = [place.split(".") for place in EFFECTS]
    listed += [[struct, name] for struct, names in BOOKKEEPING.items() for name in names.split()]
    assert [each for each in listed if each[1] not in ("*", *today[each[0]].split())] == []


@pytest.mark.parametrize(
    ("target", "version", "running", "newest_read", "back_to"),
    [
        (2, "", {"0.1.0", "0.2.0"}, 0, "0.1.0"),
        (3, "0.2.0", {"0.2.0", "7.0.0"}, 3, "0.2.0"),
        (3, "0.2.0", {"0.1.0", "0.2.0", ""}, 3, None),
        (3, "0.2.0", {"0.3.0"}, 3, "0.2.0"),
        (4, "0.3.0", {"0.2.0", "0.3.0"}, 4, None),
        (99, "7.0.0", {"0.2.0"}, 3, None),
        (0, "", {"7.0.0"}, 3, None),
        (4, "0.4.0.dev0", {"0.5.0"}, 4, "0.3.0"),
        (4, "0.4.0.dev0", {"0.3.0", "0.4.0.dev0"}, 4, None),
        (5, "0.4.0", {"0.4.0.dev0"}, 4, None),
        (5, "0.5.0.dev0", {"0.4.0", "0.4.0.dev0", "0.5.0.dev0"}, 5, None),
        (5, "0.5.0.dev0", {"0.5.0.dev0", "0.5.0"}, 5, "0.4.0"),
        (5, "0.5.0.dev0", {"0.5.0.dev0"}, 6, "0.4.0"),
    ],
)
def test_it_is_going_back_if_a_node_runs_a_later_release(
    target: int, version: str, running: set[str], newest_read: int, back_to: str | None
) -> None:
    release = gone_back_to(target, version, running, newest_read)
    assert (release and release.version) == back_to


def test_each_earlier_format_has_its_release_and_todays_version_is_later() -> None:
    formats = [each for each in Format if each > Format.FIRST][: len(releases())]
    assert [each.version for each in releases()] == [each.release.split()[0] for each in formats]
    assert gone_back_to(formats[-1], LAST.version, {VERSION}, 0) == LAST, "set the next version"
    assert gone_back_to(NEWEST_FORMAT, VERSION, {LAST.version}, formats[-1]) is None


class Upgrade:
    """`shoal upgrade` in a cluster of two managers that has the state which a release recorded."""

    def __init__(self, fake: FakeEngine, call: Run, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.engine, self._call, self._file = fake, call, folder / "shoal.whl"
        self.installed: list[str] = []
        self.checked, self.state = machine.Checked(2), released.THIRD
        self._file.touch()
        monkeypatch.setattr(machine, "check", lambda *_: self.checked)
        monkeypatch.setattr(
            machine, "install", lambda file, address, login: self.installed.append(address) or []
        )
        nodes = [
            {
                "ID": name,
                "Description": {"Hostname": name, "Engine": {"EngineVersion": "7.0.0"}},
                "Status": {"State": "ready", "Addr": name},
                "ManagerStatus": {"Leader": name == "a"},
            }
            for name in "ab"
        ]
        fake.on("GET", "/nodes", nodes)
        fake.on("GET", "/tasks", [])
        fake.on("GET", "/shoal/overview", {"Nodes": nodes})
        fake.on("GET", "/shoal/cluster/health", {"Managers": [], "Quorum": {"MayFail": 0}})
        fake.on("GET", "/shoal/cluster/format", {"Format": 2, "Nodes": [n | {"Format": 3} for n in nodes]})
        fake.on("GET", "/swarm/unlockkey", {"UnlockKey": ""})
        fake.on("GET", "/swarm", {"Spec": {"Dispatcher": {"HeartbeatPeriod": 20 * SECOND}}})
        fake.on("POST", "/shoal/cluster/backup", lambda call: self._backup(call.body["Passphrase"]))

    def _backup(self, passphrase: str) -> bytes:
        with (STATE / released.RECORDED_BY.get(self.state, self.state) / "backup").open("rb") as file:
            view = read_backup(file.read, PASSPHRASE).view
        return b"".join(write_backup(view, "a", passphrase, "passphrase", 0, random.Random(1)))

    def __call__(self, *flags: str) -> tuple[int, str]:
        done = self._call("upgrade", *flags, str(self._file))
        return done.status, done.out + done.err


@pytest.fixture
def upgrade(engine, run, tmp_path, monkeypatch) -> Upgrade:  # noqa: F811
    return Upgrade(engine, run, tmp_path, monkeypatch)


@pytest.mark.parametrize("flags", [(), ("--dry-run",), ("--allow-unprotected",)])
def test_the_command_stops_unless_told(upgrade: Upgrade, flags: tuple[str, ...]) -> None:
    status, said = upgrade(*flags)
    told = "--allow-unprotected" in flags
    assert (status, upgrade.installed) == ((0, ["b", "a"]) if told else (1, []))
    for words in ("shoal.http.password=staff", "user bob: the token's expiry", "shoal.allow=", "quota shop"):
        assert words in said
    assert ("add --allow-unprotected" in said) != told


def test_it_goes_back_unasked_to_a_release_that_knows_all_that_is_set(upgrade: Upgrade) -> None:
    upgrade.checked = machine.Checked(3, version="0.2.0")
    upgrade.state = released.SECOND
    status, said = upgrade()
    assert (status, said.splitlines()[-1]) == (0, "back at 0.2.0: b, a")


def test_tasks_that_stopped_during_a_nodes_turn_are_reported(upgrade: Upgrade) -> None:
    """On b, a task of web is replaced, a job ends, and a service is removed. On a, all tasks keep running."""

    def tasks(call) -> list[dict]:
        (node,) = json.loads(call.query["filters"])["node"]
        services = ["db"] if "b" in upgrade.installed and node == "b" else ["db", "web", "job", "removed"]
        running = [{"ID": node + id, "ServiceID": id, "Status": {"State": "running"}} for id in services]
        return [each | {"JobIteration": {}} if each["ServiceID"] == "job" else each for each in running]

    upgrade.engine.on("GET", "/tasks", tasks)
    upgrade.engine.on("GET", "/services", [{"ID": id, "Spec": {"Name": id}} for id in ("db", "web", "job")])
    status, said = upgrade("--allow-unprotected")
    assert (status, upgrade.installed) == (0, ["b", "a"])
    assert re.findall(r"stopped on (\w+) during its upgrade: (.*?)\.", said) == [("b", "web")]
    assert said.index("stopped on b") < said.index("a: going back"), "in time to spare the next node"


@pytest.mark.parametrize("release", released.since(released.FOURTH))
def test_it_goes_back_unasked_with_all_that_a_release_has_stored(upgrade: Upgrade, release: str) -> None:
    """The nodes read no later format, so only their versions tell that this is the way back."""
    format, version = released.FORMATS[release].value, released.VERSIONS[release]
    upgrade.checked, upgrade.state = machine.Checked(format, version=version), release
    nodes = [{"ID": name, "Format": format} for name in "ab"]
    upgrade.engine.on("GET", "/shoal/cluster/format", {"Format": format, "Nodes": nodes})
    status, said = upgrade()
    assert (status, said.splitlines()[-1]) == (0, f"back at {version}: b, a")


@pytest.mark.parametrize("version", ["0.3.0", "0.4.0.dev0"])
def test_the_way_back_is_guarded_whatever_a_release_calls_itself(upgrade: Upgrade, version: str) -> None:
    upgrade.checked, upgrade.state = machine.Checked(4, version=version), released.FIFTH
    status, said = upgrade()
    assert (status, upgrade.installed) == (1, [])
    assert "shoal.http.compress" in said


@pytest.mark.parametrize(("seconds", "warned"), [(5, True), (20, False), (60, False)])
def test_a_longer_heartbeat_is_asked_for_only_if_it_is_short(upgrade: Upgrade, seconds: int, warned: bool):
    upgrade.engine.on("GET", "/swarm", {"Spec": {"Dispatcher": {"HeartbeatPeriod": seconds * SECOND}}})
    assert ("--dispatcher-heartbeat" in upgrade("--allow-unprotected")[1]) == warned
