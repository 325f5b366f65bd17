"""How a deployment prints its stack's addresses."""

from shoal.client.answers import AddressJson
from shoal.deploy.addresses import address_lines


def test_a_range_of_ports_is_one_line() -> None:
    urls = [f"{protocol}://[fd00::1]:{port}" for port in range(9500, 10500) for protocol in ("udp", "tcp")]
    urls += ["tcp://[fd00::1]:80", "tcp://[fd00::1]:81"]
    addresses: list[AddressJson] = [{"Service": "turn", "URL": url, "EveryNode": False} for url in urls]
    addresses += [{"Service": "web", "URL": f"http://a.test:{port}", "EveryNode": True} for port in (1, 2, 3)]
    assert list(address_lines(addresses)) == [
        "  turn   udp://[fd00::1]:9500-10499",
        "  turn   tcp://[fd00::1]:80",
        "  turn   tcp://[fd00::1]:81",
        "  turn   tcp://[fd00::1]:9500-10499",
        *(f"  web    http://a.test:{port} (and at every other node)" for port in (1, 2, 3)),
    ]
