"""Sample facts for the doctor's tests."""

from msgspec.structs import replace

from cluster.protocol.diagnosis import ClusterDiagnosis, NodeDiagnosis, NodeReport
from cluster.seams import MILLISECOND
from shoal.tools.doctor import kernel

WHOLE = dict.fromkeys(kernel.TRIALS, "")
MTU = 1500


def healthy(*hosts: str, managers: int = 1, encrypted: bool = False) -> ClusterDiagnosis:
    """A cluster in which everybody reaches everybody; ids are host names with a number sign."""
    ids = [f"#{host}" for host in hosts]
    nodes = []
    for at, (host, id) in enumerate(zip(hosts, ids, strict=True)):
        others = tuple(each for each in ids if each != id)
        report = NodeReport(
            mtu=MTU,
            heard=dict.fromkeys(others, MTU),
            heard_encrypted=dict.fromkeys(others, MTU) if encrypted else {},
            tunnels=others if encrypted else (),
            managers={each: "" for each in ids[:managers] if each != id},
        )
        nodes.append(
            NodeDiagnosis(
                id=id,
                hostname=host,
                address=f"192.0.2.{at + 1}",
                manager=f"192.0.2.{at + 1}:2377" if at < managers else "",
                answer="full",
                clock=at * MILLISECOND,
                asked=others,
                report=report,
            )
        )
    return ClusterDiagnosis(nodes=tuple(nodes), data_port=4789)


def change(found: ClusterDiagnosis, host: str, **report: object) -> ClusterDiagnosis:
    """With another report of one node."""
    nodes = tuple(
        replace(node, report=replace(node.report, **report))
        if node.hostname == host and node.report
        else node
        for node in found.nodes
    )
    return replace(found, nodes=nodes)


def deafen(found: ClusterDiagnosis, *ways: tuple[str, str]) -> ClusterDiagnosis:
    """Nothing arrives on these ways, from one host to another."""
    for source, target in ways:
        (report,) = (node.report for node in found.nodes if node.hostname == target)
        assert report is not None
        heard = {id: size for id, size in report.heard.items() if id != f"#{source}"}
        found = change(found, target, heard=heard)
    return found
