"""A certificate that no node could serve is refused when it is written."""

import base64
import time

from cryptography.hazmat.primitives.asymmetric import rsa

from cluster.seams import SECOND
from tests.support.certificates import certificate
from tests.unit.api.manager import Api, service_body

WEAK = certificate("a.test", time.time_ns(), key=rsa.generate_private_key(65537, 1024))
WEB = service_body("web") | {
    "Labels": {"shoal.http.host": "a.test", "shoal.http.port": "80", "shoal.http.tls": "tls"}
}


def secret(text: str) -> dict[str, str]:
    return {"Name": "tls", "Data": base64.b64encode(text.encode()).decode()}


async def test_a_weak_one_is_neither_a_services_first_nor_its_next(api: Api) -> None:
    await api.ok("POST", "/secrets/create", secret("a password"))
    await api.ok("POST", "/shoal/secrets/tls/versions", secret(WEAK))  # no route names it
    status, said = await api("POST", "/services/create", WEB)
    assert status == 400
    assert "secret tls: OpenSSL refuses it (ee key too small)" in said["message"]

    await api.ok("POST", "/shoal/secrets/tls/versions", secret(certificate("a.test", time.time_ns())))
    await api.ok("POST", "/services/create", WEB)
    status, said = await api("POST", "/shoal/secrets/tls/versions", secret(WEAK))
    assert status == 400
    assert "can't take its place: OpenSSL refuses it (ee key too small)" in said["message"]
    good = secret(certificate("a.test", time.time_ns()))
    assert (await api.ok("POST", "/shoal/secrets/tls/versions", good))["Version"] == 4


async def test_the_next_one_must_be_for_the_services_names(api: Api) -> None:
    await api.ok("POST", "/secrets/create", secret(certificate("a.test", time.time_ns())))
    await api.ok("POST", "/services/create", WEB)
    other = secret(certificate("other.test", time.time_ns()))
    status, said = await api("POST", "/shoal/secrets/tls/versions", other)
    assert status == 400
    assert "it is not for a.test" in said["message"]
    assert "a secret of another name" in said["message"]


async def test_one_that_is_not_valid_now_replaces_no_valid_one(api: Api) -> None:
    def beginning_in(seconds: int) -> dict[str, str]:
        return secret(certificate("a.test", api.manager.clock.now() + seconds * SECOND))

    await api.ok("POST", "/secrets/create", beginning_in(14 * 86400))
    await api.ok("POST", "/services/create", WEB)
    assert [each["State"] for each in await api.ok("GET", "/shoal/certificates")] == ["early"]
    assert "is not valid for another" in str(await api.ok("GET", "/shoal/services/web/explain"))
    await api.ok("POST", "/shoal/secrets/tls/versions", beginning_in(3600))
    await api.ok("POST", "/shoal/secrets/tls/versions", beginning_in(0))
    for seconds, words in ((3600, "it is not valid before 2"), (-2 * 86400, "it expired 2")):
        status, said = await api("POST", "/shoal/secrets/tls/versions", beginning_in(seconds))
        assert status == 400
        assert words in said["message"]
    await api.ok("POST", "/shoal/secrets/tls/versions", beginning_in(30))
    assert [each["State"] for each in await api.ok("GET", "/shoal/certificates")] == ["valid"]
