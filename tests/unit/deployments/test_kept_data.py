"""After a failure, no old image gets upgraded data, and the advice is safe to follow."""

from tests.unit.deployments.live import Json, Live, service

VOLUME = {"Type": "volume", "Source": "shop_data", "Target": "/data"}
NFS = {"VolumeOptions": {"DriverConfig": {"Name": "local", "Options": {"type": "nfs", "device": ":/db"}}}}


def db(image: str, mount: Json = VOLUME, **container: Json) -> Json:
    return service("db", image, port=5432, Container={"Mounts": [mount], **container})


async def test_a_database_on_a_file_server_is_neither_downgraded_nor_stopped(live: Live) -> None:
    await live.deploy(db("db7", VOLUME | NFS), service("web"))
    release = await live.deploy(db("db8", VOLUME | NFS), service("web", "crash", DependsOn="db"))
    assert release["Kept"] == ["shop_db"]
    await live.post(db("deaf9", VOLUME | NFS), service("web"))
    await live.run(75)
    assert live.starts["db", "db8"] == 1
