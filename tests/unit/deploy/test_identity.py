"""A project is recognised from any clone, and another one under its name is not."""

import subprocess
from pathlib import Path

import pytest

from cluster.api.stacks.marks import is_another, merged
from shoal.deploy.identity import origin_of, repository_of

BLOG = {"web": "ghost:5", "db": "postgres:17"}
WIKI = {"web": "wiki:2", "db": "postgres:17"}


@pytest.mark.parametrize(
    "url",
    [
        "git@github.com:Ann/shop.git",
        "https://github.com/ann/shop",
        "https://ci:token@mirror.example.org:8443/git/ann/shop.git/",
        "ssh://git@example.org:22/ann/shop.git",
        "https://example.org/ann/shop.git?private_token=a/b.git",
        "https://example.org/ann/shop/#token",
    ],
)
def test_a_remote_is_the_same_by_every_protocol(url: str) -> None:
    assert repository_of(url) == "ann/shop"


@pytest.mark.parametrize("url", ["/srv/ann/shop", "../shop", "file:///srv/shop", r"C:\src\shop", ""])
def test_a_local_remote_says_nothing(url: str) -> None:
    assert repository_of(url) == ""


@pytest.mark.parametrize(
    ("ours", "stored", "wanted", "another"),
    [
        ("folder:2 remote:a", "folder:1 remote:a commit:x", {"api": ""}, False),  # a shallow clone
        ("folder:2 remote:b commit:x", "folder:1 remote:a commit:x", WIKI, False),  # a fork
        ("folder:1 remote:b", "folder:1 remote:a", BLOG, True),  # one CI runner, two projects
        ("folder:1", "folder:1", {"api": ""}, False),
        ("folder:2", "folder:1 remote:a", {"web": "mirror.test/ghost:6", "db": "postgres:18"}, False),
        ("folder:2", "folder:1", {"web": "", "db": "postgres:17", "cache": "redis"}, True),
        ("folder:2", "folder:1", {**BLOG, "api": ""}, False),
        ("folder:2", "folder:1", WIKI, True),
        ("folder:2", "", WIKI, False),  # `stack deploy` made it
        ("folder:2", "", {"api": ""}, True),
    ],
)
def test_the_rule(ours: str, stored: str, wanted: dict[str, str], another: bool) -> None:
    assert is_another(ours.split(), stored.split(), wanted, BLOG) is another
    assert not is_another(ours.split(), stored.split(), wanted, {})


@pytest.mark.parametrize("image", ["", "web", "shoal.internal/app/web@sha256:" + "1" * 64])
def test_the_name_of_a_built_image_is_no_evidence(image: str) -> None:
    running = {"web": "shoal.internal/app/web@sha256:" + "0" * 64}
    assert is_another(["folder:2"], ["folder:1", "commit:x"], {"web": image}, running)


def test_the_folder_that_deployed_last_may_become_a_repository() -> None:
    stored = merged(["folder:2"], ["commit:x", "folder:1"])
    assert not is_another(["folder:2", "commit:y"], stored, {"web": ""}, BLOG)
    assert "commit:x" in merged(["folder:2", "remote:a"], ["commit:x", "remote:a", "folder:1"])


def test_clones_agree_and_the_folders_of_one_repository_do_not(tmp_path: Path) -> None:
    script = """
        git init -q one; cd one; mkdir a b; touch a/f b/f; git add .
        git -c user.name=me -c user.email=me@example.org commit -qm first
        git remote add origin https://me:password@example.org/ann/shop.git
        git clone -q . ../two; git clone -q --depth 1 file://$PWD ../shallow
        git -C ../shallow remote set-url origin git@example.org:ann/shop
    """
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, check=True)
    first = origin_of(tmp_path / "one/a")
    assert first.name == "the repository ann/shop/a"
    for folder, another in (("two/a", False), ("shallow/a", False), ("one/b", True)):
        assert is_another(origin_of(tmp_path / folder).marks, first.marks, {"x": ""}, BLOG) is another


def test_nested_groups_count_and_a_server_s_own_parts_do_not() -> None:
    assert repository_of("git@example.org:client/acme/site.git") == "client/acme/site"
    assert repository_of("https://example.org/scm/acme/site.git") == "acme/site"
    assert repository_of("https://example.org/a/b/_git/c") == repository_of("git@example.org:v3/a/b/c")


def test_a_copy_of_a_named_project_is_known_by_its_built_services() -> None:
    services = {"web": "", "worker": "", "db": "postgres:17"}
    running = services | dict.fromkeys(("web", "worker"), "shoal.internal/shop/web@sha256:" + "a" * 64)
    verdicts = [
        is_another(["folder:1"], ["commit:2"], services, running, named=each) for each in (False, True)
    ]
    assert verdicts == [True, False]
