"""What a swarm says, as folder and back; services that pause; which of them belong together."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from shoal.client.engine.requests import Json
from shoal.tools.migrate import folder, order
from shoal.tools.migrate.pausing import is_paused, paused, resumed
from shoal.tools.migrate.reading import Answers
from shoal.tools.migrate.secret_values import places
from shoal.tools.migrate.swarm import Swarm, portable


def test_nothing_names_the_old_clusters_ids(recorded: Answers) -> None:
    written = json.dumps(vars(portable(recorded)))
    for kind in ("nodes", "networks", "secrets", "configs", "services"):
        for found in getattr(recorded, kind):
            assert (found.get("ID") or found["Id"]) not in written
    swarm = portable(recorded)
    assert swarm.services["shop_db"]["TaskTemplate"]["Placement"]["Constraints"][1] == "node.hostname==mig"
    assert swarm.services["hostnet"]["TaskTemplate"]["Networks"] == [{"Target": "host"}]
    assert swarm.networks["shop_back"]["Options"] == {"encrypted": ""}


def test_networks_where_older_clients_wrote_them(recorded: Answers) -> None:
    (web,) = [each for each in recorded.services if each["Spec"]["Name"] == "web"]
    task = dict(web["Spec"]["TaskTemplate"])
    older = {**web["Spec"], "Networks": task.pop("Networks"), "TaskTemplate": task}
    assert portable(replace(recorded, services=[{**web, "Spec": older}])).services == {
        "web": portable(recorded).services["web"]
    }


def test_a_folder_is_read_as_it_was_written(recorded: Answers, tmp_path: Path) -> None:
    folder.save(portable(recorded), tmp_path)
    assert (tmp_path / "configs" / "blob").read_bytes() == b"\x00\x01binary"
    assert folder.load(tmp_path) == portable(recorded)


_texts = st.text(st.characters(exclude_categories=["Cs", "Cc"]), max_size=12)


@given(st.dictionaries(_texts.filter(bool), _texts, min_size=1), st.floats(0, 1), st.integers(0, 1 << 62))
def test_any_text_and_number_survives(
    tmp_path_factory: pytest.TempPathFactory, labels: dict[str, str], ratio: float, delay: int
) -> None:
    update = {"MaxFailureRatio": ratio, "Delay": delay}
    swarm = Swarm(
        services={"web": {"Labels": labels, "TaskTemplate": {"ForceUpdate": 0}, "UpdateConfig": update}}
    )
    place = tmp_path_factory.mktemp("any")
    folder.save(swarm, place)
    assert folder.load(place) == swarm


def test_a_name_that_leads_out_of_the_folder_is_refused(tmp_path: Path) -> None:
    with pytest.raises(InvalidArgument, match="no name of a config"):
        folder.save(Swarm(configs={"../x": {"Data": ""}}), tmp_path / "in")
    assert not (tmp_path / "x").exists()


_modes = st.sampled_from(
    [{"Global": {}}, {"GlobalJob": {}}, {"ReplicatedJob": {"TotalCompletions": 3}}]
) | st.builds(lambda count: {"Replicated": {"Replicas": count}}, st.integers(0, 99))


@given(_modes, st.lists(st.just("node.role==worker"), max_size=1))
def test_a_paused_service_remembers(mode: Json, constraints: list[str]) -> None:
    spec = {"Labels": {"a": "b"}, "Mode": mode, "TaskTemplate": {"Placement": {"Constraints": constraints}}}
    asleep = paused(spec)
    assert is_paused(asleep)
    assert not is_paused(spec)
    assert paused(asleep) == asleep
    assert resumed(asleep) == spec == resumed(spec)


def test_groups_are_services_that_share_networks(recorded: Answers) -> None:
    services = portable(recorded).services
    groups = order.groups(services, services)
    assert ["shop_cache", "shop_db", "web"] in groups
    assert sorted(name for group in groups for name in group) == sorted(services)
    assert order.left_behind(services, ["shop_db"]) == ["shop_cache", "web"]
    assert order.left_behind(services, ["hostnet", "agent"]) == []


@pytest.mark.parametrize(
    ("mount", "found"),
    [
        ({"Type": "volume", "Source": "a"}, ["volume a"]),
        ({"Type": "bind", "Source": "/srv"}, ["folder /srv"]),
        ({"Type": "bind", "Source": "/srv", "ReadOnly": True}, []),
        ({"Type": "bind", "Source": "/var/run/docker.sock"}, []),
        ({"Type": "tmpfs", "Target": "/a"}, []),
        (
            {
                "Type": "volume",
                "Source": "a",
                "VolumeOptions": {"DriverConfig": {"Options": {"type": "nfs"}}},
            },
            [],
        ),
    ],
)
def test_data_that_does_not_move_by_itself(mount: Json, found: list[str]) -> None:
    assert list(order.data({"TaskTemplate": {"ContainerSpec": {"Mounts": [mount]}}})) == found


def test_where_containers_have_their_secrets(recorded: Answers) -> None:
    swarm = portable(recorded)
    found = places(swarm.services, swarm.secrets)
    assert found["shop_db"] == {"db_password": "/run/secrets/password", "tls.key": "/run/secrets/tls.key"}
    templated = {**swarm.secrets, "tls.key": {"Templating": {"Name": "golang"}}}
    assert "tls.key" not in places(swarm.services, templated)["shop_db"]
