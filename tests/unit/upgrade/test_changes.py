"""A dry run names each stored label that will mean something else."""

import pytest

from cluster.extensions.registry import OPTIONS
from cluster.objects.formats import NEWEST_FORMAT, Format
from cluster.spec import ServiceSpec
from shoal.client.typed import typed
from shoal.earlier.upgrade.changes import Stored, changes


def said(labels: dict[str, str], release: Format = Format.FIRST, **fields: object) -> list[str]:
    spec = typed({"Name": "web", "Labels": labels, **fields}, ServiceSpec)
    return [each for each in changes(Stored([spec], {}), release) if each.startswith("service web: ")]


@pytest.mark.parametrize("label", [label for label in OPTIONS if not label.startswith("shoal.publish")])
def test_every_option_that_the_first_release_ignored_is_named(label: str) -> None:
    for value in (OPTIONS[label].example, "non sense?"):
        assert any(label in each for each in said({label: value}))


def test_what_a_release_acted_on_is_not_named() -> None:
    labels = {"shoal.publish.policy": "local", "shoal.container.privileged": "true", "team": "a"}
    (sentence,) = said(labels)
    assert "shoal.container.privileged=true did nothing, and will take effect in new tasks" in sentence
    assert said(labels, Format.SECOND) == []
    assert len(said({"shoal.allow": "80=web"}, Format.SECOND)) == 1
    assert changes(Stored([ServiceSpec(labels=labels)], {}), NEWEST_FORMAT) == []


def test_after_the_third_release_only_the_labels_that_are_new_are_named() -> None:
    mounts = {"ContainerSpec": {"Mounts": [{"Type": "volume", "Source": "db"}]}}
    labels = {"shoal.allow": "80=web", "shoal.ready.ports": "80"}
    (sentence,) = said(labels, Format.THIRD, TaskTemplate=mounts)
    assert "shoal.ready.ports=80 did nothing, and will take effect" in sentence


def test_a_bad_label_that_turns_its_feature_off_takes_the_good_ones_along() -> None:
    (sentence,) = said({"shoal.scale.max": "many", "shoal.scale.cpu": "70%"})
    assert sentence.endswith("Autoscaling is off")


def test_a_hook_s_command_is_not_shown() -> None:
    assert "hunter2" not in said({"shoal.container.post-start": "login hunter2"})[0]


@pytest.mark.parametrize(("driver", "words"), [("local", "will be waited for"), ("shoal", "will take over")])
def test_the_failover_delay_of_volumes_is_named(driver: str, words: str) -> None:
    mount = {"Type": "volume", "Source": "db", "VolumeOptions": {"DriverConfig": {"Name": driver}}}
    (sentence,) = said({}, Format.SECOND, TaskTemplate={"ContainerSpec": {"Mounts": [mount]}})
    assert words in sentence


@pytest.mark.parametrize("label", ["shoal.depends-on", "shoal.stack.depends-on"])
@pytest.mark.parametrize(
    ("condition", "mode", "named"),
    [
        ("service_completed_successfully", "Replicated", True),
        ("service_completed_successfully", "ReplicatedJob", False),
        ("service_healthy", "Replicated", False),
    ],
)
def test_only_a_migration_that_is_no_job_runs_once_more(label: str, condition: str, mode: str, named: bool):
    stack = {"com.docker.stack.namespace": "shop"}
    web = ServiceSpec(name="shop_web", labels=stack | {label: f"migrate:{condition}"})
    migrate = typed({"Name": "shop_migrate", "Labels": stack, "Mode": {mode: {}}}, ServiceSpec)
    again = [each for each in changes(Stored([web, migrate], {}), Format.SECOND) if "once more" in each]
    assert [each.partition(":")[0] for each in again] == (["service shop_migrate"] if named else [])
