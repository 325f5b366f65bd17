"""Certificates that a wrong clock has dated, and roots that have ended."""

import ssl
import time
from base64 import b64encode
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from cluster.errors import Forbidden, Unavailable
from cluster.objects.formats import NEWEST_FORMAT
from cluster.pki.identity import (
    Identity,
    check_root_ca,
    create_csr,
    create_root_ca,
    parse_join_token,
    prove,
)
from cluster.pki.self_signed import self_signed
from cluster.pki.validity import root_fault
from cluster.protocol.connection_errors import reason
from cluster.protocol.join import JoinRequest
from manager.ca.rotation import finish
from manager.dispatcher.queries.observed import Observed
from manager.problems.accidents import skew
from manager.rpc import peers
from tests.support.certificates import short_root
from tests.unit.ca.founded import HOUR, Founded, talk

YEAR = 365 * 24 * HOUR


@pytest.fixture
async def leader():
    return await Founded().begin()


def set_clock(leader, wrong):
    leader.clock.now = lambda: time.time_ns() + wrong


@pytest.mark.parametrize("made", [0, 100 * YEAR])
def test_what_others_keep_a_copy_of_is_valid_whenever_it_was_made(made):
    assert root_fault(create_root_ca(made)[0], 57 * YEAR) == ""
    assert root_fault(self_signed(["host"], made)[0].encode(), 57 * YEAR) == ""


async def test_a_future_certificate_is_good_for_a_renewal_only(leader, monkeypatch):
    worker, cluster = await leader.join(), leader.cluster
    identity = leader.identities[worker]
    monkeypatch.setattr(peers, "certificate_of", ssl.PEM_cert_to_DER_cert)
    request, now = identity.certificate.decode(), leader.clock.now()
    assert peers.require_renewer(request, cluster.id, cluster, now - YEAR) == identity.peer
    with pytest.raises(Forbidden, match="not valid yet"):
        peers.require_node(request, cluster.id, cluster, now - YEAR)
    with pytest.raises(Forbidden, match="expired"):
        peers.require_renewer(request, cluster.id, cluster, now + YEAR)
    with pytest.raises(Forbidden, match="removed"):
        peers.require_renewer(request, cluster.id, replace(cluster, removed_nodes=(worker,)), now - YEAR)


async def test_a_renewal_by_a_clock_that_is_behind_is_valid_afterwards(leader):
    worker, (key, csr) = await leader.join(), create_csr()
    set_clock(leader, -YEAR)
    answer = await leader.authority.renew(leader.store.view(), worker, csr, leader.identities[worker].peer)
    renewed = Identity(answer.certificate.encode(), key, b"").peer
    assert renewed.not_before < leader.clock.now()
    assert renewed.not_after == leader.identities[worker].peer.not_after


async def test_openssls_reason_is_kept(leader):
    worker = await leader.join()
    set_clock(leader, YEAR)
    await leader.renew("m1")
    with pytest.raises(ssl.SSLError) as refused:
        talk(leader.identities[worker], leader.identities["m1"])
    assert "not yet valid" in reason(refused.value)


async def test_a_worker_comes_back_after_the_roots_end(leader):
    set_clock(leader, -YEAR)
    root, key = short_root(leader.clock.now() - HOUR, leader.clock.now() + HOUR)
    await leader.update(signing_ca_cert=root.decode(), signing_ca_key=key.decode())
    await leader.renew("m1")
    await leader.report("m1")
    assert await leader.store.update(lambda tx: finish(tx, leader.rng))
    former = leader.identities[await leader.join()]
    set_clock(leader, 0)
    with pytest.raises(Unavailable, match=r"root CA expired.*--rotate"):
        await leader.renew("m1")

    await leader.rotate()
    await leader.renew("m1")
    token, (key, csr) = leader.cluster.root_ca.join_tokens.worker, create_csr()
    request = JoinRequest(token=token, csr=csr.decode(), address="10.0.0.2", format=NEWEST_FORMAT)
    proof = b64encode(prove(former.key, csr)).decode()
    answer = await leader.authority.admit(replace(request, previous=former.certificate.decode(), proof=proof))
    assert answer.node_id == former.peer.node_id
    trusted = check_root_ca(parse_join_token(token), answer.root_ca.encode())
    talk(Identity(answer.certificate.encode(), key, trusted), leader.identities["m1"])


async def test_the_leader_is_named_if_most_clocks_agree_against_it(leader):
    skews = {await leader.join(): -YEAR, await leader.join(): -YEAR}
    observed = Observed(skews=skews, raft=SimpleNamespace(node_id="m1"))
    problems = skew.DETECTOR.detect(SimpleNamespace(view=leader.store.view(), observed=observed))
    assert [each.text for each in problems] == [
        "The clock of node m1 is 365 days ahead of that of most nodes."
    ]
