"""Files that the first release read otherwise get a warning; those that it took are taken."""

from pathlib import Path

import pytest

from shoal.compose.compose_file import read_files
from shoal.compose.stack import Stack
from shoal.compose.syntax.node import ComposeError
from shoal.stack.stack import load

BESIDE = {
    ".env": 'P="a\\nb"\nQ=x${V}y\n',
    "quoted.env": 'PW="s3cret"\n',
    "blank.env": "A = 1\n",
    "plain.env": "A=1\n",
}


def loaded(folder: Path, *parts: str) -> Stack:
    """Load files that each have a service's key in line 3, and what follows a semicolon in line 4."""
    for name, text in BESIDE.items():
        (folder / name).write_text(text)
    for number, part in enumerate(parts):
        key, _, rest = part.partition("; ")
        image = "" if number or key.startswith("image") else ", image: i"
        (folder / f"{number}.yml").write_text(f"services:\n  w:\n    {{{key or 'user: u'}{image}}}\n{rest}\n")
    return load(read_files([str(folder / f"{n}.yml") for n in range(len(parts))], {"V": "v"}), "s")


def told(stack: Stack, folder: Path) -> list[str]:
    return [each.removeprefix(f"{folder}/") for each in stack.warnings if "an older version of Shoal" in each]


DATA, NET = "volumes: ['data:/d']; volumes: ", "networks: [n]; networks: "


@pytest.mark.parametrize(
    ("parts", "place", "words"),
    [
        ([DATA + "{data: {name: prod}}", "; volumes: {data: }"], "0.yml:4: volumes.data.name", 'read "prod"'),
        (
            [DATA + "{data: {driver_opts: {type: nfs}}}", "; volumes: {data: {name: s_data}}"],
            "0.yml:4",
            '"nfs"',
        ),
        ([NET + "{n: {driver_opts: {encrypted: ''}}}", "; networks: {n: }"], "0.yml:4", 'read ""'),
        (["privileged: true"], "0.yml:3: services.w.privileged", "ignored this key"),
        (["pid: host"], "0.yml:3", "(the first) ignored this key"),
        (["shm_size: 16m"], "0.yml:3", "ignored this key"),
        (["shm_size: 128m"], "", ""),
        (["devices: [/dev/fuse]"], "0.yml:3", "ignored this key"),
        (["working_dir: '/${NOPE:-$V/x}'"], "0.yml:3", 'read "/v/x", and this version reads "/$V/x"'),
        (["user: $V-b"], "0.yml:3", 'read "v-b"'),
        (["environment: {A: a}", "environment: {A: ''}"], "1.yml:3", "an empty A"),
        (["environment: [V=]"], "0.yml:3", "an empty V"),
        (["read_only: true", "read_only: false"], "1.yml:3", "this version reads true"),
        (["environment: {A: $P}"], "0.yml:3", "`.env` as typed"),
        (["environment: [A=$Q]"], "0.yml:3", "`.env` as typed"),
        (["; secrets: {k: {environment: P}}"], "0.yml:4", "`.env` as typed"),
        (["environment: {N: 1_000}"], "0.yml:3", 'read "1_000", and this version reads "1000"'),
        (["environment: {D: 2024-01-02}"], "0.yml:3", 'read "2024-01-02",'),
        (["command: 'a \"x\\ny\"'"], "0.yml:3", "xny"),
        (["env_file: quoted.env"], "0.yml:3: services.w.env_file: PW", "dropped quotes"),
        (["", "ports: ['53:53/udp', '53:53/tcp']"], "", ""),
        (["ports: ['80:80']", "ports: ['53:53/udp', '53:53/tcp']"], "1.yml:3", "udp"),
        (["healthcheck: {test: [CMD, a]}", "healthcheck: {test: [CMD, b]}"], "1.yml:3", 'read ["CMD", "b"]'),
        (["volumes: ['/a:/d:ro,rw']"], "0.yml:3", '"read_only": true'),
        (["environment: {A: '${V:-x}', N: 010, F: 1.10}, env_file: plain.env, command: a 'b c'"], "", ""),
        (["ports: [80:80], dns: [1.1.1.1]", "ports: [70:70], dns: [1.1.1.1]"], "", ""),
        (["privileged: false, ipc: shareable, x-shoal: {priority: 1}"], "", ""),
        (["; volumes: {unused: {name: a}}", "; volumes: {unused: }"], "", ""),
    ],
)
def test_a_difference_is_told_once_with_its_place(
    tmp_path: Path, parts: list[str], place: str, words: str
) -> None:
    found = told(loaded(tmp_path, *parts), tmp_path)
    assert [(each.startswith(place), words in each) for each in found] == [(True, True)] * bool(place), found
    assert "s3cret" not in str(found)


@pytest.mark.parametrize(
    ("parts", "read"),
    [
        (["env_file: blank.env"], "'A=1'"),
        (["image: 'i:${TAG:-${V}}'"], "image='i:v'"),
        (["ports: ['${A:-${B:-60}}:80']"], "published_port=60"),
        (["volumes: ['c:/d']; volumes: {c: }"], "source='s_c'"),
        (["ulimits: {nofile: {soft: 1, hard: 6}}", "ulimits: {nofile: {soft: 2}}"], "soft=2, hard=6"),
        (["; secrets: {k: {content: x}}", "; secrets: {k: {labels: {a: b}}}"], "data='eA=='"),
    ],
)
def test_what_the_first_release_took_is_taken(tmp_path: Path, parts: list[str], read: str) -> None:
    stack = loaded(tmp_path, *parts)
    assert read in repr([each.spec for each in (*stack.services, *stack.secrets)])
    assert len(told(stack, tmp_path)) == 1


def test_only_the_refused_key_is_read_as_earlier(tmp_path: Path) -> None:
    spec = repr(loaded(tmp_path, "image: 'i:${TAG:-${V}}', environment: {N: 1_000}").services[0].spec)
    assert "N=1000" in spec


@pytest.mark.parametrize(
    "key", ["image: 'i:${A:-${B:?}}'", "image: 'i:${A:-${V}}', prots: []", "shm_size: lots"]
)
def test_mistakes_stay_mistakes(tmp_path: Path, key: str) -> None:
    with pytest.raises(ComposeError):
        loaded(tmp_path, key)
