"""PostgreSQL comes back from its dump alone, and a restore first sets its present data aside."""

import json
from pathlib import Path

import pytest

from shoal.tools.demo.base_images import POSTGRES
from tests.apps.real import images
from tests.apps.stack import Shop, soon
from tests.apps.stores import DB, PSQL, STACK
from tests.manual.blocks import block, blocks
from tests.manual.reader import Reader, at_a_host
from tests.support.cluster import playground

pytestmark = [pytest.mark.playground, pytest.mark.long, pytest.mark.timeout(600)]

SERVICE = {
    "image": "postgres:17",
    "environment": {"POSTGRES_DB": "shop", "POSTGRES_PASSWORD_FILE": "/run/secrets/password"},
    "secrets": ["password"],
    "volumes": ["db:/var/lib/postgresql/data"],
    "healthcheck": {"test": "pg_isready -h 127.0.0.1 -U postgres", "interval": "1s", "start_period": "2m"},
    "x-shoal": {
        "backup.exclude": ["/var/lib/postgresql/data"],
        "backup.dump": "pg_dumpall -U postgres --clean --if-exists",
        "backup.load": "psql -U postgres",
    },
}
ROWS = 400_000
"""Their dump is larger than a tunnel's window."""


def rows(shop: Shop) -> int:
    return int(shop.run_in(DB, *PSQL, "SELECT count(*) FROM orders"))


@pytest.mark.parametrize("driver", ["local", "shoal"])
def test_a_dump_is_loaded_only_into_an_empty_volume(tmp_path: Path, driver: str) -> None:
    (tmp_path / "pass").write_text("a long passphrase\n")
    store = (str(tmp_path / "repository"), "--passphrase-file", str(tmp_path / "pass"))
    file = tmp_path / "compose.yml"
    rest = {"volumes": {"db": {"driver": driver}}, "secrets": {"password": {"content": "a password"}}}
    file.write_text(json.dumps({"services": {"db": SERVICE}} | rest))
    with playground(hosts=1, managers=1) as cluster:
        cluster.load(POSTGRES.archive())
        shop = Shop(cluster, {})
        shop.shoal("stack", "deploy", "--wait", "--resolve-image=never", "-c", str(file), STACK)
        shop.run_in(DB, *PSQL, f"CREATE TABLE orders AS SELECT generate_series(1, {ROWS}) AS number")
        shop.shoal("backup", "setup", *store)
        shop.shoal("backup", "now")
        shop.run_in(DB, *PSQL, "INSERT INTO orders VALUES (0)")
        said = shop.shoal("restore", "stack", STACK)
        assert "the previous data is" in said
        assert "the dump of shop_db is loaded" in said
        assert rows(shop) == ROWS

        shop.docker("service", "rm", DB.full_name)
        force = ["--force"] if driver == "shoal" else []  # it holds the data that was set aside
        removal = ("volume", "rm", *force, DB.full_name)
        soon("the volume is removed", lambda: not cluster.attempt(*removal).returncode)
        assert "the dump of shop_db is loaded" in shop.shoal("restore", "stack", STACK)
        assert rows(shop) == ROWS
    with playground(hosts=1, managers=0) as cluster:
        cluster.load(POSTGRES.archive())
        shop, address = Shop(cluster, {}), cluster.address("host1")
        said = shop.shoal("restore", "cluster", *store, "--advertise-addr", address)
        assert "the dump of shop_db is loaded" in said
        assert rows(shop) == ROWS


def follow(reader: Reader, *texts: str) -> None:
    for text in texts:
        assert not (wrong := list(reader.compare(text))), "\n".join(wrong)


def test_the_manual_runs_a_database_and_fetches_its_dump(tmp_path: Path) -> None:
    files = {each.file: each for each in blocks("docs/how-to/databases.md") if each.file}
    with playground(hosts=1, managers=1) as cluster:
        cluster.load(POSTGRES.archive())
        reader = at_a_host(cluster.playground, tmp_path)
        try:
            reader.run('SHOAL_BACKUP_PASSPHRASE="a long passphrase" shoal backup setup "$PWD/backups"')
            reader.save(files["compose.yml"])
            follow(
                reader,
                block("docs/how-to/databases.md", "$ openssl rand").text,
                block("docs/how-to/databases.md", "$ id=$(shoal backup now)").text,
            )
        finally:
            reader.close()


@pytest.mark.parametrize("product", ["mariadb", "mysql"])
def test_the_manual_dumps_and_loads_mariadb_and_mysql(tmp_path: Path, product: str) -> None:
    (file,) = (each for each in blocks("docs/how-to/databases.md") if each.file == "blog.yml")
    image = {"mariadb": images.MARIADB, "mysql": images.MYSQL}[product]
    text = file.text.replace("mariadb:11.4", image.reference).replace("MARIADB_", f"{product.upper()}_")
    steps = block("docs/how-to/databases.md", "$ shoal deploy -f blog.yml").text.replace("mariadb", product)
    client = f"MYSQL_PWD=$(cat /run/secrets/password) {product} -u blog blog"
    query = f"shoal exec blog_db sh -c '{client} -Ne \"%s\"'"
    archive = image.archive()
    with playground(hosts=1, managers=1) as cluster:
        cluster.load(archive)
        reader = at_a_host(cluster.playground, tmp_path)
        try:
            reader.run('SHOAL_BACKUP_PASSPHRASE="a long passphrase" shoal backup setup "$PWD/backups"')
            reader.run("openssl rand -hex 16 > password.txt")
            (tmp_path / "home/blog.yml").write_text(text)
            follow(
                reader,
                steps,
                f"$ {query % 'DROP TABLE posts'}\n",
                block("docs/how-to/databases.md", "$ shoal backup load").text,
                f"$ {query % 'SHOW TABLES'} | cat\nposts\n",
            )
        finally:
            reader.close()
