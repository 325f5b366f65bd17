"""Production's backup becomes steps that name only staging, or is refused with advice that works."""

import re
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from cluster.api.restore import IntoRequest
from cluster.errors import Conflict, NotFound, ShoalError
from cluster.objects import Service, Task
from cluster.objects.restore import NO_FILES, Restore, RestoreStep, StepKind
from cluster.values.stack_label import STACK
from manager.api.storage.scheduled_backups import _awaits_restore
from manager.backup.rehearsal import changed_settings
from manager.data.host_names import names_of
from manager.restores.ordering import too_early
from manager.restores.planning.into_checks import check_mapping, check_stacks
from manager.restores.planning.into_mapping import manifest_for_target
from manager.restores.planning.logins import login_lines, own_logins, settings_to_compare, with_logins
from shoal.backup.restoring.run import write_restore
from tests.support.advice import advised_command
from tests.unit.advice.shop import DEPLOY, FILE, edit, succeeds
from tests.unit.advice.staging import ASKED, STAGING, STORED, deploy, mapped, refusal
from tests.unit.api.proxy import Proxy
from tests.unit.deployments.command_line import Shell

BROKER = "mq: {image: v1:1, volumes: ['data:/var/lib/rabbitmq'], %s}"
MYSQL = "db: {image: v1:1, volumes: ['data:/var/lib/mysql'], %s}"
ON_DISK = "driver_opts: {type: none, o: bind, device: %s}"


async def test_the_steps_name_only_the_target(shoal: Shell) -> None:
    services = (
        "db: {image: v1:1, volumes: ['data:/var/lib/postgresql/data'], environment: {POSTGRES_PASSWORD: %s}},"
        "mq: {image: v1:1, volumes: [/var/lib/rabbitmq], deploy: {replicas: %d}}"
    )
    await deploy(shoal, "shop", services % ("hush", 2), "data: {name: live}")
    await deploy(shoal, STAGING, services % ("other", 1) + ", web: {image: v1:1, volumes: [/new]}")
    mapping = mapped(shoal, "live", "shop_mq.var.lib.rabbitmq.1", "shop_mq.var.lib.rabbitmq.2")
    plan = mapping.plan()
    data, queues, login = plan.steps
    assert (data.name, data.source, data.host_names) == ("shop-staging_data", "replicated live", {})
    assert queues.source == "replicated shop_mq.var.lib.rabbitmq.1"
    assert queues.host_names == {"shop-staging_mq.1": names_of(shoal.live.view, ["shop_mq"])["shop_mq.1"]}
    assert (login.kind, login.services) == (StepKind.LOGIN, ("shop-staging_mq", "shop-staging_web"))
    assert too_early(login, plan.steps)
    assert b"hush" not in msgspec.json.encode(plan)

    part = manifest_for_target(mapping.backup, plan.steps, mapping.target).volumes[0]
    assert (part.driver, part.options, part.labels[STACK], part.stored) == ("local", {}, STAGING, STORED)
    kept, unused = check_mapping(mapping, [], ASKED)
    assert "shop-staging_web.new.1 keeps its current data" in kept
    assert "rabbitmq.2 is not copied" in unused

    swapped = mapped(shoal, "shop-staging_data", source=STAGING, target="shop")
    assert "`shoal restore stack shop --into shop-staging`" in str(refusal(swapped))
    check_mapping(swapped, [], IntoRequest(into="shop", allow_production=True))


async def test_all_that_is_in_the_way_of_a_copy(shoal: Shell) -> None:
    services = (
        "db: {volumes: ['data:/var/lib/mysql'], environment: {MYSQL_ROOT_PASSWORD: %s}, %s},"
        "web: {image: v1:1, volumes: ['/srv/up:/up%s'], x-shoal: {data.shared: [/up]}}"
    )
    await deploy(shoal, "shop", services % ("hush", "image: v1:2", ""))
    await deploy(shoal, STAGING, services % ("other", "image: v1:1", ""))
    text = str(refusal(mapped(shoal, "shop_data")))
    assert "folder /srv/up of service shop-staging_web is shared with service shop_web" in text
    assert "hush" not in text
    advised = ", ".join(re.findall("under services.db: `(.*?)`", text))
    await deploy(shoal, STAGING, services % ("other", advised, ":ro"))
    assert check_mapping(mapping := mapped(shoal, "shop_data"), [], ASKED) == []
    assert mapping.plan().steps[-1].services == ("shop-staging_db", "shop-staging_web")


async def test_own_data_gets_the_password_of_the_service_that_has_the_volume_now(shoal: Shell) -> None:
    services = (
        "%(db)s: {image: v1:1, volumes: ['data:/var/lib/mysql'], environment: {MYSQL_PASSWORD: %(word)s}},"
        "%(db)s-other: {image: v1:1, volumes: ['other:/d'], environment: {PASSWORD: %(word)s}},"
        "web: {image: v1:1, environment: {URL: 'mysql://shop:%(word)s@db'}}"
    )
    volumes = "data: {}, other: {}"
    await deploy(shoal, "shop", services % {"db": "db", "word": "hush"}, volumes)
    saved = shoal.live.view
    await succeeds(shoal, "service rm shop_db shop_db-other")
    await deploy(shoal, "shop", services % {"db": "sql", "word": "newer"}, volumes)
    present = shoal.live.view
    data = RestoreStep(kind=StepKind.VOLUME, name="shop_data", backup="b1", services=("shop_sql",))
    other = replace(data, name="shop_other", services=("shop_sql-other",))
    restore = Restore(subject="stack shop", backup="b1", run="r", steps=(data, other))

    assert own_logins(restore, {"b1": saved}, saved, saved.all(Service)) == []
    beside = replace(restore, steps=(replace(data, target="trial"),))
    assert own_logins(beside, {"b1": saved}, present, present.all(Service)) == []
    logins = own_logins(restore, {"b1": saved}, present, present.all(Service))
    plan = with_logins(restore, logins, list(present.all(Service)))
    assert list(login_lines(plan)) == [
        "the current MYSQL_PASSWORD of service shop_sql will be set in the restored data"
    ]
    assert plan.held == restore.held
    assert too_early(plan.steps[-1], plan.steps)
    assert b"hush" not in msgspec.json.encode(plan)
    warned = changed_settings(present, settings_to_compare(plan, saved, logins))
    assert warned == {"shop_sql-other": ["variable PASSWORD"]}

    proxy, run = Proxy(shoal.live.api), ("POST", "/shoal/services/shop_sql/run", {"ForRestore": True})
    with pytest.raises(ShoalError, match="no restore has to set a login"):
        await proxy.call(*run)
    await write_restore(proxy, "", plan)
    await shoal.live.run(15)
    created = await proxy.call(*run)
    spec = shoal.live.view.get(Task, created["ID"]).spec
    assert (spec.networks, [mount.read_only for mount in spec.mounts]) == (None, [False])


async def test_a_volume_that_the_source_has_too(shoal: Shell) -> None:
    services = "db: {image: v1:1, volumes: ['data:/d'], x-shoal: {data.shared: [/d]}}"
    on_disk = "data: {driver_opts: {type: none, o: bind, device: /mnt/db}}"
    await deploy(shoal, "shop", services, on_disk)
    for stack, volume in {"disk": on_disk, "named": "data: {name: shop_data, external: true}"}.items():
        await deploy(shoal, stack, services, volume)
        error = refusal(mapped(shoal, "shop_data", target=stack))
        assert "is shared with service shop_db" in str(error)
        assert not error.overrides


@pytest.mark.parametrize(
    ("shared", "advice", "own"),
    [
        ("name: live", "its own `name:`", "name: trial"),
        (ON_DISK % "/mnt/db", "its own `device` and a new `name:`", "name: trial, " + ON_DISK % "/mnt/trial"),
    ],
)
async def test_a_shared_volume_is_parted(shoal: Shell, shared: str, advice: str, own: str) -> None:
    services = "db: {image: v1:1, volumes: ['data:/d'], x-shoal: {data.shared: [/d]}}"
    for stack in ("shop", STAGING):
        await deploy(shoal, stack, services, f"data: {{{shared}}}")
    text = str(refusal(mapped(shoal, "live", "shop_data")))
    assert advice in text
    (flag,) = set(re.findall(r"deploy with (--[\w-]+)", text))
    await deploy(shoal, STAGING, services, f"data: {{{own}}}", flag)
    check_mapping(mapping := mapped(shoal, "live", "shop_data"), [], ASKED)
    assert [step.name for step in mapping.plan().steps] == ["trial"]


async def test_a_broker_leaves_the_network_of_the_source(shoal: Shell) -> None:
    await succeeds(shoal, "network create --driver overlay common")
    FILE.write_text(
        f"services: {{{BROKER % 'networks: [default, common]'}}}\n"
        "volumes: {data: {}}\nnetworks: {common: {external: true}}\n"
    )
    await succeeds(shoal, f"{DEPLOY} -p shop", f"{DEPLOY} -p {STAGING}")
    await shoal.live.run(15)
    assert "from services.mq.networks" in str(refusal(mapped(shoal, "shop_data")))
    edit("default, common", "default")
    await succeeds(shoal, f"{DEPLOY} -p {STAGING}")
    await shoal.live.run(15)
    assert check_mapping(mapped(shoal, "shop_data"), [], ASKED) == []


@pytest.mark.parametrize(
    ("services", "of_source", "of_target"),
    [
        (BROKER, "hostname: live", "hostname: trial"),
        (BROKER, "", "hostname: trial"),
        (MYSQL, "environment: {MYSQL_USER: shop}", "environment: {MYSQL_USER: trial}"),
        (MYSQL, "environment: {MYSQL_USER: shop}", "environment: {MARIADB_USER: trial}"),
        (MYSQL, "", "environment: {MYSQL_DATABASE: trial}"),
    ],
)
async def test_the_target_takes_the_names_in_the_data(
    shoal: Shell, services: str, of_source: str, of_target: str
) -> None:
    await deploy(shoal, "shop", services % of_source)
    await deploy(shoal, STAGING, services % of_target)
    (advised,) = re.findall(r"under services.\w+: `(.*?)`", str(refusal(mapped(shoal, "shop_data"))))
    await deploy(shoal, STAGING, services % advised)
    assert check_mapping(mapped(shoal, "shop_data"), [], ASKED) == []


@pytest.mark.parametrize("environment", ["", "-e staging"])
@pytest.mark.parametrize("stop", [f"compose -p {STAGING} stop", f"service scale --detach {STAGING}_db=0"])
async def test_a_database_must_run_to_get_its_password(shoal: Shell, stop: str, environment: str) -> None:
    services = (
        "db: {image: v1:1, volumes: ['data:/var/lib/postgresql/data'], environment: {POSTGRES_PASSWORD: %s}}"
    )
    await deploy(shoal, "shop", services % "hush")
    Path(".env.staging").touch()
    await deploy(shoal, STAGING, services % "other", flags=environment)
    await succeeds(shoal, f"{environment} {stop}")
    advised = advised_command(str(refusal(mapped(shoal, "shop_data"))), "")
    await succeeds(shoal, advised.removeprefix("shoal "))
    assert check_mapping(mapping := mapped(shoal, "shop_data"), [], ASKED) == []
    assert mapping.plan().steps[-1].kind is StepKind.LOGIN


@pytest.mark.parametrize(
    ("shared", "own"), [("backup.dump: dump", ""), ("database: postgres", ", backup.auto-dump: true")]
)
async def test_a_dump_needs_a_target_that_is_deployed_and_loads_it(
    shoal: Shell, shared: str, own: str
) -> None:
    services = f"db: {{image: v1:1, volumes: ['data:/d'], x-shoal: {{{shared}, %s}}}}"
    await deploy(shoal, "shop", services % f"backup.exclude: [/d]{own}")
    with pytest.raises(NotFound, match="`shoal deploy -e staging`"):
        check_stacks(mapped(shoal))
    Path(".env.staging").touch()
    edit(own, "")
    await succeeds(shoal, f"{DEPLOY} -e staging")
    await shoal.live.run(15)
    advised = ", ".join(re.findall(r"`(backup\.[\w-]+: .*?)`", str(refusal(mapped(shoal)))))
    await deploy(shoal, STAGING, services % advised, flags="-e staging")
    assert check_mapping(mapping := mapped(shoal), [], ASKED) == []
    assert [(step.kind, step.name, step.source) for step in mapping.plan().steps] == [
        (StepKind.VOLUME, "shop-staging_data", NO_FILES),
        (StepKind.EMPTY, "shop-staging_db", "dump:shop_db"),
        (StepKind.DUMP, "shop-staging_db", "dump:shop_db"),
    ]


@pytest.mark.parametrize("root", ["MYSQL_ROOT_PASSWORD: %s", "MYSQL_RANDOM_ROOT_PASSWORD: 'y', A: %s"])
async def test_a_dump_of_mysql_needs_its_databases_name(shoal: Shell, root: str) -> None:
    keys = "x-shoal: {database: mysql, backup.auto-dump: true, backup.exclude: [/var/lib/mysql]}"
    services = MYSQL % f"{keys}, environment: {{{root}, %s}}"
    await deploy(shoal, "shop", services % ("hush", "MYSQL_DATABASE: blog"))
    await deploy(shoal, STAGING, services % ("other", "MYSQL_DATABASE: blog_stg"))
    (advised,) = re.findall("`environment: {(.*?)}`", str(refusal(mapped(shoal))))
    anyway = IntoRequest(into=STAGING, allow_mismatch=True)
    if "RANDOM" in root:
        with pytest.raises(Conflict):
            check_mapping(mapped(shoal), [], anyway)
    else:
        assert len(check_mapping(mapped(shoal), [], anyway)) == 1
    await deploy(shoal, STAGING, services % ("other", advised))
    assert ["no accounts" in each for each in check_mapping(mapped(shoal), [], ASKED)] == [True] * (
        "RANDOM" in root
    )


async def test_backups_do_not_wait_for_a_copy_that_has_failed(shoal: Shell) -> None:
    waited = []
    for expected, source, failure in (("", "shop", ""), ("r", "shop", "full"), ("r", "", "full")):
        record = Restore(subject=f"stack {STAGING}", backup="b1", run="r", source=source, waits=failure)
        await write_restore(Proxy(shoal.live.api), expected, record)
        waited.append(_awaits_restore(shoal.live.view, shoal.live.view.cluster().updated_at))
    assert waited == [True, False, True]
