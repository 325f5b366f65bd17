"""A project keeps its stacks when it moves, and its plan shows what a checkout would add or undo."""

import json
from pathlib import Path

import pytest

from cluster.api.deployments import RunningCommit
from cluster.objects import Stack
from shoal.deploy.checkout.commits import MAX_LISTED, commit_of, compare
from shoal.deploy.checkout.naming import with_name
from shoal.deploy.identity import origin_of
from tests.support.advice import write_advised_yaml
from tests.unit.deployments.command_line import Shell, sh
from tests.unit.deployments.live import CI, PATH

SERVICES = 'services:\n  web: {image: "${WEB:-v1}:1", environment: {DB: "${DB:-none}"}}\n'
ENVIRONMENTS = "x-shoal: {environments: {staging: {}, pr-*: {}}}\n"
DEPLOY = "deploy --yes --resolve-image never"


@pytest.fixture
def repository(tmp_path, monkeypatch):
    (tmp_path / "shop").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    Path("compose.yml").write_text(f"name: shop\n{SERVICES}{ENVIRONMENTS}")
    sh("git init -q; git remote add origin https://example.com/team/shop; commit first")


@pytest.fixture
def shoal(repository, live, monkeypatch, capsys):
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)
    return Shell(live, monkeypatch, capsys)


async def ok(shoal, *lines):
    for line in lines:
        ended = await shoal(line)
        assert ended.code == 0, (line, ended.err)
    return ended.out


async def test_a_moved_project_needs_no_flag_and_a_copy_is_another(shoal, monkeypatch):
    await ok(shoal, "env set DB=kept", DEPLOY)
    sh("mkdir a b; git mv compose.yml a; commit move; cp a/compose.yml b; commit copy")
    monkeypatch.chdir("b")
    assert "seems to belong to another project" in (await shoal(DEPLOY)).err
    monkeypatch.chdir("../a")
    assert "up to date" in await ok(shoal, "status", DEPLOY)


async def test_one_take_over_brings_all_environments_and_values(shoal, monkeypatch):
    await ok(shoal, "env set -e pr-* DB=shared", "env set -e staging DB=test", DEPLOY)
    sh("commit 2; commit 3; git clone -q --depth 1 file://$PWD ../ci")
    monkeypatch.chdir("../ci")
    sh("git remote set-url origin https://example.com/company/store")
    assert "another project" in (await shoal(f"{DEPLOY} -e pr-1")).err
    await shoal.follow(await shoal(DEPLOY))
    assert "shared" in await ok(shoal, "status", "env set -e staging A=1", "env ls --values -e pr-1")
    monkeypatch.chdir("../shop")  # it has the old remote, and the deployed commit
    await ok(shoal, "status")


async def test_an_admin_completes_the_take_over_of_a_user_with_one_stack(shoal, monkeypatch):
    await ok(shoal, "env set -e staging DB=test", DEPLOY)
    sh("mkdir ../new; cp compose.yml ../new; cd ../new; git init -q; commit other")
    monkeypatch.chdir("../new")
    marks = origin_of(Path.cwd()).marks
    await shoal.live.api.ok("POST", PATH, {"Checkout": {"Marks": marks, "TakeOver": True}}, **CI)
    assert "another project" in (await shoal(f"{DEPLOY} -e staging")).err
    await ok(shoal, f"{DEPLOY} --take-over", f"{DEPLOY} -e staging")


async def test_a_former_owner_does_not_get_back_in_through_staging(shoal, monkeypatch):
    await ok(shoal, "env set -e staging DB=test", DEPLOY)
    sh("mkdir ../new; cp compose.yml ../new; cd ../new; git init -q; commit other")
    monkeypatch.chdir("../new")
    await ok(shoal, f"{DEPLOY} --take-over")
    monkeypatch.chdir("../shop")
    await ok(shoal, f"{DEPLOY} -e staging")
    assert "another project" in (await shoal(DEPLOY)).err


@pytest.mark.parametrize("prepare", ["true", "rm -rf .git"])
async def test_a_take_over_gives_a_renamed_folder_its_stacks(shoal, prepare):
    file, text = Path("real.yml"), SERVICES.replace(":-none", ":?") + ENVIRONMENTS
    file.write_text(text)
    sh(f"{prepare}; chmod 640 real.yml; ln -sf real.yml compose.yml")
    await ok(shoal, "env set -e staging DB=kept", "env set -e pr-* DB=shared", f"{DEPLOY} -e staging")
    sh("mv ../shop ../store")
    assert "shop-staging" in await ok(shoal, f"{DEPLOY} -e staging --take-over --dry-run")
    assert file.read_text() == text
    assert "shop-staging is up to date" in (await shoal.follow(await shoal(f"{DEPLOY} -e staging"))).out
    assert (file.read_text(), file.stat().st_mode & 0o777) == (f'name: "shop"\n{text}', 0o640)
    assert "shared" in await ok(shoal, "env ls --values -e pr-1")


async def test_a_rename_harms_neither_a_shared_file_nor_a_stack_of_the_new_name(shoal, live):
    Path("../shared.yml").write_text(SERVICES)
    sh("ln -sf ../shared.yml compose.yml; mkdir ../other; cd ../other; git init -q")
    sh("cd ../other; cp ../shared.yml compose.yml; commit other")
    await ok(shoal, DEPLOY, f"{DEPLOY} -f ../other/compose.yml -p store")
    sh("mv ../shop ../store")
    assert "Stack shop is up to date" in await ok(shoal, f"{DEPLOY} --take-over")
    assert Path("compose.yml").read_text() == SERVICES


async def test_a_name_that_no_file_can_give(shoal):
    Path("compose.yml").write_text(SERVICES)
    await ok(shoal, f"{DEPLOY} -p Shop")
    sh("mv ../shop ../store")
    assert "COMPOSE_PROJECT_NAME=Shop" in (await shoal(f"{DEPLOY} --take-over")).err
    assert Path("compose.yml").read_text() == SERVICES
    assert "up to date" in (await shoal(DEPLOY, COMPOSE_PROJECT_NAME="Shop")).out


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_name_is_all_that_a_file_gains(encoding):
    for start, added, rest in (
        ("# caf\xe9\r\n---\r\n  ", 'name: "1"\r\n  ', "services: {}"),
        ("--- {", '"name": "1", ', '\n\t"services": {}}'),
        ("%YAML 1.1\n--- &all\n", 'name: "1"\n', "a: !reset\n---\nb: 1\n"),
        ("", 'name: "1"\n', "# empty"),
    ):
        assert with_name((start + rest).encode(encoding), "1") == (start + added + rest).encode(encoding)


async def test_a_take_over_does_not_guess_among_former_names(shoal):
    Path("compose.yml").write_text(SERVICES)
    await ok(shoal, DEPLOY, f"{DEPLOY} -p demo")
    sh("mv ../shop ../store")
    refused = await shoal(f"{DEPLOY} --take-over")
    assert refused.code == 1
    write_advised_yaml(refused.err, Path("compose.yml"), "shop")
    assert "Stack shop is up to date" in await ok(shoal, DEPLOY)


async def test_the_deployment_itself_is_judged(shoal, live):
    await ok(shoal, DEPLOY)
    before, path = live.view.get(Stack, "shop").project, "/shoal/stacks/shop/deployments"
    assert (await live.api("POST", path, {"Checkout": {"Marks": ["remote:0"]}}))[0] == 409
    await live.api.ok("POST", path, {})
    assert live.view.get(Stack, "shop").project == before
    await live.api.ok("DELETE", "/services/shop_web")  # as docker does, without a removal
    assert (await live.api("POST", path, {"Checkout": {"Marks": ["remote:0"]}}))[0] == 409


async def test_the_running_commit_follows_rollbacks_and_squash_merges(shoal):
    async def plan():
        return json.loads((await shoal(f"{DEPLOY} --dry-run --json", WEB="v3")).out)

    await ok(shoal, DEPLOY)
    sh("commit fix")
    await shoal.deploy(WEB="v2")
    sh("git reset -q --hard HEAD~")
    assert "is behind commit" in (await plan())["Warnings"][0]
    sh("commit squashed")
    await shoal.deploy(WEB="v2")
    assert not (await plan())["Warnings"]
    assert "Commit: " in await ok(shoal, "rollback -y")
    assert "(first) → " in (await plan())["Plan"][0]


def test_how_a_checkout_stands_to_the_running_commit(repository):
    sh(f"""
        git clone -q . ../stale; git clone -q --depth 1 file://$PWD ../old-ci
        export GIT_COMMITTER_DATE='4000000000 +0000'; commit fix; git clone -q . ../running
        git clone -q . ../branch; (cd ../branch; git reset -q --hard HEAD~; commit other)
        for n in $(seq {MAX_LISTED + 2}); do commit more; done; git clone -q --depth 1 file://$PWD ../ci
    """)
    running = RunningCommit(**commit_of(Path("../running"))._asdict(), release=2)

    def compared(clone):
        return compare(Path("..", clone), commit_of(Path("..", clone)), running)

    for clone, warning in {"stale": "does not contain", "old-ci": "is older", "branch": "diverged"}.items():
        assert warning in compared(clone)[1][0]
    assert compared("ci")[1] == compared("shop")[1] == []
    assert compared("shop")[0][MAX_LISTED + 1 :] == ["  + and 2 more"]
