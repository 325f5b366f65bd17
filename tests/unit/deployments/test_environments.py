"""One name fixes an environment's cluster, stack, files and values."""

import io
import json
import re
import subprocess
from pathlib import Path

import pytest

from cluster.objects import AuditRecord, Config, Network, Service, Variables
from cluster.rbac import UserRole
from manager.stacks.records import all_stacks
from manager.variables import MAX_BYTES, MAX_VARIABLES
from shoal.cli.main import main
from shoal.compose.project.environments import Environment
from shoal.deploy.context import Listing
from tests.unit.api.users import ANN, as_
from tests.unit.deployments.command_line import Shell
from worker.build.syntax.patterns import Ignored

SHOP = """
name: shop
services:
  web: {image: "v1:1", env_file: .env, environment: {SEEN: "${DB:-none}"}}
"""
DEPLOY = "deploy --yes --resolve-image never"
PATH = "/shoal/stacks/shop/variables"


def write(**files):
    for name, text in files.items():
        Path(name).write_text(text)


def declare(text):
    write(**{"compose.yml": f"{SHOP}x-shoal:\n  environments: {text}\n"})


@pytest.fixture
def shoal(live, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("manager.controller.stack_leases.DURATION", 1 << 60)
    write(**{"compose.yml": SHOP, ".env": "DB=live\nONLY=live\n", ".env.staging": "DB=test\n"})
    return Shell(live, monkeypatch, capsys)


async def ok(shoal, line, **variables):
    ended = await shoal(line, **variables)
    assert ended.code == 0, ended.err
    return ended


async def refused(shoal, line, **variables):
    ended = await shoal(line, **variables)
    assert ended.code in (1, 2), ended.out
    return ended.err


def variables_of(live, stack):
    container = live.view.by_name(Service, f"{stack}_web").spec.task_template.container_spec
    return dict(each.split("=", 1) for each in container.env)


async def test_staging_gets_nothing_of_production(shoal, live):
    over = "services: {web: {environment: {FILE: %s}}}"
    write(**{"compose.override.yml": over % "usual", "compose.staging.yaml": over % "$SHOAL_ENVIRONMENT"})
    await ok(shoal, DEPLOY)
    plan = (await ok(shoal, f"{DEPLOY} -e staging")).out
    assert (
        "environment staging reads compose.yml, compose.staging.yaml; sources of variables: .env.staging"
        in plan
    )
    assert variables_of(live, "shop") == {"DB": "live", "ONLY": "live", "SEEN": "live", "FILE": "usual"}
    assert variables_of(live, "shop-staging") == {"DB": "test", "SEEN": "test", "FILE": "staging"}
    for line, variables in (
        ("releases -e staging", {}),
        ("-e staging releases", {}),
        ("releases", {"SHOAL_ENVIRONMENT": "staging"}),
    ):
        assert json.loads((await ok(shoal, f"{line} --json", **variables)).out)[0]["Stack"] == "shop-staging"


async def test_a_piped_key_keeps_its_last_line_end_and_a_password_does_not(shoal, monkeypatch):
    for given, kept in {
        b"BEGIN\nkey\nEND\n": "BEGIN\nkey\nEND\n",
        b"BEGIN\nEND": "BEGIN\nEND",
        "BEGIN\r\nEND\r\n".encode("utf-16"): "BEGIN\nEND\n",
        b"word \n  \n": "word ",
        b"\xef\xbb\xbfword\r\n\r\n": "word",
    }.items():
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(given)))
        told = (await ok(shoal, "env set TOKEN")).err
        assert ("Unix line ends" in told) == (b"\r" in given and "\n" in kept)
        assert json.loads((await ok(shoal, "env ls --values --format json")).out)[0]["Value"] == kept


async def test_values_in_the_cluster_need_no_file_and_win(shoal, live, monkeypatch):
    await ok(shoal, "env set --from-file .env")
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"a $b\n'c'\n")))
    await ok(shoal, "env set TOKEN")
    write(**{".env": "DB=stale\nURL=//${ONLY}\n"})
    assert "the values of DB, ONLY stored with" in (await ok(shoal, DEPLOY, ONLY="shell")).out
    kept = {"DB": "live", "ONLY": "live", "SEEN": "live", "TOKEN": "a $b\n'c'\n"}
    assert variables_of(live, "shop") == kept | {"URL": "//live"}
    Path(".env").unlink()
    assert (
        "These settings of shop_web keep their current values: URL. To remove them, add --drop-input=.env"
        in (await ok(shoal, DEPLOY)).out
    )
    await ok(shoal, f"{DEPLOY} --drop-input=.env")
    assert variables_of(live, "shop") == kept
    assert "live" not in (await ok(shoal, "env ls")).out
    assert "has no variable NONE" in await refused(shoal, "env rm DB NONE")
    await ok(shoal, "stack rm shop")
    assert (await ok(shoal, "env ls -q")).out == "DB\nONLY\nTOKEN\n"
    await ok(shoal, "env rm DB ONLY TOKEN")
    assert not any(each.variables for each in all_stacks(live.view))


async def test_previews_share_values(shoal, live):
    declare("{pr-*: {}}")
    assert f"create .env.pr, or set them with `shoal -H {shoal.host} env set -e 'pr-*'`" in await refused(
        shoal, f"{DEPLOY} -e pr-7"
    )
    await ok(shoal, "env set -e pr-* DB=all OWN=no")
    await ok(shoal, "env set -e pr-7 OWN=yes")
    await ok(shoal, f"{DEPLOY} -e pr-7")
    assert variables_of(live, "shop-pr-7") == {"DB": "all", "OWN": "yes", "SEEN": "all"}
    assert "is a pattern" in await refused(shoal, f"{DEPLOY} -e pr-*")
    assert "choose another name" in await refused(shoal, f"{DEPLOY} -e pr-all")


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ("-e staging -p shop", "is stack shop-staging, not shop"),
        ("-p shop-staging", "belongs to environment staging, but would be deployed with different variables"),
        ("--env-file .env.staging", "contains the variables of environment staging"),
        ("-e staging --env-file .env", "leave out --env-file"),
        ("-e stagign", "there is no environment stagign"),
        ("-e prod", "environment production has no variables"),
        ("-e ../x", "not a valid environment name"),
        ("--environment=", "the name is empty"),
        ("-e staging -f compose.yml -f compose.prod.yml", "belongs to environment prod"),
    ],
)
async def test_values_go_to_no_other_stack(shoal, live, arguments, reason):
    write(**{"compose.prod.yml": "services: {}"})
    await ok(shoal, DEPLOY)
    await ok(shoal, f"{DEPLOY} -e staging")
    assert reason in await refused(shoal, f"{DEPLOY} {arguments}")
    assert [variables_of(live, each)["DB"] for each in ("shop", "shop-staging")] == ["live", "test"]


async def test_only_production_takes_over_the_projects_own_stack(shoal, live):
    await ok(shoal, DEPLOY)
    declare("{staging: {stack: shop}}")
    assert "is the project's main stack" in await refused(shoal, f"{DEPLOY} -e staging")
    await ok(shoal, "env set -e production DB=kept")
    await ok(shoal, f"{DEPLOY} -e production")
    assert variables_of(live, "shop") == {"DB": "kept", "SEEN": "kept", "ONLY": "live"}
    assert "Deploy it with -e production" in await refused(shoal, DEPLOY)
    declare("{production: }")
    assert "specify one of these environments" in await refused(shoal, "env ls")


@pytest.mark.parametrize(
    "more",
    [
        "services: {web: {env_file: .env.production}}",
        "services: {web: {volumes: ['./.env:/app/.env:ro']}}",
        "services: {web: {secrets: [s]}}\nsecrets: {s: {file: .env}}",
    ],
)
async def test_a_file_of_another_environment_is_refused(shoal, more):
    write(**{"compose.staging.yaml": more, ".env.production": "DB=live"})
    assert "this file contains the variables of" in await refused(shoal, f"{DEPLOY} -e staging")


@pytest.mark.parametrize(
    ("environment", "name", "owned"),
    [
        ("dev", "devblog_db", False),
        ("dev", "/srv/devblog/files", False),
        ("dev", "/srv/devblog/dev", True),
        ("dev", "devblog-dev_db", True),
        ("dev", "devdb", True),
        ("pr-1", "/srv/pr-1/files", True),
        ("pr-1", "/srv/pr-12/files", False),
        ("pr-1", "devblog-pr-12_db", False),
    ],
)
def test_an_environment_owns_only_what_is_named_after_it(environment, name, owned):
    assert Environment(environment, "devblog", f"devblog-{environment}").owns(name) is owned


@pytest.mark.parametrize("folder", ["/srv/latest", "/srv/testimonials", "${ROOT:-/srv}/contest_files"])
async def test_a_longer_word_in_the_main_file_does_not_name_an_environment(shoal, live, folder):
    main_file = SHOP.replace("env_file", f"volumes: ['{folder}:/files'], env_file")
    write(**{"compose.yml": main_file, ".env.test": "DB=test\n"})
    assert "may share the node's folder" in await refused(shoal, f"{DEPLOY} -e test")
    write(**{"compose.test.yaml": "services: {web: {volumes: ['/srv/testfiles:/files']}}"})
    await ok(shoal, f"{DEPLOY} -e test")
    (mount,) = live.view.by_name(Service, "shop-test_web").spec.task_template.mounts
    assert mount.source == "/srv/testfiles"


async def test_staging_does_not_share_productions_volume(shoal, live):
    mounts = "volumes: ['db:/db', '/srv/files:/files'], env_file"
    write(**{"compose.yml": SHOP.replace("env_file", mounts) + "volumes: {db: {name: data}}"})
    for name in ("data", "shop_db", "'${DB}'"):
        write(**{"compose.staging.yaml": f"volumes: {{db: {{name: {name}}}}}"})
        assert "could share this volume" in await refused(shoal, f"{DEPLOY} -e staging")
    write(**{"compose.staging.yaml": "volumes: {db: {name: '${COMPOSE_PROJECT_NAME}_db'}}"})
    assert "may share the node's folder /srv/files" in await refused(shoal, f"{DEPLOY} -e staging")
    shared = "services: {web: {x-shoal: {data: {shared: /files}}}}\nvolumes:\n  db: "
    for volume, reason in (
        ("{name: shop_db, external: true}", "to belong to production"),
        ("{name: x, external: true}", "mount it"),
    ):
        write(**{"compose.staging.yaml": shared + volume})
        assert reason in await refused(shoal, f"{DEPLOY} -e staging")
    write(**{"compose.staging.yaml": shared + "{name: '${COMPOSE_PROJECT_NAME}_db'}"})
    await ok(shoal, f"{DEPLOY} -e staging")
    mounts = live.view.by_name(Service, "shop-staging_web").spec.task_template.mounts
    assert {each.source for each in mounts} == {"shop-staging_db", "/srv/files"}


async def test_the_plan_names_what_staging_may_share(shoal):
    more = """
services: {web: {secrets: [key, own], volumes: ['files:/files:ro']}}
secrets: {key: {file: key.txt}, own: {file: staging.txt}}
volumes: {files: {driver_opts: {type: none, o: bind, device: /srv/files}}}
"""
    write(**{"compose.staging.yaml": more, "key.txt": "a", "staging.txt": "b"})
    plan = (await ok(shoal, f"{DEPLOY} -e staging --dry-run")).out
    assert re.findall("may share (.*), which", plan) == ["the device /srv/files", "the secret in key.txt"]


async def test_no_build_and_no_env_set_takes_another_environments_file(shoal, live, monkeypatch):
    for line in (
        "-e production --from-file .env.staging",
        "--from-file .env.staging",
        "-e staging --from-file .env",
    ):
        assert "holds the variables of" in await refused(shoal, f"env set {line}")
    assert not any(each.variables for each in all_stacks(live.view))
    await ok(shoal, "env set -e production --from-file .env")
    write(**{"compose.staging.yaml": "services: {web: {build: .}}", "Dockerfile": "FROM scratch\nCOPY . /"})

    def list_only(engine, stack, builds, tell, listed, *_):  # shoald would build
        listed("web", Listing(Path.cwd(), Ignored([]), ["."]))

    monkeypatch.setattr("shoal.deploy.preparation.build_images", list_only)
    assert "would put .env into the image, exposing another environment's" in await refused(
        shoal, f"{DEPLOY} -e staging"
    )


async def test_a_link_or_an_extension_leads_to_no_other_environment(shoal):
    extends = "services: {web: {extends: {file: compose.production.yaml, service: web}}}"
    write(**{"compose.production.yaml": SHOP, "compose.staging.yaml": extends})
    assert "belongs to environment production" in await refused(shoal, f"{DEPLOY} -e staging")
    Path("compose.staging.yaml").unlink()
    assert "takes DB from this shell" in (await ok(shoal, f"{DEPLOY} -e staging --dry-run", DB="live")).out
    Path(".env.staging").unlink()
    Path(".env.staging").symlink_to(".env")
    assert "belongs to environment production" in await refused(shoal, f"{DEPLOY} -e staging")


async def test_what_a_removed_stack_leaves_stays_its_projects(shoal, live, tmp_path, monkeypatch):
    await ok(shoal, "env set DB=secret")
    await ok(shoal, DEPLOY)
    await ok(shoal, "compose down")
    (tmp_path / "other").mkdir()
    monkeypatch.chdir(tmp_path / "other")
    write(**{"compose.yml": "name: shop\nservices: {site: {image: 'v2:1'}}"})
    for line in (DEPLOY, "env ls --values", "compose down -v -y"):
        assert "seems to belong to another project" in await refused(shoal, line)
    monkeypatch.chdir(tmp_path)
    for line in (DEPLOY, "compose down", "env rm DB", "compose down"):
        await ok(shoal, line)
    assert not live.view.count(Config)


async def test_prod_is_production(shoal, live):
    write(**{"compose.prod.yml": "services: {web: {environment: {MODE: prod}}}", ".env.prod": "X=1"})
    assert "only .env sets DB, and production" in (await ok(shoal, f"{DEPLOY} -e production")).out
    assert variables_of(live, "shop") == {"MODE": "prod", "X": "1", "SEEN": "none"}
    assert "is up to date" in (await ok(shoal, f"{DEPLOY} -e prod")).out
    await ok(shoal, "stack rm shop")
    assert f"`shoal -H {shoal.host} deploy -e prod` deploys it" in await refused(shoal, "status -e prod")
    declare("{production: {host: 'unix:///nonexistent'}}")
    assert "leave out --host" in await refused(shoal, "-e prod service ls")


async def test_staging_takes_no_name_of_production_on_a_shared_network(shoal, live):
    await live.api.ok("POST", "/networks/create", {"Name": "proxy", "Driver": "overlay"})
    joined = "container_name: blog, networks: [default, proxy], env_file: [.env, app.env],"
    compose = SHOP.replace("env_file: .env,", joined) + "networks: {proxy: {external: true}}"
    write(**{"compose.yml": compose, "app.env": "K=1"})
    await ok(shoal, DEPLOY)
    assert "the same values from app.env" in (await ok(shoal, f"{DEPLOY} -e staging")).out
    proxy = live.view.by_name(Network, "proxy").id
    aliases = [
        {each.target == proxy: sorted(each.aliases or ()) for each in service.spec.task_template.networks}
        for service in (live.view.by_name(Service, f"{stack}_web") for stack in ("shop", "shop-staging"))
    ]
    assert aliases == [{False: ["blog", "web"], True: ["blog", "web"]}, {False: ["blog", "web"], True: []}]


async def test_values_are_their_repositorys_before_and_after_their_stack(shoal, live):
    def remote(verb, name):
        subprocess.run(["git", "remote", verb, "origin", f"https://example.com/{name}"], check=True)

    subprocess.run(["git", "init", "-q"], check=True)
    remote("add", "team/shop")
    for line in ("env set DB=secret", "env set -e staging DB=ours", DEPLOY, "stack rm shop"):
        await ok(shoal, line)
    remote("set-url", "others/wiki")
    for line in (
        DEPLOY,
        f"{DEPLOY} -e staging",
        "env set -e staging DB=theirs",
        "env rm DB",
        "env ls --values",
    ):
        assert "seems to belong to another project" in await refused(shoal, line)
    await ok(shoal, "env set -p shop DB=theirs")
    await shoal.follow(await shoal(DEPLOY))
    assert variables_of(live, "shop")["DB"] == "theirs"


async def test_a_likeness_is_not_enough_to_delete_data(shoal, live, tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.commands.stacks.volumes._look_up", lambda *_: [])  # shoald would list them
    await ok(shoal, DEPLOY)
    (tmp_path / "copy").mkdir()
    monkeypatch.chdir(tmp_path / "copy")
    write(**{"compose.yml": SHOP, ".env": ""})
    await ok(shoal, "compose ps")
    refusal = await shoal("compose down -v -y")
    assert "was deployed from" in refusal.err
    assert variables_of(live, "shop")["DB"] == "live"
    await shoal.follow(refusal)


async def test_an_included_file_does_not_fall_back_to_productions_values(shoal, live):
    write(**{"compose.yml": "name: shop\ninclude: [part.yml]", "part.yml": SHOP.replace("DB:-", "ONLY:-")})
    await ok(shoal, f"{DEPLOY} -e staging")
    assert variables_of(live, "shop-staging")["SEEN"] == "none"


async def test_an_environment_names_its_cluster(shoal, tmp_path, monkeypatch, capsys):
    declare("{staging: {host: 'unix://${PLACE}/staging.sock'}}")
    assert "leave out --host" in await refused(shoal, "-e staging service ls", PLACE=str(tmp_path))
    assert "the variable PLACE is not set" in await refused(shoal, "-e staging service ls")
    monkeypatch.setenv("PLACE", "/nonexistent")
    monkeypatch.setenv("SHOAL_HOST", f"unix://{tmp_path}/other.sock")
    with pytest.raises(SystemExit):
        main(["-e", "staging", "service", "ls"])
    assert "/nonexistent/staging.sock" in capsys.readouterr().err


@pytest.mark.parametrize(
    "top", ["x-shoal:\n\tenvironments:", "x-shoal:\xa0\n  environments:", "x-shoal:\nenvironments:"]
)
async def test_a_mistake_in_the_file_does_not_lead_to_the_usual_cluster(shoal, top):
    write(**{"compose.yml": f"{SHOP}{top}\n    staging: {{host: 'unix:///nonexistent'}}\n"})
    assert "compose.yml" in await refused(shoal, "-e staging service ls")


async def test_only_a_stacks_deployers_get_its_values(live):
    api, viewer, other = live.api, as_(UserRole.VIEWER, "shop"), as_(UserRole.DEPLOYER, "blog")
    await api.ok("POST", PATH, {"Set": {"KEY": "hunter2"}}, **ANN)
    assert await api.ok("GET", f"{PATH}/values", **ANN) == {"Values": {"KEY": "hunter2"}, "Marks": []}
    assert await api.ok("GET", PATH, **viewer) == {"Names": ["KEY"]}
    for method, path, who in (("GET", f"{PATH}/values", viewer), ("GET", PATH, other), ("POST", PATH, other)):
        assert (await api(method, path, {} if method == "POST" else None, **who))[0] == 403
    (record,) = (each for each in live.view.all(AuditRecord) if each.object_kind == Variables.kind)
    assert record.differences == ("KEY was set",)
    assert "hunter2" not in repr(record)


async def test_the_limits_of_kept_values(live):
    async def status(values):
        return (await live.api("POST", PATH, {"Set": values}))[0]

    assert [await status({"A": "x" * (MAX_BYTES - each)}) for each in (1, 0)] == [204, 400]
    assert await status({"A": ""} | {f"V{each}": "" for each in range(MAX_VARIABLES - 1)}) == 204
    for wrong in ({"MORE": ""}, {"A": "\0"}, {"A B": ""}, {"COMPOSE_PROJECT_NAME": "x"}):
        assert await status(wrong) == 400


async def test_a_running_environment_that_is_not_declared_is_told_how_to_go_on(shoal):
    await ok(shoal, f"{DEPLOY} -e staging")
    declare("{production: {}}")
    assert "add `staging: {}`" in await refused(shoal, "service ps web", SHOAL_ENVIRONMENT="staging")
    declare("{production: {}, staging: {}}")
    await ok(shoal, "service ps web", SHOAL_ENVIRONMENT="staging")
