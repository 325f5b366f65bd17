"""Log options without a driver get a warning only while a node would ignore them."""

from tests.unit.api.manager import Api, service_body


async def test_options_without_a_driver_get_no_warning(api: Api) -> None:
    body = service_body("web")
    body["TaskTemplate"]["LogDriver"] = {"Options": {"max-size": "1m"}}
    created = await api.ok("POST", "/services/create", body)
    assert not created.get("Warnings")
