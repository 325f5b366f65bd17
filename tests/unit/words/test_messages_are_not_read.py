"""No code decides by the wording of one of Shoal's own messages."""

from pathlib import Path

import pytest

from tests.unit.words.message_reading import readings

ROOT = Path(__file__).parents[3]
PACKAGES = ("cluster", "netplane", "worker", "manager", "shoal")
FROZEN = ("cluster/docker_messages.py", "manager/migrations/sentences.py")
"""These read the sentences of dockerd, and those that earlier versions have stored."""

NOT_OURS = {
    "manager/acme/session.py:_refusal": "Let's Encrypt's",
    "manager/api/workloads/maintenance.py:switch_maintenance": "a user's, for visitors",
    "manager/explain/runs.py:failure_advice": "the kernel's text for ENOSPC",
    "manager/explain/runs.py:how_it_ended": "Python's [Errno N]",
    "manager/serving/guard.py:log_accept_errors_once": "asyncio's",
    "manager/stacks/maintenance.py:_check": "a user's, for visitors",
    "netplane/relays/http_process.py:_delete": "HAProxy's",
    "shoal/cli/suggestions.py:with_suggestions": "click's",
    "shoal/daemon/agent/diagnosis.py:_plainly": "asyncio's and aiohttp's",
    "worker/build/checks.py:wanted": "a Dockerfile's directive",
    "worker/images/distribution/blocked_logins.py:speaks_of_logins": "a registry's",
    "worker/images/distribution/tokens.py:_refusal": "a registry's",
    "worker/replicated_volumes/receiver.py:copy": "the kernel's text for ENOSPC",
    "worker/runtime/spawn.py:in_dockers_words": "crun's and runc's",
    "worker/runtime/spawn.py:start_exit_code": "crun's and runc's",
}
"""These functions read a text that is another's."""
RENDERING = {"shoal/cli/advised.py:addressed", "shoal/commands/services/explain.py:_wrapped"}
"""These find the commands in backticks to print them, and decide nothing."""


def test_no_code_reads_a_message_of_shoal() -> None:
    paths = (path.relative_to(ROOT) for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
    sources = {str(p): (ROOT / p).read_text() for p in paths if not str(p).startswith(FROZEN)}
    by_place = {f"{each.path}:{each.function}": each for each in readings(sources)}
    allowed = NOT_OURS.keys() | RENDERING
    assert [each for place, each in by_place.items() if place not in allowed] == [], "use a field or a code"
    assert allowed - by_place.keys() == set(), "these exceptions are not needed any more"


WRITER = 'AWAITED = "waited for"\ndef plan(name): return f"{name} would stay as it is: no change"'


@pytest.mark.parametrize(
    "code",
    [
        '"denied" in str(error)',
        "mark not in task.status.error.lower()",
        'status.message.startswith("rolled")',
        'str(error).partition(":")[0]',
        '(status.get("Err") or "").split(": ")',
        'health.problems[0].removeprefix("no")',
        'note.replace("task", "it")',
        'status["Message"] == AWAITED',
        '"started" != status.message',
        'status.message in ("", "started")',
        "PATTERN.search(message)",
        're.sub("^label", "", str(error))',
        '" would stay as it is: " in anything',
        "anything.endswith(AWAITED)",
        're.search("would stay as", anything)',
    ],
)
def test_the_scan_finds(code: str) -> None:
    (reading,) = readings({"writer.py": WRITER, "reader.py": f"from writer import AWAITED\ndef f(): {code}"})
    assert reading[:3] == ("reader.py", "f", 2)


@pytest.mark.parametrize(
    "code",
    [
        "error.error_code == ErrorCode.NO_ROUTE",
        "status.reason in (TaskReason.AWAITED, TaskReason.NO_IMAGE)",
        'status.error != ""',
        "status.error != reason",
        "warning not in warnings",
        '"error" in message',
        '" ".join(str(error).split())',
        'message.split("\\n")',
        '"Host key verification failed" in output',
        'name.partition(".")',
    ],
)
def test_the_scan_passes(code: str) -> None:
    assert readings({"writer.py": WRITER, "reader.py": code}) == []
