"""Channels are added, added again, paused and resumed through the API and the command line."""

from aiohttp import web
from aiohttp.test_utils import RawTestServer
from msgspec.structs import replace

from cluster.objects.notifications import Channel, Told
from manager.problems.channels import channel_problems
from tests.unit.notifications.chats import Chats

PATH, URL = "/shoal/notifications", "http://127.0.0.1:9/hooks/abcdefghijklmnopqrstuvwxyz"


async def store(api, *channels):
    await api.manager.store.update(lambda tx: tx.update(replace(tx.cluster(), channels=channels)))


def stored(api):
    return api.manager.store.view().cluster().channels


async def test_a_new_channel_gets_its_type_and_keeps_a_leader_of_0_5_0_on_the_proxy(api):
    await api.ok("POST", PATH, {"Name": "a", "URL": URL})
    assert stored(api) == (Channel(name="a", type="mattermost", url=URL, proxy_only=True),)


async def test_a_channel_that_is_added_again_keeps_its_record_and_its_pause(api):
    channel = Channel(name="a", type="webhook", url=URL, told=(Told(key="k", text="t"),), paused=True)
    await store(api, channel)
    await api.ok("POST", PATH, {"Name": "a", "URL": URL, "Type": "slack"})
    assert stored(api) == (replace(channel, type="slack"),)
    await api.ok("POST", PATH, {"Name": "a", "URL": f"{URL}2"})
    assert (stored(api)[0].told, stored(api)[0].paused) == ((), False)


async def test_paused_channels_are_a_problem_until_they_or_the_backups_are_resumed(api):
    chats = Chats()
    async with RawTestServer(chats.handle) as server:
        url = str(server.make_url("/webhook"))
        await store(api, *(Channel(name=name, type="webhook", url=url, paused=True) for name in "ab"))
        await api.ok("POST", f"{PATH}/a/test")
    assert "restored cluster" in chats.texts[0]
    (problem,) = channel_problems(api.manager.store.view())
    assert (
        problem.text == "Notification channels are paused, because the cluster was restored (channels: a, b)."
    )
    assert (await api("POST", f"{PATH}/c/resume"))[0] == 404
    await api.ok("POST", f"{PATH}/a/resume")
    assert [each.get("Paused") for each in await api.ok("GET", PATH)] == [None, True]
    await api.ok(
        "POST", "/shoal/backup/settings", {"store": {"repository": "/b", "passphrase": "a long one"}}
    )
    assert channel_problems(api.manager.store.view()) == []
    assert api.manager.store.view().cluster().backups is not None


async def test_a_test_that_fails_is_sent_once_and_its_reason_is_listed(api):
    chats = Chats(answer=lambda text: web.Response(status=404, text="no_service"))
    async with RawTestServer(chats.handle) as server:
        await store(api, Channel(name="a", type="slack", url=str(server.make_url("/slack"))))
        status, refusal = await api("POST", f"{PATH}/a/test")
    (listed,) = await api.ok("GET", PATH)
    assert (status, len(chats.requests), listed["Error"]) == (409, 1, "HTTP status 404: no_service")
    assert refusal["message"].endswith(listed["Error"])


async def test_a_server_that_may_echo_output_is_quoted_to_no_other_channel(api):
    await store(api, Channel(name="a", type="webhook", url=URL, error="400: SECRET", include_output=True))
    (problem,) = channel_problems(api.manager.store.view())
    assert "SECRET" in problem.text
    assert problem.plain == "Notification channel a keeps failing."


def test_the_commands_show_type_and_state_and_resume_what_is_paused(engine, run):
    listed = [
        {"Name": "a", "Type": "ntfy", "Error": ""},
        {"Name": "b", "Type": "mail", "Error": "", "Paused": True},
    ]
    engine.on("GET", PATH, listed)
    for path in (PATH, f"{PATH}/b/resume"):
        engine.on("POST", path, None)
    added = run("notify", "add", "a", URL)
    assert (added.out, added.err) == ("a\n", "its type is ntfy; --type chooses another\n")
    assert run("notify", "ls").out.split()[3:] == ["STATE", "a", "ntfy", "active", "b", "mail", "paused"]
    assert run("notify", "resume").out == "b\n"
    assert len(engine.asked("POST", f"{PATH}/b/resume")) == 1
