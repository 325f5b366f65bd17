"""By default, Redis and Valkey keep writes only in memory for up to an hour. A backup has them save first."""

import shlex
from collections.abc import AsyncIterator, Sequence
from contextlib import aclosing, suppress
from itertools import pairwise

from cluster.engine_json import Json
from cluster.errors import Unavailable
from shoal.backup.dumps import read_dump
from shoal.backup.node import Manager

SCRIPT = r"""
read -r port; IFS= read -r given
end() { echo "$1"; exit 0; }
cli=$(command -v redis-cli || command -v valkey-cli) || end no-client
ask() { "$cli" -p "${port:-6379}" "$@" 2>/dev/null; }
answers() { wanted=$1; shift; case $(ask "$@") in *"$wanted"*) return 0;; esac; return 1; }
await_save() { while answers rdb_bgsave_in_progress:1 info persistence; do sleep 1; done; }

in_file=$(cat "${REDIS_PASSWORD_FILE:-/dev/null}" 2>/dev/null)
for password in "$given" "$REDIS_PASSWORD" "$VALKEY_PASSWORD" "$in_file"; do
    answers PONG ping && break
    export REDISCLI_AUTH="$password"
done
answers PONG ping || end no-access
answers aof_enabled:1 info persistence && end saved
answers redis_mode:sentinel info server && end saved
# A cache that never saves would load this file at every later start.
[ "$(ask config get save)" = save ] && end never-saves
await_save
answers started bgsave || end failed
await_save
answers rdb_last_bgsave_status:ok info persistence && end saved
end failed
"""
"""This runs in the task. The password comes as input, since commands are recorded in the audit log."""
_REASONS = {
    b"no-client": (
        "Shoal cannot ask the server to save, because the image has neither redis-cli nor valkey-cli"
    ),
    b"no-access": (
        "the server does not answer, or requires a password. To supply the password, set REDISCLI_AUTH in "
        "the service's environment"
    ),
    b"never-saves": "the server is configured never to save",
}
_MAX_OUTPUT = 100


async def save(proxy: Manager, task_ids: Sequence[str]) -> None:
    """Return once the servers in these tasks have their data on disk. Raises ShoalError with the reason."""
    for task_id in task_ids:
        task = await proxy.call("GET", f"/tasks/{task_id}")
        login, output = _login(task["Spec"]["ContainerSpec"]), b""
        async with aclosing(read_dump(proxy, task_id, ("sh", "-c", SCRIPT), login, own=True)) as pieces:
            async for piece in pieces:
                output = (output + piece)[:_MAX_OUTPUT]
        if (outcome := output.strip()) != b"saved":
            raise Unavailable(
                _REASONS.get(outcome, "the BGSAVE command failed. Check the service's logs for the cause")
            )


async def _login(container: Json) -> AsyncIterator[bytes]:
    """Yield the port and the password that the server's command names, a line for each."""
    words = [*(container.get("Command") or ()), *(container.get("Args") or ())]
    with suppress(ValueError):
        words += shlex.split(dict(pairwise(words)).get("-c", ""))
    options = dict(pairwise(words))
    yield f"{options.get('--port', '')}\n{options.get('--requirepass', '')}\n".encode()
