"""Finds the values of secrets, which no manager returns, in the user's files or in running tasks."""

import base64
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from cluster.defaults import MAX_SECRET_SIZE
from cluster.errors import InvalidArgument
from cluster.values.pairs import pair
from shoal.client.engine.errors import EngineError
from shoal.client.engine.requests import Engine, Json, log_frames
from shoal.tools.migrate.swarm import Answers

_FOLDER = "/run/secrets"
_SERVICE = "com.docker.swarm.service.name"


def from_files(given: Iterable[str], folder: Path | None, names: Iterable[str]) -> dict[str, bytes]:
    """Read secrets from `NAME=FILE` arguments, and from a folder's files that are named like a secret.

    Raises InvalidArgument: a secret is not known, or a file can't be read.
    """
    names = set(names)
    files = {name: folder / name for name in names if folder is not None and (folder / name).is_file()}
    for text in given:
        name, file = pair(text, "--secret")
        if not file:
            raise InvalidArgument(f"--secret {text!r}: write --secret NAME=FILE")
        if name not in names:
            raise InvalidArgument(f"--secret {name}: there is no such secret in the folder")
        files[name] = Path(file)
    return {name: _read(path) for name, path in files.items()}


def from_answers(answers: Answers) -> dict[str, bytes]:
    """Return the secrets' values that were read from a stopped manager's folder."""
    specs = (secret["Spec"] for secret in answers.secrets)
    return {str(spec["Name"]): base64.b64decode(spec["Data"]) for spec in specs if spec.get("Data")}


def _read(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            data = file.read(MAX_SECRET_SIZE + 1)
    except OSError as error:
        raise InvalidArgument(f"{path}: can't be read: {error.strerror}") from error
    if not data or len(data) > MAX_SECRET_SIZE:
        raise InvalidArgument(f"{path}: a secret has 1 to {MAX_SECRET_SIZE} bytes")
    return data


def places(services: Mapping[str, Json], secrets: Mapping[str, Json]) -> dict[str, dict[str, str]]:
    """Return the path of each secret in the containers of each service.

    A templated secret is another text in each container, and one of a driver's has no value of its own.
    """
    plain = {name for name, spec in secrets.items() if not spec.get("Templating") and not spec.get("Driver")}
    return {
        service: {
            str(each["SecretName"]): _path(str(each["File"]["Name"]))
            for each in (spec["TaskTemplate"].get("ContainerSpec") or {}).get("Secrets") or ()
            if each.get("File") and each.get("SecretName") in plain
        }
        for service, spec in services.items()
    }


def _path(target: str) -> str:
    return target if target.startswith("/") else f"{_FOLDER}/{target}"


def from_tasks(
    engine: Engine, where: Mapping[str, Mapping[str, str]], wanted: Iterable[str], tell: Callable[[str], None]
) -> dict[str, bytes]:
    """Read the wanted secrets from this engine's running containers. `where` is the result of `places`."""
    missing = set(wanted)
    values: dict[str, bytes] = {}
    for container in engine.get("/containers/json", filters={"label": [_SERVICE], "status": ["running"]}):
        service = str(container["Labels"][_SERVICE])
        for secret, path in where.get(service, {}).items():
            if secret not in missing:
                continue
            try:
                values[secret] = _fetched(engine, str(container["Id"]), path)
            except EngineError as error:
                tell(f"secret {secret}: service {service} does not show it: {error}")
                continue
            missing.remove(secret)
            tell(f"secret {secret}: read from a task of {service}")
    return values


def _fetched(engine: Engine, container: str, path: str) -> bytes:
    """What `cat` prints there: an archive of the container has only the empty file that the secret covers."""
    made = engine.post(f"/containers/{container}/exec", {"Cmd": ["cat", path], "AttachStdout": True})
    start = {"Detach": False, "Tty": False}
    output = b""
    with engine.stream("POST", f"/exec/{made['Id']}/start", body=start) as response:
        for stream, data in log_frames(response):
            output += data if stream == 1 else b""
            if len(output) > MAX_SECRET_SIZE:
                break
    if engine.get(f"/exec/{made['Id']}/json").get("ExitCode") != 0 or not 0 < len(output) <= MAX_SECRET_SIZE:
        raise EngineError(500, f"`cat {path}` does not print it")
    return output
