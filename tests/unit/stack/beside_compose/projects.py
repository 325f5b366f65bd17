"""Projects that Compose was asked about, each as its files and the arguments of the command."""

from dataclasses import dataclass, field
from pathlib import Path

ANSWERS = Path(__file__).parent / "compose.json"
FOLDER = "/the/project"
"""Stands for the project's folder in the answers."""
ENVIRONMENT = {"HOME": "/home/user", "SET": "outer", "EMPTY": "", "BOTH": "environment"}


@dataclass(frozen=True)
class Case:
    texts: dict[str, str]
    files: tuple[str, ...] = ()
    profiles: tuple[str, ...] = ()
    env_files: tuple[str, ...] = ()
    environ: dict[str, str] = field(default_factory=dict)
    start: str = "."

    def write(self, parent: Path) -> Path:
        """Write the files, and return their folder."""
        folder = parent / "My.Shop_1"
        for name, text in self.texts.items():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            (folder / name).write_text(text)
            (folder / name).chmod(0o644)
        (folder / self.start).mkdir(exist_ok=True)
        return folder


def _one(service: str, **others: str) -> Case:
    return Case({"compose.yaml": f"services:\n  web: {{image: a, {service}}}\n", **others})


_ENV = r"""
# a comment
PLAIN=a b  # a remark
HASH=a#b
export EXPORTED=yes
  SPACED = around
COLON: yaml
DOUBLE="a\tb\n\"c\" \$SET $SET \\ \q # kept" # a remark
SINGLE='$SET \n it\'s'
LINES="one
two"
EARLIER=${PLAIN}-$HASH-${NONE:-${SET}}
BOTH=file
FROM_BOTH=$BOTH
NOTHING=
ONLY_REMARK= # a remark
SET
UNKNOWN
dotted.name-1=x
DOLLARS=a$$b $ 5$
INNER=a"b"c
"""
_VARIABLES = """
name: Shop-${SET}
services:
  web:
    image: "a:${TAG:-1}"
    env_file: [one.env, {path: none.env, required: false}, {path: raw.env, format: raw}, two.env]
    environment:
      nested: ${NONE:-${EMPTY:-${SET}}}
      dash: ${EMPTY-x}|${EMPTY:-x}|${NONE-x-y}
      plus: ${SET:+a$SET}|${EMPTY:+a}|${EMPTY+a}|${NONE+a}
      question: ${SET:?no - never}|${EMPTY?no}
      braces: '${NONE:-{"a": {"b": 1}}} ${SET}'
      bare: $SET-x $SET:-y $$SET $1 100$ ${NONE:-$$}
      project: ${COMPOSE_PROJECT_NAME}
      dot: $DOUBLE|$BOTH|$SINGLE|$LINES
      SET: ""
      BOTH:
      HASH_2:
      INNER: own
      numbers: 1.10
      octal: 010
      truth: true
      word: yes
    deploy: {replicas: "${COUNT:-2}"}
    read_only: ${RO:-true}
"""
_BASE = """
services:
  web:
    image: a
    command: [one, two]
    entrypoint: /init
    environment: [A=1, B=2, C=3]
    labels: {a: "1", b: "2"}
    ports: ["80:80", "443:443", "53:53/udp"]
    volumes: ["data:/data", "logs:/logs", ./conf:/conf:ro]
    dns: 10.0.0.1
    tmpfs: /run
    cap_add: [NET_ADMIN]
    extra_hosts: {one: 10.0.0.1}
    healthcheck: {test: [CMD, one], interval: 5s}
    logging: {driver: json-file, options: {max-size: 1m}}
    ulimits: {nofile: {soft: 1, hard: 2}, nproc: 5}
    networks: [front]
    depends_on: [db]
    secrets: [one, {source: two, target: other}]
    read_only: true
    user: me
    sysctls: [net.core.somaxconn=100]
    build: {context: ., args: [A=1]}
  db:
    image: b
    ports: ["5432:5432"]
    environment: {A: "1", B: "2"}
    volumes: ["data:/data"]
    logging: {driver: json-file, options: {max-size: 1m}}
    hostname: base
  gone: {image: c}
networks: {front: {labels: [a=1]}, back: }
volumes: {data: {labels: {a: "1"}}, logs: }
secrets: {one: {file: conf/a.txt}, two: {environment: SET}, unused: {file: none}}
"""
_OVER = """
services:
  web:
    command: three
    environment: {B: 4, C: , D: 5}
    labels: [b=3, c]
    ports: ["80:80", "8080:80"]
    volumes: ["logs:/data"]
    dns: [10.0.0.2, 10.0.0.1]
    tmpfs: [/tmp]
    cap_add: [SYS_TIME, NET_ADMIN]
    extra_hosts: ["two:10.0.0.2"]
    healthcheck: {test: [CMD, two]}
    logging: {options: {max-file: 2}}
    ulimits: {nofile: 7}
    networks: {back: {aliases: [www]}}
    depends_on: {db: {condition: service_healthy}}
    secrets: [{source: one, target: other}]
    read_only: false
    user: !reset
    sysctls: {net.ipv4.ip_forward: 1}
    build: {args: {B: 2, SET: , NONE: }, target: last}
  db:
    ports: !override ["15432:5432"]
    environment: {A: !reset null}
    volumes: !reset []
    logging: {driver: local}
    hostname: !override other
  gone: !reset
networks: {front: {internal: true, labels: {b: 2}}}
volumes: {data: {labels: {b: "2"}}}
---
services: {db: {user: second}}
"""
_EXTENDS = {
    "compose.yaml": """
services:
  web:
    extends: {file: common/base.yml, service: app}
    environment: [B=web]
    ports: ["81:80"]
  worker: {extends: web, command: work, depends_on: [db]}
  own: {extends: {file: common/base.yml, service: app}, ports: !override ["82:80"], cap_add: !reset []}
  later: {extends: {service: worker}, labels: {a: b}}
  db: {image: b}
""",
    "common/base.yml": """
services:
  root: {image: a, environment: {A: $SET, B: root}, env_file: base.env, cap_add: [NET_ADMIN]}
  app: {extends: root, build: ./src, ports: ["80:80"], volumes: ["./conf:/conf:ro", "./data:/data"]}
""",
    "common/base.env": "C=file\n",
    "common/conf/a.txt": "a",
}
_INCLUDED = {
    "sub/db.yml": """
services:
  db:
    image: db
    command: [serve, slowly]
    environment: [A=1, B=1, INNER]
    env_file: vars
    labels: {a: inner}
    ports: ["5432:5432"]
    cap_add: [NET_ADMIN]
    volumes: ["data:/data", "./conf:/inner:ro", "./conf:/both:ro"]
    networks: [back]
    secrets: [key, kept]
    configs: [conf]
  app: {build: {context: ., args: {A: "1"}}}
networks: {back: {labels: [a=1]}}
volumes: {data: {labels: {a: "1"}}}
secrets: {key: {file: ./conf}, kept: {file: ./conf}}
configs: {conf: {file: ./conf}}
""",
    "sub/.env": "INNER=inner",
    "sub/vars": "FILE=inner\nONLY=inner",
    "sub/conf": "inner",
    "sub/Dockerfile": "FROM a",
    "Dockerfile": "FROM b",
    "vars": "FILE=outer",
    "conf": "outer",
}
_OVER_INCLUDED = {
    "keys": "services: {db: {environment: {B: 2, Z: 2}, command: [serve], ports: ['81:80'], labels: [b=2]}}",
    "paths": "services: {db: {env_file: vars, volumes: ['./conf:/outer:ro', './conf:/both:ro']}}",
    "repeated items": "services: {db: {ports: ['5432:5432'], cap_add: [NET_ADMIN], secrets: [key]}}",
    "build arguments": "services: {app: {build: {args: {B: '2'}}}}",
    "a build context": "services: {app: {build: .}}",
    "networks and volumes": "networks: {back: {internal: true, labels: {b: '2'}}}\n"
    "volumes: {data: {labels: [b=2]}}",
    "bare names": "networks: {back: }\nvolumes: {data: }",
    "secrets and configs": "secrets: {key: {file: ./conf}, kept: {labels: {a: b}}}\n"
    "configs: {conf: {file: ./conf}}",
    "tags": "services: {db: {ports: !override ['81:80'], labels: !reset null}}",
    "an extending service": "services: {db: {user: me}, "
    "two: {extends: db, ports: !reset [], volumes: !reset []}}",
    "a base": "services: {base: {image: base, user: me, environment: [A=base]}, db: {extends: base}}",
}

_INCLUDE = {
    "compose.yaml": """
include:
  - db/compose.yaml
  - {path: [cache/one.yml, cache/two.yml], project_directory: db, env_file: cache/own.env}
services:
  web: {image: a, depends_on: [db, cache], environment: {A: "${INNER:-none}"}}
""",
    "compose.override.yaml": "services: {db: {user: me}}",
    ".env": "TOP=top\n",
    "db/.env": "INNER=inner\nTOP=lower\n",
    "db/compose.yaml": """
name: other
include: [../deep.yml]
services:
  db: {image: b, environment: [A=$INNER, B=$TOP, INNER], volumes: ["./data:/data", "db:/db"], secrets: [key]}
volumes: {db: }
secrets: {key: {file: key.txt}}
""",
    "db/key.txt": "key",
    "deep.yml": "services: {deep: {image: 'd:${INNER}'}}",
    "cache/one.yml": "services: {cache: {image: 'c:$OWN', volumes: ['./cache:/data']}}",
    "cache/two.yml": "services: {cache: {environment: {A: '${INNER:-none}'}}}",
    "cache/own.env": "OWN=7\n",
}
_PROFILES = """
services:
  web: {image: a, depends_on: {debug: {condition: service_started, required: false}}}
  debug: {image: b, profiles: [debug], networks: [own]}
  tools: {image: c, profiles: [tools, more]}
networks: {own: }
"""
_SHORT_FORMS = r"""
version: "2.4"
services:
  web:
    image: a
    command: sh -c 'echo "a b" $$HOME' "x\"y\n" a\ b a\tb #c '' ""
    entrypoint: "run # all"
    ports: [3000, "4000-4001:5000-5001", "127.0.0.1:81:80", "[::1]:81:80", "9000-9005:90", "53:53/udp",
            {target: 1, published: "7000-7001"}, {target: 2, published: 7002, mode: host}]
    volumes: [/anonymous, "data:/a/:ro,nocopy", {type: tmpfs, target: /t, tmpfs: {size: 1m}}]
    mem_limit: 1.5g
    memswap_limit: 2g
    mem_reservation: 64M
    cpus: 0.5
    pids_limit: 10
    shm_size: 1gb
    stop_grace_period: 90s
    expose: [80]
    links: ["db:database"]
    healthcheck: {test: curl localhost, start_period: 1m30s}
    extra_hosts: ["a=::1", "b:10.0.0.1"]
    devices: ["/dev/fuse:/dev/fuse:rwm"]
    label_file: labels
    restart: on-failure:3
  db: {image: b, scale: 2, command: one && two, restart: no, environment: {DAY: "2024-01-02"}}
  logs: {image: b, command: run 2>&1, network_mode: host}
volumes: {data: }
"""
_A, _B = "services: {a: {image: a}}", "services: {b: {image: 'b:${TAG:-0}'}}"

CASES = {
    "variables": Case(
        {
            "compose.yaml": _VARIABLES,
            ".env": _ENV,
            "one.env": _ENV + "HASH_2=file\nOWN=$word\nFIRST=1\n",
            "two.env": "PLAIN=two\nSECOND=${FIRST}2\n",
            "raw.env": "RAW='$SET' # all\n",
        }
    ),
    "merging": Case({"docker-compose.yml": _BASE, "docker-compose.override.yml": _OVER, "conf/a.txt": "a"}),
    "extends": Case(_EXTENDS),
    "include": Case(_INCLUDE),
    "two included files that add to each other": Case(
        {
            **_INCLUDED,
            "compose.yaml": "include: [sub/db.yml, more.yml]",
            "more.yml": "services: {db: {user: me, environment: [Z=2]}}\nnetworks: {back: {internal: true}}",
        }
    ),
    **{
        f"over an included file: {name}": Case(
            {**_INCLUDED, "compose.yaml": f"include: [sub/db.yml]\n{text}"}
        )
        for name, text in _OVER_INCLUDED.items()
    },
    "short forms": Case({"compose.yaml": _SHORT_FORMS, "labels": "a=b\n"}),
    "no profile": Case({"compose.yml": _PROFILES}),
    "a profile over the variable": Case(
        {"compose.yml": _PROFILES}, profiles=("debug",), environ={"COMPOSE_PROFILES": "tools"}
    ),
    "profiles in .env": Case({"compose.yml": _PROFILES, ".env": "COMPOSE_PROFILES=x, more"}),
    "all profiles": Case({"compose.yml": _PROFILES}, profiles=("*",)),
    "two usual names": Case({"compose.yml": _A, "docker-compose.yaml": _B}),
    "two older names": Case({"docker-compose.yml": _A, "docker-compose.yaml": _B}),
    "an override of another name": Case({"compose.yaml": _A, "docker-compose.override.yaml": _B}),
    "no override for a named file": Case(
        {"compose.yaml": _A, "compose.override.yaml": _B}, ("compose.yaml",)
    ),
    "from a folder within": Case({"compose.yaml": _B, ".env": "TAG=2"}, start="src"),
    "files in .env": Case(
        {"a.yml": _A, "b.yml": _B, ".env": "COMPOSE_FILE=a.yml:b.yml\nCOMPOSE_PROJECT_NAME=n"}
    ),
    "a file elsewhere": Case({"sub/b.yml": _B, "sub/.env": "TAG=3", ".env": "TAG=4"}, ("sub/b.yml",)),
    "named env files": Case(
        {"compose.yaml": _B, ".env": "TAG=1", "a": "TAG=2\nX=5", "b": "TAG=3$X"}, env_files=("a", "b")
    ),
    "a required variable": _one("user: '${NONE:?say who}'"),
    "an open brace": _one("user: '${SET'"),
    "no name in braces": _one("user: '${}'"),
    "an unknown key": _one("imgae: b"),
    "a missing env file": _one("env_file: none"),
    "an open quote in an env file": _one("env_file: a", a="A='b\n"),
    "a blank in a name": _one("env_file: a", a="A B=c\n"),
    "a missing dependency": _one("depends_on: [db]"),
    "a circle": _one("depends_on: [web]"),
    "extending itself": _one("extends: web"),
    "two limits": _one("mem_limit: 1g, deploy: {resources: {limits: {memory: 2g}}}"),
    "a mode and networks": _one("network_mode: host, networks: [default]"),
    "an undefined volume": _one("volumes: ['data:/data']"),
    "an inactive dependency": Case({"compose.yml": _PROFILES.replace("false", "true")}),
    "including itself": Case({"compose.yaml": f"include: [compose.yaml]\n{_A}"}),
    "a conflict with an included file": Case(
        {"compose.yaml": f"include: [b.yml]\n{_A}", "b.yml": "services: {a: {image: b}}"}
    ),
}
