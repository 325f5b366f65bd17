"""The manual's commands are typed here, page by page, and what a page prints is compared.

A block that needs another place is typed by a test that names it (tests/manual/places.py).
"""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from shoal.tools.playground.layout import CLIENT, CLIENT_ADDRESS
from tests.manual.blocks import DISASTERS, ROOT, TUTORIAL, Block, blocks, pages
from tests.manual.images import WEB_SERVER, image
from tests.manual.places import named
from tests.manual.reader import Reader, at_a_host, in_the_clone, outside
from tests.support.buildx import buildx
from tests.support.cluster import Cluster, playground

pytestmark = [pytest.mark.playground, pytest.mark.timeout(900)]

ON_THE_MACHINE = "docs/how-to/playground.md"
"""This page drives a playground from outside; the last thing that it does is to remove it."""
IN_A_CLONE = "docs/concepts/simulator.md"
BUILDING = "docs/how-to/building.md"
WEB_APPLICATION = "docs/how-to/web-application.md"
TYPED = ("bash", "console", "nft")
CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
TABLE = "table inet firewall {\nchain rules {\n%s}\n}\n"
"""Where a page's lines for nftables belong; they are checked and not loaded."""


def typed(page: str) -> list[Block]:
    """The page's blocks that this test types, and the files that they work with."""
    found = [each for each in blocks(page) if each not in named()]
    return [each for each in found if each.language in TYPED or each.file]


def read(reader: Reader, page: str) -> None:
    """Do all that the page says."""
    for block in typed(page):
        try:
            if block.language == "bash":
                reader.run(block.text)
            elif block.language == "nft":
                reader.run(f"nft -c -f - <<END\n{TABLE % block.text}END\n")
            elif block.language == "console":
                assert not (wrong := list(reader.compare(block.text))), "\n".join(wrong)
            else:
                reader.save(block)
        except AssertionError as error:
            raise AssertionError(f"{block.place}: {error}") from None


@pytest.mark.long
def test_the_page_about_the_playground(docker_command: None, tmp_path: Path) -> None:
    """After the demo, but for its registry: the hosts have the image."""
    with playground(managers=3) as cluster:
        cluster.load(image(tmp_path, "registry:5000/demo/web:1", *WEB_SERVER))
        reader = outside(cluster.playground, tmp_path)
        try:
            read(reader, ON_THE_MACHINE)
        finally:
            reader.close()


@pytest.fixture(scope="module")
def manual_cluster(docker_command: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """The manager host1 is 192.0.2.11, and the workers host2 and host3 are 192.0.2.12 and 192.0.2.13.

    test_manual_story.py types the commands that need several managers.
    """
    folder = tmp_path_factory.mktemp("images")
    with playground(managers=1) as cluster:
        cluster.load(image(folder, "nginx:latest", *WEB_SERVER))
        cluster.load(image(folder, "alpine:latest", "sh"))
        yield cluster


WITH_THREE_MANAGERS = ("docs/how-to/production.md", "docs/how-to/upgrade.md")
ELSEWHERE = (ON_THE_MACHINE, IN_A_CLONE, BUILDING, WEB_APPLICATION, TUTORIAL, DISASTERS, *WITH_THREE_MANAGERS)


@pytest.mark.long
@pytest.mark.parametrize("page", [page for page in pages() if page not in ELSEWHERE and typed(page)])
def test_a_page_at_a_node(manual_cluster: Cluster, page: str, tmp_path: Path) -> None:
    reader = at_a_host(manual_cluster.playground, tmp_path)
    try:
        read(reader, page)
    finally:
        reader.close()
        manual_cluster.clear()


@pytest.mark.long
@pytest.mark.parametrize("page", WITH_THREE_MANAGERS)
def test_a_page_at_one_of_three_managers(docker_command: None, page: str, tmp_path: Path) -> None:
    with playground(managers=3) as cluster:
        reader = at_a_host(cluster.playground, tmp_path)
        try:
            read(reader, page)
        finally:
            reader.close()


@pytest.mark.long
def test_the_page_about_building(manual_cluster: Cluster, tmp_path: Path) -> None:
    """The reader has the plugin buildx, a key for npm and an agent for ssh."""
    if (plugin := buildx()) is None:
        pytest.skip("there is no buildx")
    reader = at_a_host(manual_cluster.playground, tmp_path)
    try:
        serve_a_repository(manual_cluster, tmp_path / "repositories")
        reader.run(
            f"mkdir -p .docker/cli-plugins; ln -s {plugin} .docker/cli-plugins; echo key=1 >.npmrc;"
            "export SSH_AUTH_SOCK=$HOME/agent; ssh-agent -D -a $SSH_AUTH_SOCK &"
            "until [ -e agent ]; do sleep 0.1; done;"
            "docker build --help | grep -q -e --check || docker buildx install"  # before version 23
        )
        read(reader, BUILDING)
    finally:
        reader.close()
        manual_cluster.clear()


@pytest.mark.long
def test_the_page_about_a_web_application(manual_cluster: Cluster, tmp_path: Path) -> None:
    """Scripts stand for Django and PostgreSQL. Each needs its secrets, and the migration its database."""
    has_secrets = '#!/bin/sh -e\n[ "$PGPASSWORD" = "$(cat /run/secrets/db_password)" ]\n[ "$SECRET_KEY" ]\n'
    project = {
        "Dockerfile": "FROM nginx\nCOPY --chmod=755 python gunicorn /usr/bin/\n",
        "gunicorn": f"{has_secrets}exec httpd -f -p 8000\n",
        "python": f'{has_secrets}wget -O- "$PGHOST:5432"\n[ "$2" != db_worker ] || exec sleep 1000\n',
    }
    database = (
        "test -s $POSTGRES_PASSWORD_FILE && ln -s /usr/sbin/nginx /bin/pg_isready"
        " && chmod +x /usr/sbin/nginx && exec httpd -f -p 5432 -h /srv"
    )
    manual_cluster.load(image(tmp_path, "postgres:17", "sh", "-c", database))
    reader = at_a_host(manual_cluster.playground, tmp_path)
    try:
        for name, text in project.items():
            (tmp_path / "home" / name).write_text(text)
        read(reader, WEB_APPLICATION)
    finally:
        reader.close()
        manual_cluster.clear()


def serve_a_repository(cluster: Cluster, folder: Path) -> None:
    """https://github.com/me/shop.git, as host1 knows it: the client outside has that name, and is trusted."""
    (folder / "shop/web").mkdir(parents=True)
    (folder / "shop/web/Dockerfile").write_text("FROM nginx AS test\nCOPY . /srv\nFROM nginx\n")
    script = f"""\
        cd {folder}/shop; git init -q -b main; git add .
        git -c user.name=me -c user.email=me@example.org commit -qm web; git clone -q --bare . ../me/shop.git
        """
    subprocess.run(["sh", "-ec", script], check=True)
    server = f"{sys.executable} -m tests.support.git_server {folder} github.com"
    ready = f"until [ -e {folder}/root.pem ]; do sleep 0.1; done"
    there = f"cd {ROOT}; setsid {server} </dev/null >{folder}/log 2>&1 & {ready}"
    assert cluster.playground.run(CLIENT, ["sh", "-c", there]).returncode == 0
    known = f"echo {CLIENT_ADDRESS} github.com >>/etc/hosts; cat {folder}/root.pem >>{CERTIFICATES}"
    assert cluster.playground.run("host1", ["sh", "-c", known]).returncode == 0


@pytest.mark.long
def test_the_page_about_the_simulator(tmp_path: Path) -> None:
    reader = in_the_clone(tmp_path)
    try:
        read(reader, IN_A_CLONE)
    finally:
        reader.close()


def test_the_workflows_for_previews(manual_cluster: Cluster, tmp_path: Path) -> None:
    """Their script lines run with the page's files and tokens, through the port of `shoal web`. Shoal is
    installed already, so pip and pipx only check what they are given."""
    page, reader = "docs/how-to/previews.md", at_a_host(manual_cluster.playground, tmp_path)
    github, gitlab = (
        yaml.safe_load((ROOT / f"examples/previews/{name}.yml").read_text()) for name in ("github", "gitlab")
    )

    def run(lines: list[str], token: str, variables: str, *, checkout: bool) -> None:
        script = tmp_path / "job"
        script.write_text("\n".join(['pip() { [ "$*" = "install a.whl" ]; }; pipx() { pip "$@"; }', *lines]))
        given = f"SHOAL_SOURCE=a.whl SHOAL_HOST=tcp://192.0.2.11:2376 SHOAL_TOKEN=$(cat ../{token})"
        folder = "." if checkout else '"$(mktemp -d -p ..)"'
        reader.run(f"(cd {folder} && SHOAL_PROJECT=shop {given} {variables} bash -e {script})")

    def on_github(job: str, token: str) -> None:
        exported = 'set -a; . "$GITHUB_ENV"; set +a'
        steps = [f"{step['run']}\n{exported}" for step in github["jobs"][job]["steps"] if "run" in step]
        assert "${{" not in "".join(steps)
        files = "RUNNER_TEMP=$HOME GITHUB_ENV=$HOME/env GITHUB_OUTPUT=$HOME/output"
        checkout = any("checkout" in step.get("uses", "") for step in github["jobs"][job]["steps"])
        run(
            steps,
            token,
            f'{files} SHOAL_CA="$(cat ../trusted)" DOCKER_TLS_VERIFY=1 PREVIEW=pr-7',
            checkout=checkout,
        )

    def on_gitlab(job: str, token: str) -> None:
        lines = [*gitlab["default"]["before_script"], *gitlab[job]["script"]]
        checkout = gitlab[job].get("variables", {}).get("GIT_STRATEGY") != "none"
        run(lines, token, "TMPDIR=$HOME SHOAL_CA=$HOME/trusted CI_MERGE_REQUEST_IID=7", checkout=checkout)

    try:
        reader.run("shoal web --name 192.0.2.11; shoal web certificate > trusted")
        for name, stack in (("previews", "shop-pr-*"), ("production", "shop")):
            reader.run(f"shoal user create ci-{name} --role deployer --stack '{stack}' > {name}")
        reader.run("mkdir checkout; cd checkout")
        for each in (each for each in blocks(page) if each.file):
            reader.save(each)
        for ci, report in ((on_github, "../output"), (on_gitlab, "preview.env")):
            ci("production", "production")
            ci("preview", "previews")
            assert "://shop-pr-7.example.org" in reader.run(f"cat {report}")
            reader.run("shoal env set -e pr-7 BANNER=hello")
            ci("remove-preview", "previews")
            assert "BANNER" not in reader.run("shoal env ls -p shop-pr-7")
            assert reader.run("shoal stack ls --format '{{.Name}}'").split() == ["shop"]
            assert "shop-pr-7" not in reader.run("shoal volume ls; shoal network ls; shoal config ls")
        on_github("remove-preview", "previews")  # as after its expiry
        # A wrong SHOAL_PROJECT must fail the job, and not pass for a preview that is gone.
        misnamed = "if shoal stack rm --volumes --if-exists --yes shpo-pr-7; then exit 1; fi"
        run([misnamed], "previews", "DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH=$HOME", checkout=False)
        reader.run("shoal stack rm --volumes --yes shop")
    finally:
        reader.run("shoal web off; shoal user rm ci-previews; shoal user rm ci-production")
        reader.close()
        manual_cluster.clear()
