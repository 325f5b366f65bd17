"""Limits, the parsers, the authority's refusals, and the command that shoald runs."""

import asyncio
import base64
import contextlib
import random
import socket
from datetime import UTC, datetime
from pathlib import Path

import dns.exception
import dns.message
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from cluster.errors import InvalidArgument
from cluster.objects import Secret
from cluster.objects.ingress import Ingress
from cluster.seams import SECOND
from cluster.spec import SecretSpec
from cluster.values.acme import TsigKey, tsig_key
from cluster.values.stack_label import STACK
from manager.acme import Acme
from manager.acme.decide import Candidate, RenewalInfo, by_dns, chosen, team_of
from manager.acme.dns_command import DnsCommand
from manager.acme.dns_update import DnsUpdate
from manager.acme.errors import NotPublished, Refused
from manager.acme.limits import ORDERS
from manager.acme.session import pause_of
from manager.confinement import linked_place
from shoal.daemon.manager.dns_command import serve_dns_command


def test_orders_come_in_a_burst_and_then_one_in_36_seconds() -> None:
    now, full_at = 10**18, 0
    for left in range(300, 0, -1):
        assert ORDERS.room(full_at, now) == left
        full_at = ORDERS.spent(full_at, now)
    assert ORDERS.allowed_at(full_at) == now + 36 * SECOND
    assert [ORDERS.room(full_at, now + seconds * SECOND) for seconds in (0, 35, 36, 72)] == [0, 0, 1, 2]
    failing, new, placed = Candidate(1, 0, "a"), Candidate(0, 0, "b"), Candidate(2, 0, "c", placed=True)
    assert chosen([failing, new, placed], [], room=1) == [new, placed]


def test_a_managers_own_settings_win() -> None:
    ingress = Ingress(acme_directory="https://all", acme_email="all@example.org")
    assert Acme("https://own").within(ingress)[:2] == ("https://own", "all@example.org")


def test_a_team_reads_no_key_that_dns_gave_unless_an_admin_agrees() -> None:
    ingress, teams = Ingress(acme_dns_domains=("a.example",)), {"m.a.example": "shop", "ma.example": "shop"}
    assert [by_dns(host, ingress) for host in ("a.example", "ma.example", "*.b.example")] == [
        True,
        False,
        True,
    ]
    assert [team_of(host, None, teams, ingress) for host in teams] == ["", "shop"]
    given = Secret(id="s", spec=SecretSpec(labels={STACK: "shop"}))
    assert team_of("m.a.example", given, teams, ingress) == "shop"


@pytest.mark.parametrize(
    ("header", "seconds"),
    [(" 90", 90), ("Thu, 01 Jan 1970 01:00:00 GMT", 3500), ("9" * 12, 8 * 86400), ("-1", 0), ("soon", 0)],
)
def test_retry_after_is_seconds_or_a_date(header: str, seconds: int) -> None:
    assert pause_of(header, 100) == seconds * SECOND


def test_a_tsig_key_is_read_as_it_is_written_and_a_spoiled_one_is_refused_at_worst() -> None:
    rng = random.Random(1)
    for _ in range(300):
        secret = rng.randbytes(rng.randint(1, 64))
        encode = rng.choice((base64.b64encode, base64.urlsafe_b64encode))
        text = f"HMAC-SHA512:key.example.:{encode(secret).decode()}"
        assert tsig_key(text) == TsigKey("hmac-sha512", "key.example.", secret)
        at = rng.randrange(len(text))
        with contextlib.suppress(InvalidArgument):
            assert tsig_key(text[:at] + rng.choice(":=\0é. ") + text[at + 1 :]).secret


@pytest.mark.parametrize(("status", "kind", "of_account"), [(429, "rateLimited", False), (503, "", True)])
async def test_a_refusal_has_the_authoritys_words_and_pause(status: int, kind: str, of_account: bool) -> None:
    async def refuse(request: web.Request) -> web.Response:
        problem = {"type": f"urn:ietf:params:acme:error:{kind or 'serverInternal'}", "detail": "come later"}
        return web.json_response(problem, status=status, headers={"Retry-After": "700"})

    app = web.Application()
    app.router.add_get("/dir", refuse)
    async with TestServer(app) as server:
        with pytest.raises(Refused, match=r"^come later$") as caught:
            await Acme(str(server.make_url("/dir"))).register()
    assert (caught.value.retry_after, caught.value.of_account) == (700 * SECOND, of_account)


async def test_renewal_information_is_asked_by_issuer_and_serial_number() -> None:
    key, name, day = ec.generate_private_key(ec.SECP256R1()), x509.Name([]), datetime.fromtimestamp(0, UTC)
    made = x509.CertificateBuilder(name, name, key.public_key(), 0x80FF01, day, day)
    made = made.add_extension(x509.AuthorityKeyIdentifier(b"\xfb\xff", None, None), critical=False)

    async def directory(request: web.Request) -> web.Response:
        return web.json_response({"renewalInfo": str(request.url.with_path("/ari/"))})

    async def window(request: web.Request) -> web.Response:
        times = {"start": "1970-01-01T00:01:00Z", "end": "1970-01-01T01:02:00+01:00"}
        return web.json_response({"suggestedWindow": times}, headers={"Retry-After": "700"})

    app = web.Application()
    app.router.add_get("/dir", directory)
    app.router.add_get("/ari/-_8.AID_AQ", window)  # a zero byte keeps the number positive
    async with TestServer(app) as server:
        pem = made.sign(key, hashes.SHA256()).public_bytes(Encoding.PEM)
        found = await Acme(str(server.make_url("/dir"))).renewal_info(pem)
    assert found == RenewalInfo(60 * SECOND, 120 * SECOND, 700 * SECOND)


async def test_a_name_that_is_not_found_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(*_: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    monkeypatch.setenv("no_proxy", "*")
    with pytest.raises(Refused, match=r"the name of its server https://ca\.test/dir is not found"):
        await Acme("https://ca.test/dir").register()


async def test_a_missing_zone_is_told_though_the_resolver_is_silent(monkeypatch: pytest.MonkeyPatch) -> None:
    async def empty(_: DnsUpdate, query: dns.message.Message) -> dns.message.Message:
        return dns.message.make_response(query)

    async def silent(_: object) -> None:
        raise dns.exception.Timeout

    monkeypatch.setattr(DnsUpdate, "_ask", empty)
    monkeypatch.setattr("dns.asyncresolver.canonical_name", silent)
    with pytest.raises(NotPublished, match=r"^the DNS server ns has no zone for a\.test\.$"):
        await DnsUpdate("ns", "").change("a.test.", "v", present=True)


async def test_shoald_runs_the_command_for_challenges_only(tmp_path: Path) -> None:
    said = f'echo "$SHOAL_ACTION $SHOAL_RECORD $SHOAL_VALUE" >>{tmp_path}/dns.log'
    command = f'{said}\n[ "$SHOAL_ACTION" = present ] #'.ljust(4096, "x")
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    serving = asyncio.create_task(serve_dns_command(ours))
    name, value = "_acme-challenge.a.example.", "v" * 43
    with theirs:
        dns = DnsCommand(theirs.fileno(), command)
        await dns.change(name, value, present=True)
        with pytest.raises(NotPublished, match="ended with status 1"):
            await dns.change(name, value, present=False)
        with pytest.raises(NotPublished, match="something else than a challenge"):
            await dns.change("www.a.example.", value, present=True)
    await serving
    assert (tmp_path / "dns.log").read_text() == f"present {name} {value}\ncleanup {name} {value}\n"


def test_the_manager_may_read_the_directory_that_resolv_conf_leads_to(tmp_path: Path) -> None:
    (link := tmp_path / "resolv.conf").symlink_to("run/resolve/stub-resolv.conf")
    (tmp_path / "run").mkdir()
    assert linked_place(link) == tmp_path / "run", "the resolver has not started yet"
    (tmp_path / "run/resolve").mkdir()
    assert linked_place(link) == tmp_path / "run/resolve"
    assert linked_place(Path("/nothing/here")) == Path("/nothing/here")
