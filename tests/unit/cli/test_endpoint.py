"""Which engine a command talks to, and how an ssh address is read."""

import hashlib
import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.errors import InvalidArgument
from shoal.client.engine.endpoint import Source, certificates_folder, choose
from shoal.client.engine.known_clusters import KnownClusters
from shoal.client.engine.ssh import Destination
from shoal.client.engine.transport import DEFAULT_HOST

CONTEXTS = {"prod": "ssh://prod", "test": "tcp://test:2376", "desktop": "unix:///home/ann/docker.sock"}


def configured(folder: Path, current: str = "", saved: str = "") -> dict[str, str]:
    for name, host in CONTEXTS.items():
        meta = folder / "contexts/meta" / hashlib.sha256(name.encode()).hexdigest()
        meta.mkdir(parents=True)
        (meta / "meta.json").write_text(json.dumps({"Endpoints": {"docker": {"Host": host}}}))
    (folder / "config.json").write_text(json.dumps({"currentContext": current}))
    if saved:
        KnownClusters(folder).set_default(saved)
    return {"DOCKER_CONFIG": str(folder)}


@pytest.mark.parametrize(
    ("host", "context", "variables", "chosen"),
    [
        ("ssh://flag", None, {"SHOAL_HOST": "ssh://own"}, "ssh://flag"),
        (None, "test", {"SHOAL_HOST": "ssh://own"}, "tcp://test:2376"),
        (None, None, {"SHOAL_HOST": "ssh://own", "DOCKER_HOST": "ssh://other"}, "ssh://own"),
        (None, None, {"DOCKER_HOST": "ssh://other", "DOCKER_CONTEXT": "test"}, "ssh://other"),
        (None, None, {"DOCKER_CONTEXT": "test"}, "tcp://test:2376"),
        (None, "default", {}, DEFAULT_HOST),
        (None, None, {}, "ssh://prod"),
    ],
)
def test_precedence(
    tmp_path: Path, host: str | None, context: str | None, variables: dict[str, str], chosen: str
) -> None:
    environ = configured(tmp_path, "prod", "ssh://saved") | variables
    assert choose(host, context, environ, node=False).hosts == (chosen,)


def test_a_node_stays_with_its_own_engine_and_says_so(tmp_path: Path) -> None:
    environ = configured(tmp_path, "prod", "ssh://saved")
    chosen = choose(None, None, environ, node=True)
    assert chosen.hosts == (DEFAULT_HOST,)
    assert "--context prod" in chosen.remark
    chosen = choose(None, None, environ | {"DOCKER_CONTEXT": "prod"}, node=True)
    assert chosen.hosts == ("ssh://prod",)
    assert "DOCKER_CONTEXT" in chosen.remark


@pytest.mark.parametrize("current", ["", "default", "desktop"])
def test_a_saved_cluster_comes_before_a_local_engine(tmp_path: Path, current: str) -> None:
    chosen = choose(None, None, configured(tmp_path, current, "ssh://saved"), node=False)
    assert (chosen.hosts, chosen.source) == (("ssh://saved",), Source.SAVED)


def test_mistakes_are_named(tmp_path: Path) -> None:
    environ = configured(tmp_path, "gone")
    with pytest.raises(InvalidArgument, match="no context 'gone'"):
        choose(None, None, environ, node=False)
    with pytest.raises(InvalidArgument, match="give one of them"):
        choose("ssh://a", "prod", environ, node=False)


def test_only_commas_before_addresses_make_a_list() -> None:
    assert choose("ssh://a, unix:///b,c,", None, {}, node=False).hosts == ("ssh://a", "unix:///b,c")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("ssh://ann@Prod:2222/run/a.sock", ["-l", "ann", "-p", "2222", "--", "Prod"]),
        ("ann@example.org@[2001:db8::1]", ["-l", "ann@example.org", "--", "2001:db8::1"]),
        ("alias", ["--", "alias"]),
    ],
)
def test_ssh_addresses(text: str, words: list[str]) -> None:
    assert Destination.parse(text).words() == words


@pytest.mark.parametrize(
    "text", ["-v", "-v@a", "%2Dv@a", "a b", "a;b", "a:0", "a:x", "ann:word@a", "@a", "", "a\n", "tcp://a"]
)
def test_what_is_no_ssh_address_is_refused(text: str) -> None:
    with pytest.raises(InvalidArgument):
        Destination.parse(text)


@given(st.text("ab-@:/[]%2.1 ,é", max_size=14))
def test_an_ssh_address_is_refused_or_reads_as_it_is_written(text: str) -> None:
    try:
        read = Destination.parse(text)
    except InvalidArgument:
        return
    assert Destination.parse(str(read)) == read
    assert not read.host.startswith("-")
    assert not read.user.startswith("-")


def test_tls_files_are_sought_in_dockers_folder_unless_the_home_directory_has_some(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    assert str(certificates_folder({"DOCKER_CONFIG": "/elsewhere"})) == "/elsewhere"
    (tmp_path / ".docker").mkdir()
    (tmp_path / ".docker/ca.pem").touch()
    assert certificates_folder({"DOCKER_CONFIG": "/elsewhere"}) == tmp_path / ".docker"
