"""The logs of removed tasks stay within bounds, and a team finds only its own."""

from cluster.protocol.log_search import LogSearch
from cluster.protocol.messages import LogRequest
from cluster.seams import SystemClock
from shoal.daemon.agent.task_logs import TaskLogs
from tests.unit.logs.written import NoContainers
from worker.logs.archive import MAX_AGE, KeptLog, LogArchive, surplus


def test_a_crash_loop_keeps_its_first_crash_and_spares_other_services():
    logs = [KeptLog(f"t{n}", "", "loop", "", n, True, first=n == 1, size=10) for n in range(1, 6)]
    logs.append(KeptLog("other", "", "quiet", "", 0, False, size=10))
    assert [each.task_id for each in surplus(logs, 30, 9)] == ["t2", "t3", "t4"]
    assert [each.task_id for each in surplus(logs, 99, MAX_AGE + 1)] == ["other"]


async def test_a_team_finds_only_its_own_logs_after_a_restart(tmp_path):
    clock, source = SystemClock(), tmp_path / "container.log"
    source.write_text("".join(f"2023-11-14T22:13:20.0+00:00 stdout F {x}\n" for x in ("up", "Boom")))
    for id in "ab":
        LogArchive(tmp_path / "kept", clock).keep(KeptLog(id, id, "web", id, clock.now(), True), source)
    archive = LogArchive(tmp_path / "kept", clock)
    assert [each.task_id for each in archive.logs() if each.first] == ["a"]
    request = LogRequest(request=1, task_ids=(), search=LogSearch("web", "boom", ("b",)))
    found = [(each.task_id, each.data) async for each in TaskLogs(NoContainers(), archive).search(request)]
    assert found == [("b", b"Boom\n")]


def test_a_job_with_many_small_logs_does_not_evict_a_service_with_few_large_ones():
    logs = [KeptLog(f"w{n}", "", "web", "", n, False, size=9_000_000) for n in range(10)]
    logs += [KeptLog(f"j{n}", "", "job", "", 10 + n, False, size=8192) for n in range(2000)]
    assert list(surplus(logs, 1 << 30, 3000)) == logs[10:20]
