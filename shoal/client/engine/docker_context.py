"""Reads Docker contexts: named engines with their TLS files (`docker context create`)."""

import hashlib
import os
from collections.abc import Mapping
from pathlib import Path

import msgspec

from cluster.errors import InvalidArgument
from shoal.client.engine.tls import TLSFiles


class _Endpoint(msgspec.Struct):
    host: str = msgspec.field(name="Host")


class _Context(msgspec.Struct):
    endpoints: dict[str, _Endpoint] = msgspec.field(name="Endpoints")


def engine_of(name: str, environ: Mapping[str, str] = os.environ) -> tuple[str, TLSFiles | None]:
    """Return the address of a context's engine, and its TLS files if any. Raises InvalidArgument."""
    folder = Path(environ.get("DOCKER_CONFIG") or Path.home() / ".docker") / "contexts"
    key = hashlib.sha256(name.encode()).hexdigest()
    try:
        context = msgspec.json.decode((folder / "meta" / key / "meta.json").read_bytes(), type=_Context)
        host = context.endpoints["docker"].host
    except FileNotFoundError as error:
        raise InvalidArgument(
            f"docker has no context {name!r} (`docker context ls`); an address is written as "
            "unix:///path/docker.sock or tcp://host:2376"
        ) from error
    except (OSError, msgspec.MsgspecError, KeyError) as error:
        raise InvalidArgument(f"docker's context {name!r} in {folder} can't be read: {error}") from error
    tls = folder / "tls" / key / "docker"
    if not tls.is_dir():
        return host, None
    files = TLSFiles.in_folder(tls)
    return host, files if (tls / "cert.pem").exists() else TLSFiles(files.ca, None, files.key)
