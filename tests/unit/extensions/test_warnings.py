"""A label that is mistyped, misplaced or stored with a bad value gets a warning, and no reader raises."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from cluster.extensions.registry import OPTIONS, label_warnings
from cluster.spec import EndpointSpec, PortConfig, ServiceSpec
from cluster.validation.specs import check_service
from tests.fuzz.targets import read_stored_labels
from tests.unit.extensions.answers import SHAPES, recorded, spec_of

TYPOS = {
    "shoal.autoscale.maxx": "shoal.scale.max",
    "shoal.priorty": "shoal.priority",
    "shoal.min_running": "shoal.min-running",
    "shoal.depends_on": "shoal.depends-on",
    "shoal.Scale.Max": "shoal.scale.max",
    "shoal.readiness.http": "shoal.ready.http",
    "shoal.shedule": "shoal.schedule",
    "shoal.publsh": "shoal.publish",
    "shoal.publsh.8080/tcp": "shoal.publish.8080/tcp",
    "shoal.priority ": "shoal.priority",
    " shoal.priority": "shoal.priority",
    "Shoal.Priority": "shoal.priority",
    "shaol.priority": "shoal.priority",
    "shoal_priority": "shoal.priority",
    "x-shoal.priority": "shoal.priority",
    "shoal.canary": "shoal.release.canary",
    "shoal.cron": "shoal.schedule",
    "shoal.privileged": "shoal.container.privileged",
    "shoal.failover": "shoal.failover.after",
    "shoal.alow": "shoal.allow",
    '"shoal.allow': "shoal.allow",
    "“shoal.allow": "shoal.allow",
    "'shoal.priority'": "shoal.priority",
    "\ufeffshoal.move": "shoal.move",
    "shoal_min_running": "shoal.min-running",
    "SHOAL_SCALE_MAX": "shoal.scale.max",
    "com.shoal.allow": "shoal.allow",
}


@pytest.mark.parametrize(("key", "meant"), TYPOS.items())
def test_a_typo_is_accepted_with_the_right_spelling(key: str, meant: str) -> None:
    spec = spec_of({key: "5"})
    check_service(spec)
    assert label_warnings(spec) == [f"label {key!r} is unknown and has no effect: did you mean {meant}?"]


@pytest.mark.parametrize("label", OPTIONS)
def test_a_container_label_is_sent_to_the_service(label: str) -> None:
    (warning,) = label_warnings(spec_of({}, inner={label: "5"}))
    assert f"has no effect: {label} goes to the service" in warning


@pytest.mark.parametrize(
    ("labels", "words"),
    [
        ({"shoal.zzz": "1"}, "docs/reference/labels.md lists"),
        ({"shoal.version": "2"}, "it is a label of secrets and configs"),
        ({"shoal.encryption.rotation": "1h"}, "it is a label of networks"),
        ({"shoal.depends-on": "web db"}, "did you mean web,db?"),
        ({"shoal.http.host": "a.org", "shoal.http.port": "80", "shoal.http.path": "/api/*"}, "mean /api/?"),
        ({"shoal.container.owner": "ann"}, "is unknown and has no effect"),
        ({"shoal.priority": "high"}, "not 'high'. It counts as not set"),
        ({"shoal.scale.max": "5"}, "Autoscaling is off"),
        ({"shoal.scale.max": "many"}, "not 'many'. Autoscaling is off"),
    ],
)
def test_what_does_not_do_what_it_seems_to_is_told(labels: dict[str, str], words: str) -> None:
    (warning,) = label_warnings(spec_of(labels))
    assert words in warning


def test_other_labels_and_those_that_shoal_writes_get_no_warning() -> None:
    own = {"shoal.shared": "true", "shoal.migrate.replicas": "3"}
    foreign = {"traefik.enable": "true", "shoal-team": "a", "salsa.move": "x", "solo.io/name": "a"}
    assert label_warnings(spec_of(own | foreign, inner=foreign)) == []


def test_warnings_are_bounded() -> None:
    found = label_warnings(spec_of({f"shoal.{'x' * 900}{number}": "" for number in range(200)} | TYPOS))
    assert len(found) <= 20
    assert max(map(len, found)) < 200


def test_accepted_options_get_no_warning() -> None:
    for (labels, shape), answer in recorded()["labels"]:
        if answer["verdict"] is None and labels.keys() <= OPTIONS.keys():
            assert all("did you mean" in each for each in label_warnings(spec_of(labels, shape))), labels


def test_a_bad_label_does_not_block_its_neighbours() -> None:
    stored = spec_of({"shoal.container.owner": "ann"})
    check_service(spec_of({"shoal.container.owner": "ann", "shoal.container.shm-size": "1m"}), stored)
    for more in ({"shoal.container.shm-size": "big"}, {"shoal.container.owner": "bob"}):
        with pytest.raises(InvalidArgument):
            check_service(spec_of({"shoal.container.owner": "ann", **more}), stored)


_VALUES = st.one_of(
    st.sampled_from([option.example for option in OPTIONS.values()]),
    st.text("0123456789%smh.,:=/*-+ \"'[]{}@L#", max_size=12),
    st.text(st.characters(exclude_characters="\0", codec="utf-8"), max_size=8),
)
_KEYS = st.builds(str.__add__, st.sampled_from(list(OPTIONS)), st.sampled_from(["", "", "", ".x", ".80"]))


@settings(deadline=None)
@given(
    st.dictionaries(_KEYS, _VALUES, max_size=6),
    st.sampled_from(sorted(SHAPES.keys() - {"replicated-volume"})),
)
def test_stored_labels_are_read_and_left_alone_without_an_error(labels: dict[str, str], shape: str) -> None:
    spec = spec_of(labels, shape)
    read_stored_labels(spec)
    check_service(spec, spec)


@pytest.mark.parametrize(
    ("labels", "warned"),
    [
        ({"shoal.publish.8110": "lo"}, ["shoal.publish.8110"]),
        ({"shoal.publish.policy.8111/udp": "local"}, ["shoal.publish.policy.8111/udp"]),
        ({"shoal.publish.8111": "lo", "shoal.publish.8111/tcp": "eth0"}, ["shoal.publish.8111"]),
        ({"shoal.publish": "eth0", "shoal.publish.8111": "lo"}, []),
    ],
)
def test_a_port_s_label_that_restricts_nothing_gets_a_warning(
    labels: dict[str, str], warned: list[str]
) -> None:
    spec = ServiceSpec(labels=labels, endpoint_spec=EndpointSpec(ports=[PortConfig(published_port=8111)]))
    assert [each.split()[1] for each in label_warnings(spec)] == warned
