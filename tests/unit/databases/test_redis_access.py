"""The node and the flush script find the same password of a Redis, wherever its service keeps it."""

import os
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


def flush(folder: Path, words: list[str], variables: dict[str, str], login: str) -> bytes:
    (folder / "redis-cli").write_text(CLIENT)
    (folder / "redis-cli").chmod(0o755)
    given = script_input([*words, "--port", "6380"], map("=".join, variables.items()))
    env = variables | {"PATH": f"{folder}:{os.defpath}", "LOGIN": login}
    return subprocess.check_output(["sh", "-c", REDIS.flush], input=given, env=env, cwd=folder)
