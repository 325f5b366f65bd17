"""Real databases accept their services' present passwords after each kind of restore."""

import json
import re
import shlex

import pytest

from tests.apps.real.applications import APPLICATIONS
from tests.apps.real.databases import DATABASES, Database
from tests.apps.real.project import DEPLOY, Project
from tests.apps.stack import soon
from tests.manual.blocks import ROOT
from tests.support.cluster import playground

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(1500)]

FIRST, STAGING = "hush-first", "hush-staging"
AWKWARD = '-hush\'; "$(id)" `id` \\n %s é\\'


def drill() -> str:
    """Return the command of the manual's restore drill."""
    (command,) = re.findall(r"`(shoal [^`]*--into [^`]*)`", (ROOT / "docs/how-to/production.md").read_text())
    return command


def deploy(project: Project, database: Database, environment: str, password: str) -> None:
    service = {
        "image": database.image.reference,
        "restart": "always",
        "environment": database.names,
        "volumes": [f"data:{database.folder}"],
        "secrets": ["password"],
        "x-shoal": {"secret-env": [f"{name}=password" for name in database.passwords]},
    }
    secrets = {"password": {"file": "password"}}
    file = {"name": "shop", "services": {"db": service}, "volumes": {"data": {}}, "secrets": secrets}
    (project.folder / "compose.yml").write_text(json.dumps(file))
    (project.folder / "password").write_text(password)
    (project.folder / f".env.{environment}").touch()
    project.run(f"{DEPLOY} -e {environment}")


@pytest.mark.parametrize("name", DATABASES)
def test_a_restored_database_accepts_the_present_password(name: str) -> None:
    database = DATABASES[name]
    with playground(hosts=1, managers=1) as cluster:
        cluster.load(database.image.archive())
        folder = cluster.playground.layout.directory.with_name("shop")
        folder.mkdir()
        project = Project(APPLICATIONS["django"], cluster, folder)  # only as a shell in the folder

        def works(service: str, script: str, password: str) -> bool:
            command = ["shoal", "exec", service, "sh", "-c", script, "sh", password]
            return project.attempt(shlex.join(command)).code == 0

        def restore(command: str, service: str, password: str) -> None:
            printed = project.run(command)
            assert f"of service {service} will be set in the restored data" in printed
            assert "changed since the backup" not in printed
            soon("the present password works", lambda: works(service, database.read, password))
            assert not works(service, database.read, FIRST)
            assert "hush" not in printed + project.run(f"shoal service logs {service}")

        deploy(project, database, "production", FIRST)
        deploy(project, database, "staging", STAGING)
        soon("the database takes a write", lambda: works("shop_db", database.write, FIRST))
        (folder / "repository.pass").write_text("a long passphrase")
        project.run(f"shoal backup setup {folder}/repository --passphrase-file repository.pass")
        project.run("shoal backup now")
        assert "will be set in the restored data" not in project.run("shoal restore stack shop --dry-run")

        restore(drill(), "shop-staging_db", STAGING)
        assert works("shop_db", database.read, FIRST)

        deploy(project, database, "production", AWKWARD)
        restore("shoal restore volume shop_data", "shop_db", AWKWARD)
        restore("shoal restore stack shop", "shop_db", AWKWARD)
