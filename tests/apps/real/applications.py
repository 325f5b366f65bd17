"""The four applications."""

import hashlib
import json
import re
import xmlrpc.client
from urllib.parse import urlencode

from tests.apps.real import images
from tests.apps.real.application import Application, Defect, Edit, new_image
from tests.apps.real.project import PASSWORD, Project
from tests.apps.real.visitor import Answer, Request

_HANGS = (
    "python -c 'import signal, sys; signal.signal(signal.SIGTERM, lambda *_: sys.exit()); signal.pause()'"
)
_GUNICORN_DEFECTS = {
    Defect.CRASH: Edit("start.sh", "exec gunicorn", "exec gunicorn --worker-class missing"),
    Defect.SILENCE: Edit("start.sh", "exec gunicorn", f"exec {_HANGS}"),
}
_FAILING_DJANGO_MIGRATION = """\
from django.db import migrations

class Migration(migrations.Migration):
    dependencies = [("photos", "0001_initial")]
    # It fails only after Shoal has watched the new process for its usual 5 s.
    operations = [migrations.RunSQL(["SELECT pg_sleep(6)", "ALTER TABLE missing ADD title text"])]
"""
_DJANGO_MIGRATION = """\
from django.db import migrations, models

class Migration(migrations.Migration):
    dependencies = [("photos", "0001_initial")]
    operations = [migrations.AddField("photo", "title", models.TextField(null=True))]
"""
_PSQL = ("psql", "--username=photos", "--command")
_MARIADB = ("mariadb", "--user=wordpress", f"--password={PASSWORD}", "wordpress", "--execute")
_FAILING_FLASK_HOOK = """\
from flask import request

@app.before_request
def fail():
    assert request.path == "/alive"

"""


def _version_in(file: str, number: int) -> Edit:
    return Edit(file, "VERSION = 1\n", f"VERSION = {number}\n")


def _flask_errors(file: str) -> Edit:
    """Make every page fail, except the one that a health check asks for."""
    return Edit(file, '@app.get("/")', f'{_FAILING_FLASK_HOOK}@app.get("/")')


def _numbers(text: str, pattern: str = r"\d+") -> set[int]:
    return set(map(int, re.findall(pattern, text)))


class Django(Application):
    """A write is an upload: a file, a row in PostgreSQL, an entry in Redis, and a job for the worker."""

    name = "photos"
    source = images.EXAMPLES / "django"
    server, database = "web", "db"
    volumes = ("db", "redis", "media")
    migration = (
        Edit("photos/migrations/0002_title.py", "", _DJANGO_MIGRATION),
        Edit("photos/models.py", "    checksum", "    title = models.TextField(null=True)\n    checksum"),
    )
    migration_check = ("db", *_PSQL, "SELECT title FROM photos_photo")
    defects = _GUNICORN_DEFECTS | {
        Defect.MIGRATION: Edit("photos/migrations/0002_title.py", "", _FAILING_DJANGO_MIGRATION),
        Defect.ERRORS: Edit(
            "photos/models.py", "    checksum", "    unmigrated = models.TextField()\n    checksum"
        ),
    }
    upgrade = new_image(images.POSTGRES, images.NEWER_POSTGRES)
    one_way_upgrades = {"redis": new_image(images.REDIS, images.NEWER_REDIS)}
    first_images = (images.PYTHON, images.NGINX, images.POSTGRES, images.REDIS)
    newer_images = (images.NEWER_POSTGRES, images.NEWER_REDIS)

    def version(self, number: int) -> Edit:
        return _version_in("photos/settings.py", number)

    def write(self, number: int) -> Request:
        return Request("POST", f"/photos/{number}.jpg", str(number))

    def stored_by_volume(self, project: Project) -> dict[str, set[int]]:
        rows = project.run_in("db", *_PSQL, "SELECT file FROM photos_photo")
        return {"db": _numbers(rows, r"(\d+)\.jpg"), "media": self._uploaded(project)}

    def _uploaded(self, project: Project) -> set[int]:
        return _numbers(project.run_in("nginx", "grep", "-rh", "", "/app/media"))

    def stored(self, project: Project) -> set[int]:
        checksums = json.loads(project.page("/photos/"))
        return {
            number
            for number in self._uploaded(project)
            if checksums.get(f"/media/{number}.jpg") == hashlib.sha256(b"%d" % number).hexdigest()
        }


def _wordpress_command(command: str) -> Edit:
    return Edit("compose.yml", "    depends_on:", f"    command: {json.dumps(command)}\n    depends_on:")


def _wordpress_migration(statement: str) -> Edit:
    return _wordpress_command(
        "sh -c 'php -r \"$$0\" && exec apache2-foreground' "
        f'\'require "wp-load.php"; exit($$wpdb->query("{statement}") ? 0 : 1);\''
    )


def _wordpress_setting(code: str) -> Edit:
    first_setting = "        define('DISALLOW_FILE_EDIT'"
    return Edit("compose.yml", first_setting, f"        {code}\n{first_setting}")


class WordPress(Application):
    """A write is an upload to the media library: a file, and rows in MariaDB. A release changes a setting."""

    name = "blog"
    source = images.EXAMPLES / "wordpress"
    server, database = "wordpress", "db"
    volumes = ("db", "wordpress")
    migration = (_wordpress_migration("CREATE TABLE IF NOT EXISTS titles (title text)"),)
    migration_check = ("db", *_MARIADB, "SELECT title FROM titles")
    defects = {
        Defect.CRASH: _wordpress_command("apache2-foreground -c 'Include missing.conf'"),
        Defect.SILENCE: _wordpress_command("sleep infinity"),
        Defect.MIGRATION: _wordpress_migration("ALTER TABLE missing ADD title text"),
        Defect.ERRORS: _wordpress_setting("missing_function();"),
    }
    upgrade = new_image(images.MARIADB, images.NEWER_MARIADB)
    first_images = (images.WORDPRESS, images.MARIADB)
    newer_images = (images.NEWER_MARIADB,)
    lost_connection = "Error reconnecting to the database"

    def version(self, number: int) -> Edit:
        return _wordpress_setting(f"header('X-Site: version {number}');")

    def installation(self) -> list[Request]:
        form = {"weblog_title": "Blog", "user_name": "admin", "admin_email": "admin@example.org"}
        form |= {"admin_password": PASSWORD, "admin_password2": PASSWORD}
        content_type = {"Content-Type": "application/x-www-form-urlencoded"}
        return [Request("POST", "/wp-admin/install.php?step=2", urlencode(form), content_type)]

    def write(self, number: int) -> Request:
        file = {"name": f"upload{number}.txt", "type": "text/plain", "bits": b"%d" % number}
        call = xmlrpc.client.dumps((1, "admin", PASSWORD, file), "wp.uploadFile")
        return Request("POST", "/xmlrpc.php", call, {"Content-Type": "text/xml"})

    def acknowledges(self, answer: Answer) -> bool:
        return bool(re.search(r"<name>attachment_id</name><value><string>[1-9]", answer.text))

    def stored_by_volume(self, project: Project) -> dict[str, set[int]]:
        titles = project.run_in("db", *_MARIADB, "SELECT post_title FROM wp_posts")
        files = project.run_in("wordpress", "grep", "-rh", "", "wp-content/uploads")
        return {"db": _numbers(titles, r"upload(\d+)"), "wordpress": _numbers(files)}


class RabbitMQ(Application):
    """A write is a confirmed message to two queues: the consumer empties one, and the other keeps it."""

    name = "orders"
    source = images.HERE / "orders"
    server, database = "producer", "rabbitmq"
    volumes = ("rabbitmq", "books")
    migration = (Edit("broker.py", '"audit")', '"audit", "archive")'),)
    migration_check = (
        "consumer",
        "python",
        "-c",
        "import broker; broker.open_channel().basic_get('archive')",
    )
    defects = _GUNICORN_DEFECTS | {
        Defect.MIGRATION: Edit("broker.py", '"fanout"', '"topic"'),  # an exchange can't change its type
        Defect.ERRORS: _flask_errors("producer.py"),
    }
    upgrade = new_image(images.RABBITMQ, images.NEWER_RABBITMQ)
    first_images = (images.PYTHON, images.RABBITMQ)
    newer_images = (images.NEWER_RABBITMQ,)

    def version(self, number: int) -> Edit:
        return _version_in("producer.py", number)

    def write(self, number: int) -> Request:
        return Request("POST", f"/orders/{number}")

    def stored_by_volume(self, project: Project) -> dict[str, set[int]]:
        queued = project.run_in("consumer", "python", "audit.py")
        booked = project.run_in("consumer", "cat", "/books/orders")
        return {"rabbitmq": _numbers(queued), "books": _numbers(booked)}


def _sqlite_migration(statements: str) -> Edit:
    return Edit("migrate.py", "    # Add the next", f"    {statements!r},\n    # Add the next")


class SQLite(Application):
    """A write is a row. The database's upgrade is a migration that rebuilds the table."""

    name = "notes"
    source = images.HERE / "notes"
    server = database = "app"
    volumes = ("data",)
    migration = (_sqlite_migration("ALTER TABLE notes ADD title TEXT"),)
    migration_check = ("app", "python", "-c", "import notes; notes.query('SELECT title FROM notes')")
    refuses_newer_schema = True
    defects = _GUNICORN_DEFECTS | {
        Defect.MIGRATION: _sqlite_migration("ALTER TABLE missing ADD title TEXT"),
        Defect.ERRORS: _flask_errors("notes.py"),
    }
    upgrade = _sqlite_migration(
        "ALTER TABLE notes RENAME TO old; CREATE TABLE notes (id INTEGER PRIMARY KEY, text TEXT NOT NULL); "
        "INSERT INTO notes (text) SELECT text FROM old; DROP TABLE old"
    )
    first_images = (images.PYTHON,)

    def version(self, number: int) -> Edit:
        return _version_in("notes.py", number)

    def write(self, number: int) -> Request:
        return Request("POST", f"/notes/{number}")

    def stored_by_volume(self, project: Project) -> dict[str, set[int]]:
        return {"data": _numbers(project.page("/notes/"))}


APPLICATIONS = {"django": Django(), "wordpress": WordPress(), "rabbitmq": RabbitMQ(), "sqlite": SQLite()}
