"""Reads registry credentials as `docker login` stores them: in `config.json` or a helper.

Every command reads that file and few need a login, so what only logins need is imported on use.
"""

import json
import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from cluster.errors import InvalidArgument
from cluster.values import json_text, text_file

DOCKER_HUB = "https://index.docker.io/v1/"
_HELPER_SECONDS = 30
_NOT_FOUND = "credentials not found"


def run_helper(helper: str, server: str) -> str:
    """Return what `docker-credential-HELPER get` prints for a server; empty when it knows none.

    Raises InvalidArgument.
    """
    import subprocess

    command = [f"docker-credential-{helper}", "get"]
    try:
        done = subprocess.run(
            command, input=server, capture_output=True, text=True, timeout=_HELPER_SECONDS, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise InvalidArgument(f"credential helper {command[0]} can't be asked: {error}") from error
    if done.returncode and _NOT_FOUND in done.stdout + done.stderr:
        return ""
    if done.returncode:
        raise InvalidArgument(f"credential helper {command[0]}: {(done.stderr or done.stdout).strip()}")
    return done.stdout


class Credentials:
    """Credentials are the user's logins at registries.

    `folder` holds `config.json`; `helper` asks a credential helper (tests give their own).
    """

    def __init__(self, folder: Path, helper: Callable[[str, str], str] = run_helper) -> None:
        self._file = folder / "config.json"
        self._helper = helper

    @classmethod
    def usual(cls, environ: Mapping[str, str] = os.environ) -> "Credentials":
        """Return the credentials in DOCKER_CONFIG, or else in the home directory."""
        folder = environ.get("DOCKER_CONFIG")
        return cls(Path(folder) if folder else Path.home() / ".docker")

    def header(self, image: str) -> str:
        """Return X-Registry-Auth for the image's registry; empty when there is no login for it.

        Raises InvalidArgument: the image has no name, or the file or a helper can't be read.
        """
        import base64

        from cluster.values.reference import DEFAULT_DOMAIN, Reference, other_spelling

        domain = Reference.parse_name(image).domain
        server = DOCKER_HUB if domain == DEFAULT_DOMAIN else domain
        config = self._read()
        for name in dict.fromkeys((server, other_spelling(domain) if server == domain else server)):
            helper = _mapping(config, "credHelpers").get(name) or config.get("credsStore")
            login = self._asked(str(helper), name) if helper else {}
            login = login or self._written(config, name)
            if login:
                encoded = json.dumps(login | {"serveraddress": server}).encode()
                return base64.urlsafe_b64encode(encoded).decode()
        return ""

    def headers(self) -> dict[str, str]:
        """Return the `HttpHeaders` that docker's client sends with each request. Raises InvalidArgument."""
        return {name: str(value) for name, value in _mapping(self._read(), "HttpHeaders").items()}

    def current_context(self) -> str:
        """Return the name that `docker context use` has chosen, or "". Raises InvalidArgument."""
        return str(self._read().get("currentContext") or "")

    def _read(self) -> dict[str, Any]:
        try:
            data = self._file.read_bytes()
        except FileNotFoundError:
            return {}
        except OSError as error:
            raise InvalidArgument(f"{self._file}: can't be read: {error.strerror}") from error
        text = text_file.decode(data, str(self._file))
        if not text.strip():
            return {}  # as docker takes it
        config = json_text.parse(text, str(self._file))
        return config if isinstance(config, dict) else {}

    def _asked(self, helper: str, server: str) -> dict[str, str]:
        text = self._helper(helper, server)
        if not text.strip():
            return {}
        try:
            answer = json.loads(text)
            name, secret = str(answer["Username"]), str(answer["Secret"])
        except (ValueError, KeyError, TypeError) as error:
            raise InvalidArgument(f"credential helper {helper} gave no credentials in JSON") from error
        return {"identitytoken": secret} if name == "<token>" else {"username": name, "password": secret}

    def _written(self, config: dict[str, Any], server: str) -> dict[str, str]:
        import base64

        for key, entry in _mapping(config, "auths").items():
            if _server(key) != _server(server) or not isinstance(entry, dict):
                continue
            known = {name: str(entry[name]) for name in ("identitytoken", "registrytoken") if entry.get(name)}
            name, password = str(entry.get("username") or ""), str(entry.get("password") or "")
            if entry.get("auth"):
                try:
                    decoded = base64.b64decode(str(entry["auth"]), validate=True).decode()
                except ValueError as error:
                    raise InvalidArgument(f"{self._file}: the entry of {key} can't be decoded") from error
                name, _, password = decoded.partition(":")
            if name and not known:
                known = {"username": name, "password": password.rstrip("\0")}
            return known
        return {}


def _mapping(config: dict[str, Any], key: str) -> dict[str, Any]:
    value = config.get(key)
    return value if isinstance(value, dict) else {}


def _server(key: str) -> str:
    """A registry's host, however the entry writes it: `https://host/v1/` or `host`."""
    host = key.removeprefix("https://").removeprefix("http://").partition("/")[0]
    return "index.docker.io" if host == "docker.io" else host
