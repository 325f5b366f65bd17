"""The node and the flush script find the same password of a Redis, wherever its service keeps it."""

import shutil
import subprocess
from pathlib import Path

import pytest

from cluster.databases.redis_access import logins, script_input
from cluster.databases.table import REDIS

PASSWORD = "se$ame#1"
CLIENT = """#!/bin/sh
[ "$2" = 6380 ] || exit 1
user=; [ "$3" != --user ] || user=$4
[ "$user:$REDISCLI_AUTH" = "$LOGIN" ] || { echo NOAUTH; exit; }
echo PONG aof_enabled:1
"""


@pytest.mark.parametrize(
    ("words", "variables", "user"),
    [
        (["--requirepass", PASSWORD], {}, ""),
        (["sh", "-ec", f"redis-server --requirepass '{PASSWORD}'"], {}, ""),
        (["sh", "-c", 'redis-server --requirepass "$(cat pw)"'], {}, ""),
        (["sh", "-c", "redis-server --requirepass `cat pw`"], {}, ""),
        (["sh", "-c", 'P=$(cat "$WHERE"); redis-server --requirepass $P'], {"WHERE": "pw"}, ""),
        (["sh", "-c", 'redis-server --requirepass "${P:?}"'], {"P": PASSWORD}, ""),
        (["start.sh"], {"REDIS_PASSWORD": "stale", "REDIS_PASSWORD_FILE": "pw"}, ""),
        (["valkey-server"], {"VALKEY_EXTRA_FLAGS": f"--requirepass {PASSWORD}"}, ""),
        (["redis.conf"], {}, ""),
        (["--user", "default", "off", "--user", "app", "on", f">{PASSWORD}", "+@all"], {}, "app"),
        (["sh", "-c", 'redis-server --user app on ">$(cat pw)" +@all'], {}, "app"),
    ],
)
def test_the_password_is_found(
    tmp_path: Path, words: list[str], variables: dict[str, str], user: str
) -> None:
    files = {"pw": f"{PASSWORD}\n", "redis.conf": f'# requirepass foobared\nrequirepass "{PASSWORD}"\n'}
    assert (user, PASSWORD) in logins(words, variables, lambda path: files.get(path, ""))
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    assert flush(tmp_path, words, variables, f"{user}:{PASSWORD}") == b"saved\n"


def test_without_the_password_the_script_says_so(tmp_path: Path) -> None:
    assert flush(tmp_path, ["--requirepass", "two\nlines"], {}, f":{PASSWORD}") == b"no-access\n"


@pytest.mark.parametrize(
    ("titles", "login", "outcome"),
    [
        ({"redis-server *:6380": "own"}, ":", b"saved\n"),
        ({"/opt/bin/redis-server 0.0.0.0:6380 [cluster]": "own"}, ":", b"saved\n"),
        ({"redis-server *:7000": "other", "redis-server *:6380": "own"}, ":", b"saved\n"),
        ({"redis-server *:26379 [sentinel]": "own"}, ":unknown", b"saved\n"),
        ({"redis-server *:26379 [sentinel]": "other"}, ":unknown", b"no-access\n"),
        ({"redis-server *:6380": "own", "redis-server *:1 [sentinel]": "own"}, ":unknown", b"no-access\n"),
    ],
)
def test_the_process_title_tells_the_port_and_a_sentinel(
    tmp_path: Path, titles: dict[str, str], login: str, outcome: bytes
) -> None:
    for name, (title, cgroup) in (("self", ("sh", "own")), *enumerate(titles.items())):
        (process := tmp_path / "proc" / str(name)).mkdir(parents=True)
        for file, text in {"comm": "redis-server\n", "cmdline": f"{title}\0\0", "cgroup": cgroup}.items():
            (process / file).write_text(text)
    assert flush(tmp_path, ["redis.conf"], {}, login, port=()) == outcome


def flush(
    folder: Path,
    words: list[str],
    variables: dict[str, str],
    login: str,
    port: tuple[str, ...] = ("--port", "6380"),
) -> bytes:
    """Run the script with the few programs of a small image, and with the processes in `folder`/proc."""
    for program in ("sh", "cat", "sed", "head", "tail", "tr"):
        (folder / program).symlink_to(str(shutil.which(program)))
    (folder / "redis-cli").write_text(CLIENT)
    (folder / "redis-cli").chmod(0o755)
    given = script_input([*words, *port], map("=".join, variables.items()))
    env = variables | {"PATH": str(folder), "LOGIN": login}
    script = REDIS.flush.replace("/proc/", "proc/")
    return subprocess.check_output(["sh", "-c", script], input=given, env=env, cwd=folder)
