"""Says which of a cluster's traffic crosses a public network unencrypted, and how to encrypt it."""

from collections.abc import Collection, Sequence

from cluster.networks.encryption import is_encrypted
from shoal.client.engine.requests import Engine, Json
from shoal.tools.provision.network import is_public

_NAMED_ADDRESSES = 5


def data_paths(engine: Engine) -> dict[str, str]:
    """Return the address of each node's overlay traffic, by node id. Only networks' peers show these."""
    paths = {node["ID"]: node["Status"].get("Addr", "") for node in engine.get("/nodes")}
    overlays = _overlays(engine)
    for network in [each for each in overlays if each["Ingress"]] or overlays:
        peers = engine.get(f"/networks/{network['Id']}").get("Peers") or ()
        paths |= {peer["Name"]: peer["IP"] for peer in peers}
    return paths


def of_cluster(engine: Engine) -> list[str]:
    """Return the lines of the warning for a manager's cluster; none if its traffic stays private."""
    port = engine.get("/swarm")["DataPathPort"]
    return warning(data_paths(engine).values(), _overlays(engine), port)


def warning(addresses: Collection[str], overlays: Sequence[Json], vxlan_port: int) -> list[str]:
    """Return the lines of the warning for nodes with these data-path addresses."""
    public = sorted(each for each in addresses if each and is_public(each))
    if len(addresses) < 2 or not public:
        return []
    named = ", ".join(public[:_NAMED_ADDRESSES]) + (", …" if public[_NAMED_ADDRESSES:] else "")
    plain = [each for each in overlays if not is_encrypted(each.get("Options"))]
    present = f"in {', '.join(sorted(each['Name'] for each in plain))}, and " if plain else ""
    lines = [
        f"warning: nodes reach each other over a public network ({named}).",
        "Management, secrets, images and copies of volumes are encrypted. Containers' traffic between nodes,",
        f"such as database queries, travels unencrypted {present}by default in new networks.",
        f"To encrypt it, open {vxlan_port - 2}/udp and {vxlan_port - 1}/udp between the nodes. Then:",
        "- In each Compose file, give `default` and every other network this option, and run `shoal deploy`:",
        '    networks: {default: {driver_opts: {encrypted: "true"}}}',
        "- Create other overlay networks with `--opt encrypted`.",
    ]
    for name in (each["Name"] for each in plain if each["Ingress"]):
        lines += [
            "- For published ports and HTTP routes, run this on a manager while no service has either:",
            f"    shoal network rm {name}",
            f"    shoal network create --driver overlay --ingress --opt encrypted {name}",
        ]
    return lines


def _overlays(engine: Engine) -> list[Json]:
    return [each for each in engine.get("/networks") if each["Driver"] == "overlay"]
