"""A batch of services does what their single requests do, in few entries."""

from typing import Any

import pytest

from cluster.objects import AuditRecord, Service
from cluster.seams import SECOND
from manager.api import caller
from manager.audit import records
from manager.raft.errors import NotLeader, OutcomeUnknown
from tests.unit.api.manager import Api
from tests.unit.api.teams import ADMIN, ANN, BOB, create, service, two_teams

Json = dict[str, Any]
BATCH = "/shoal/services/batch"
PORT = [{"TargetPort": 80, "PublishedPort": 8080}]


@pytest.fixture(autouse=True)
def unhurried(monkeypatch: pytest.MonkeyPatch) -> None:
    """The machine's speed does not decide how many writes an entry takes."""
    monkeypatch.setattr(caller, "_FILLING", 60 * SECOND)


async def batch(api: Api, writes: list[Json], who: dict[str, str] = ADMIN) -> list[Json]:
    return list(await api.ok("POST", BATCH, {"Writes": writes}, **who))


def results(outcomes: list[Json]) -> list[str]:
    return [each["Result"] for each in outcomes]


def creations(count: int, **container: Any) -> list[Json]:
    return [{"Spec": service(f"a_{number:03}", **container)} for number in range(count)]


def names(api: Api) -> list[str]:
    return sorted(each.spec.name for each in api.manager.store.view().all(Service))


async def test_many_writes_take_few_entries_and_each_has_its_record(api: Api) -> None:
    await two_teams(api)
    before = api.index
    made = await batch(api, creations(150), ANN)
    assert (results(made), api.index - before) == (["created"] * 150, 3)
    gone = await batch(api, [{"ID": each["ID"], "Remove": True} for each in made], ANN)
    assert (results(gone), names(api)) == (["removed"] * 150, [])
    told = [each for each in api.manager.store.view().all(AuditRecord) if each.user == "ann"]
    assert [(each.action, each.object_id) for each in told] == [
        (action, each["ID"]) for action in ("create", "remove") for each in made
    ]


async def test_an_entry_ends_when_its_time_is_up(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(caller, "_FILLING", -1)
    before = api.index
    assert (results(await batch(api, creations(5))), api.index - before) == (["created"] * 5, 5)


async def test_a_full_audit_log_stays_as_long_as_it_is(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "KEPT", 70)
    await two_teams(api)
    await batch(api, creations(200))
    assert api.manager.store.view().count(AuditRecord) == 70


async def test_large_services_come_and_go_in_more_entries(api: Api) -> None:
    await two_teams(api)
    large = creations(60, Env=[f"A={'x' * 50_000}"])
    made = [each for first in range(0, 60, 15) for each in await batch(api, large[first : first + 15])]
    gone = await batch(api, [{"ID": each["ID"], "Remove": True} for each in made])
    assert results(made + gone) == ["created"] * 60 + ["removed"] * 60


@pytest.mark.parametrize(
    "wrong",
    [
        service("a_first"),
        service("a_port", ports=PORT),
        service("b_other"),
        service("a_root", Mounts=[{"Type": "bind", "Source": "/", "Target": "/host"}]),
        service("a_many") | {"Mode": {"Replicated": {"Replicas": 3}}},
        service("a_odd", StopSignal=5),
    ],
    ids=lambda spec: spec["Name"],
)
async def test_a_refusal_is_that_of_the_single_request_and_ends_the_batch(api: Api, wrong: Json) -> None:
    await two_teams(api)
    await api.ok("POST", "/shoal/quotas/a", {"Bounds": {"Tasks": 3}})
    specs = [service("a_first", ports=PORT), wrong, service("a_last")]
    outcomes = await batch(api, [{"Spec": spec} for spec in specs], ANN)
    assert (results(outcomes), names(api)) == (["created", "refused", "skipped"], ["a_first"])
    status, alone = await api("POST", "/services/create", wrong, **ANN)
    assert outcomes[1]["Status"] == status
    assert alone["message"].endswith(outcomes[1]["Message"])


async def test_warnings_and_refused_fields_are_those_of_single_requests(api: Api) -> None:
    odd = service("a_odd", {"shoal.priorty": "5"}, Colour="red")
    first, second = await batch(api, [{"Spec": odd}, {"Spec": service("a_safe", Privileges={"Jail": True})}])
    assert "shoal.priorty" in first["Warnings"][0]
    assert "Colour" in first["Warnings"][-1]
    assert second["Result"] == "refused"
    assert "Jail" in second["Message"]


async def test_a_team_does_not_reach_another_one_s_service(api: Api) -> None:
    await two_teams(api)
    assert not await create(api, service("b_web"), BOB)
    found = await api.ok("GET", "/services/b_web")
    for write in ({"Remove": True}, {"Version": found["Version"]["Index"], "Spec": service("a_web")}):
        (outcome,) = await batch(api, [{"ID": found["ID"], **write}], ANN)
        assert (outcome["Result"], outcome["Status"]) == ("refused", 404)


async def test_a_service_is_not_written_twice_as_only_one_write_would_be_checked(api: Api) -> None:
    again = {"ID": "a_web", "Version": 0, "Spec": service("a_web")}
    assert results(await batch(api, [{"Spec": service("a_web")}, again])) == ["created", "refused"]
    assert (await api("POST", BATCH, {"Writes": [again, again]}))[0] == 400


@pytest.mark.parametrize("write", [{}, {"ID": "x"}, {"Remove": True}, {"ID": "x", "Spec": {}}, {"Sepc": {}}])
async def test_a_write_of_no_kind_refuses_the_whole_request(api: Api, write: Json) -> None:
    status, _ = await api("POST", BATCH, {"Writes": [*creations(1), write]})
    assert (status, names(api)) == (400, [])


@pytest.mark.parametrize(("error", "result"), [(NotLeader("m2"), "skipped"), (OutcomeUnknown(), "failed")])
async def test_a_lost_leadership_keeps_the_outcomes_so_far(
    api: Api, monkeypatch: pytest.MonkeyPatch, error: Exception, result: str
) -> None:
    proposer, before = api.manager.proposer, api.index
    propose = proposer.propose

    async def once(entry: bytes) -> object:
        if api.index > before:
            raise error
        return await propose(entry)

    monkeypatch.setattr(proposer, "propose", once)
    outcomes = await batch(api, creations(70))
    assert results(outcomes) == ["created"] * 64 + [result] + ["skipped"] * 5
