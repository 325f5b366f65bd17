"""Which requests to registries go through a proxy."""

import pytest

from worker.images.distribution.transport import proxy_for

PROXY = "http://proxy.example:3128"


@pytest.mark.parametrize(
    ("url", "exceptions", "proxied"),
    [
        ("https://registry.example/v2/", "", True),
        ("https://localhost:5000/v2/", "", False),
        ("https://127.0.0.2/v2/", "", False),
        ("https://[::1]:5000/v2/", "", False),
        ("https://10.1.2.3/v2/", "10.0.0.0/8", False),
        ("https://11.1.2.3/v2/", "10.0.0.0/8", True),
        ("https://10.1.2.3/v2/", "10.1.2.3", False),
        ("https://[fd00::5]/v2/", "other, fd00::/8", False),
        ("https://registry.example/v2/", "example", False),
        ("https://registry.example/v2/", "EXAMPLE", False),
        ("https://registry.example/v2/", ".example", False),
        ("https://example/v2/", ".example", True),
        ("https://registry.example/v2/", "*.example", False),
        ("https://myexample/v2/", "example", True),
        ("https://registry.example:5000/v2/", "registry.example:5000", False),
        ("https://registry.example/v2/", "registry.example:5000", True),
        ("https://registry.example/v2/", "registry.example:443", False),
        ("https://registry.example/v2/", "*", False),
        ("https://10.1.2.3:5000/v2/", "10.1.2.3:5000", False),
        ("https://10.1.2.3/v2/", "10.1.2.3:5000", True),
        ("https://[fd00::5]:5000/v2/", "[fd00::5]:5000", False),
    ],
)
def test_exceptions(url: str, exceptions: str, proxied: bool) -> None:
    found = proxy_for(url, {"HTTPS_PROXY": PROXY, "NO_PROXY": exceptions})
    assert found == (PROXY if proxied else None)


def test_names_of_the_variables() -> None:
    assert proxy_for("http://r.example/", {"http_proxy": "proxy.example:80"}) == "http://proxy.example:80"
    assert proxy_for("http://r.example/", {"HTTPS_PROXY": PROXY}) is None
    assert proxy_for("https://r.example/", {"https_proxy": PROXY, "no_proxy": "r.example"}) is None
