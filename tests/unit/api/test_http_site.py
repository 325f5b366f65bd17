"""All routes of a service count for the API, and passwords are checked when they are written."""

import base64
from typing import Any

import pytest

from tests.support.htpasswd import HASHES
from tests.unit.api.manager import Api, service_body

USERS = f"ann:{HASHES['bcrypt']}\n"


def secret(text: str) -> dict[str, str]:
    return {"Name": "staff", "Data": base64.b64encode(text.encode()).decode()}


def site(name: str, options: str) -> dict[str, Any]:
    labels = dict(f"shoal.http.{each}".split("=") for each in f"port=80 {options}".split())
    return service_body(name) | {"Labels": labels}


async def refusal(api: Api, method: str, path: str, body: Any = None) -> str:
    status, said = await api(method, path, body)
    assert status == 400
    return str(said["message"])


async def test_a_password_secret_is_there_and_valid_while_a_route_names_it(api: Api) -> None:
    web = site("web", "host=a.test admin.path=/admin admin.password=staff")
    assert "admin.password: there is no secret staff" in await refusal(api, "POST", "/services/create", web)
    await api.ok("POST", "/secrets/create", secret("ann:sesame"))
    said = await refusal(api, "POST", "/services/create", web)
    assert "line 1: this is no hash" in said
    assert "sesame" not in said
    await api.ok("POST", "/shoal/secrets/staff/versions", secret(USERS))
    await api.ok("POST", "/services/create", web)
    assert "can't take its place" in await refusal(api, "POST", "/shoal/secrets/staff/versions", secret("#"))
    assert "is in use" in await refusal(api, "DELETE", "/secrets/staff")


async def test_a_named_route_takes_a_name_as_the_first_does(api: Api) -> None:
    await api.ok("POST", "/services/create", site("web", "host=a.test api.path=/api"))
    for options in ("host=a.test path=/api", "host=b.test x.host=a.test x.path=/api"):
        said = await refusal(api, "POST", "/services/create", site("other", options))
        assert "a.test/api/ are led to service 'web' already" in said


async def test_a_name_that_the_same_stack_has_names_prune(api: Api) -> None:
    def of_stack(stack: str, name: str) -> object:
        spec = site(name, "host=a.test")
        return spec | {"Labels": spec["Labels"] | {"com.docker.stack.namespace": stack}}

    await api.ok("POST", "/services/create", of_stack("shop", "shop_web"))
    assert "deploy with --prune" in await refusal(
        api, "POST", "/services/create", of_stack("shop", "shop_app")
    )
    assert "--prune" not in await refusal(api, "POST", "/services/create", of_stack("blog", "blog_app"))


async def test_a_rollback_tells_that_new_passwords_stay(api: Api) -> None:
    async def update(query: str = "") -> Any:
        index = (await api.ok("GET", "/services/web"))["Version"]["Index"]
        changed = site("web", "host=b.test password=staff")
        return (await api.ok("POST", f"/services/web/update?version={index}{query}", changed))["Warnings"]

    await api.ok("POST", "/secrets/create", secret(USERS))
    await api.ok("POST", "/services/create", site("web", "host=a.test password=staff"))
    await update()
    assert "secret staff" not in str(await update("&rollback=previous"))
    await api.ok("POST", "/shoal/secrets/staff/versions", secret(USERS.replace("ann", "bob", 1)))
    await update()
    assert "go on with the newest content of secret staff" in str(await update("&rollback=previous"))


async def test_the_limits_of_responses(api: Api) -> None:
    largest = [
        ("headers", "a:1\n" * 50),
        ("headers", "a:".ljust(8 << 10, "1")),
        ("error-page", "<" * (192 << 10)),
    ]
    for at, (option, text) in enumerate(largest):
        web, label = site(f"web{at}", f"host=a{at}.test"), f"shoal.http.{option}"
        web["Labels"][label] = text + "a"
        assert label in await refusal(api, "POST", "/services/create", web)
        web["Labels"][label] = text
        await api.ok("POST", "/services/create", web)


async def test_pages_that_are_too_large_together_are_named(api: Api) -> None:
    page = "<" * (160 << 10)
    web = site("web", f"host=a.test error-502={page} error-503={page}")
    assert "use one `error-page`" in await refusal(api, "POST", "/services/create", web)


async def test_the_pages_of_all_routes_are_bounded(api: Api) -> None:
    two_mib = f"error-page={'<' * (128 << 10)} " + " ".join(f"r{at}.path=/{at}" for at in range(15))
    for name in "abcd":
        await api.ok("POST", "/services/create", site(name, f"host={name}.test {two_mib}"))
    assert "8 MiB" in await refusal(api, "POST", "/services/create", site("e", "host=e.test error-page=<"))
    await api.ok("POST", "/services/create", site("e", "host=e.test"))


async def test_what_is_no_header_or_page_is_refused(api: Api) -> None:
    for option in (
        "headers=a",
        "headers=a:\x7f",
        "headers=a%:1",
        "headers=Content-Length:1",
        "error-page=a.html",
    ):
        said = await refusal(api, "POST", "/services/create", site("web", f"host=a.test {option}"))
        assert option.partition("=")[0] in said


async def test_a_route_may_still_have_the_name_of_a_later_option(api: Api) -> None:
    await api.ok("POST", "/services/create", site("web", "host=a.test compress.path=/zip compress=true"))


@pytest.mark.parametrize(
    ("options", "warns"),
    [
        ("strip-authorization=true", True),
        ("strip-authorization=true admin.path=/admin admin.password=staff", False),
        ("password=staff api.path=/api api.password=off api.strip-authorization=true", True),
    ],
)
async def test_stripping_the_authorization_needs_a_password(api: Api, options: str, warns: bool) -> None:
    await api.ok("POST", "/secrets/create", secret(USERS))
    created = await api.ok("POST", "/services/create", site("web", f"host=a.test {options}"))
    assert ("strip-authorization" in str(created.get("Warnings"))) == warns
