"""A task's own stack comes first in names; in a cluster with teams, services' real names follow."""

import dns.message
import pytest

from cluster.protocol.dataplane import DataplaneChanges, NetworkRecord, ServiceRecord
from netplane.model import Interface, Sandbox, SandboxRecord, SandboxSpec
from netplane.names.dns.answers import answers
from netplane.names.zones import Names
from netplane.networks.records import ClusterRecords

SERVICES = (
    ServiceRecord("proxy", "1", "a_db", aliases=("db", "b_web", "cache"), vip="10.1.0.2/24", stack="a"),
    ServiceRecord("own", "2", "b_db", aliases=("db",), vip="10.2.0.2/24", stack="b"),
    ServiceRecord("own", "3", "b_cache", aliases=("cache",), stack="b"),
    ServiceRecord("proxy", "4", "b_web", vip="10.1.0.4/24", stack="b"),
    ServiceRecord("proxy", "5", "traefik", vip="10.1.0.5/24"),
)


def sandbox(service: str, hostname: str, number: int, *networks: str) -> SandboxRecord:
    interfaces = tuple(
        Interface(each, "eth0", 11, "p", 1450, f"10.1.0.{number}", 24, "") for each in networks
    )
    return SandboxRecord(
        SandboxSpec(service, hostname, service_id=service), Sandbox(service, None), interfaces
    )


def resolve(asker: SandboxRecord, name: str, teams: tuple[str, ...] = ("a", "b")) -> list[str]:
    records = ClusterRecords()
    networks = tuple(NetworkRecord(each, each, "overlay", teams=teams) for each in ("proxy", "own"))
    records.apply(DataplaneChanges(full=True, networks=networks, services=SERVICES))
    names = Names(records, {"1": sandbox("1", "traefik", 9, "proxy"), "asker": asker}, str, set())
    sight, query = names.sight(asker), dns.message.make_query(name, "A").to_wire()
    given = answers(names.zone, query, sight.networks, preferred=sight.preferred())
    assert given is not None
    return sorted(str(item) for rrset in dns.message.from_wire(given[0]).answer for item in rrset)


@pytest.mark.parametrize("networks", [("proxy", "own"), ("own", "proxy")])
@pytest.mark.parametrize("teams", [(), ("a", "b")])
def test_the_own_stack_comes_first_whatever_the_order_of_networks(
    networks: tuple[str, ...], teams: tuple[str, ...]
) -> None:
    web = sandbox("4", "web", 10, *networks)
    assert resolve(web, "db", teams) == ["10.2.0.2"]
    assert resolve(web, "cache", teams) == []  # its own has no task, and the other team's is no stand-in
    assert resolve(web, "db.proxy", teams) == resolve(web, "a_db", teams) == ["10.1.0.2"]


def test_a_real_name_beats_an_alias_and_a_host_name() -> None:
    assert resolve(sandbox("5", "edge", 11, "proxy"), "b_web") == ["10.1.0.4"]
    assert resolve(sandbox("4", "web", 10, "proxy"), "traefik") == ["10.1.0.5"]


def test_outside_stacks_and_without_teams_networks_answer_in_order_with_all_who_have_the_name() -> None:
    web = sandbox("5", "edge", 11, "proxy", "own")
    assert resolve(web, "db", ()) == ["10.1.0.2"]
    assert resolve(web, "b_web", ()) == ["10.1.0.2", "10.1.0.4"]
