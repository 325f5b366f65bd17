"""An idle node loads a feature's code only when the feature is used."""

import ast
import functools
import inspect
import json
import os
import pkgutil
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest

import cluster
from cluster.objects import Service
from cluster.pki.self_signed import self_signed
from cluster.seams import SystemClock
from cluster.spec import ContainerSpec, Mount, ServiceSpec, TaskSpec
from cluster.system import late_imports
from cluster.system.late_imports import StandIn
from manager.admission import services
from manager.api.routes import ROUTES
from manager.store import Store, Transaction
from manager.store.entry import SCHEMA, Entry, encode
from shoal.tools.install.collisions import PACKAGES
from tests.support.stand_ins import unserved_uses
from worker.build.builder import PRELOADED

START = """
import json, sys
from cluster.system.late_imports import StandIn, postponed
with postponed({package!r}):
    import {modules}
"""
REPORT = """
print(json.dumps({
    name: [vars(module).get("__file__"), {k: repr(v) for k, v in vars(module).items() if type(v) is StandIn}]
    for name, module in list(sys.modules.items()) if hasattr(module, "__dict__")
}))
"""
DAEMONS = {"shoal.daemon": "shoal.daemon.main, shoal.daemon.daemon", "manager": "manager.main"}
LIBRARIES = ("acme", "apprise", "dns", "google", "grpclib", "h2", "requests", "rich", "sqlite3", "yaml")
UNUSED = {
    "shoal.daemon": (
        *("manager.explain", "manager.orchestrator", "manager.raft.engine", "manager.scheduler"),
        *("pyroute2.ipdb", "pyroute2.ndb", "worker.buildkit", "worker.csi.driver"),
        *("shoal.backup.node", "shoal.backup.restic", "shoal.backup.restoring", "worker.disk.cleanup"),
    ),
    "manager": ("click", "netplane", "pyroute2.netlink", "worker"),
}
SYNC_HOOKS = {
    "shoal.daemon": {"worker.sync_volumes.needs"},
    "manager": {"manager.replicated_volumes.sync_admission", "manager.replicated_volumes.sync_records"},
}


def printed(package, code, **environment):
    program = START.format(package=package, modules=DAEMONS[package]) + code
    return subprocess.check_output([sys.executable, "-c", program], text=True, env=os.environ | environment)


@functools.cache
def loaded(package):
    """Each module of a daemon that has started, with its file and its stand-ins."""
    return json.loads(printed(package, REPORT))


def kind_of(value):
    if inspect.ismodule(value):
        return "module"
    return "class" if inspect.isclass(value) else "function" if inspect.isfunction(value) else "value"


@pytest.mark.parametrize("package", DAEMONS)
def test_a_daemon_starts_without_the_code_of_unused_features(package):
    assert not {*LIBRARIES, *UNUSED[package]} & set(loaded(package))


@pytest.mark.parametrize("package", DAEMONS)
def test_of_sync_volumes_a_daemon_starts_only_with_what_notices_the_first_one(package):
    pattern = r"\.sync_\w+\.|\.drbd\.|volumes\.sync_|\.volume_tunnels"
    assert {name for name in loaded(package) if re.search(pattern, name)} <= SYNC_HOOKS[package]


@pytest.mark.parametrize("package", DAEMONS)
def test_no_module_needs_more_of_a_name_than_its_stand_in_does(package):
    """If this fails, take the module that it names off the daemon's `late_modules.txt`."""
    unserved = []
    for module, (file, stand_ins) in loaded(package).items():
        if stand_ins and file.endswith("__init__.py") and module.partition(".")[0] in PACKAGES:
            unserved += [f"{file} hands on {path}" for path in stand_ins.values()]
        elif stand_ins:
            kinds = {name: kind_of(pkgutil.resolve_name(path)) for name, path in stand_ins.items()}
            uses = unserved_uses(ast.parse(Path(file).read_bytes()), kinds)
            unserved += [f"{file}:{line} needs the real {stand_ins[name]}" for name, line in uses]
    assert not unserved


@pytest.mark.parametrize("package", DAEMONS)
def test_every_late_module_exists(package):
    for name in late_imports.listed(package):
        assert pkgutil.resolve_name(name.removesuffix(".__init__") + ":")


def test_the_calls_between_shoald_and_a_build_have_their_real_types():
    """The channel decodes them by their annotations."""
    modules = loaded("shoal.daemon")
    declaring = {*PRELOADED, "worker.build.seam", "worker.build.process.child"} & set(modules)
    assert not {name: modules[name][1] for name in declaring if modules[name][1]}


def test_every_route_of_the_manager_has_its_handler():
    for route in ROUTES:
        assert callable(pkgutil.resolve_name(f"manager.api.{route.handler}"))


@pytest.mark.parametrize(
    ("code", "served"),
    [
        ("def f(a: Late | None) -> list[Late]:\n b: Late = Late.of(Late())", True),
        ("isinstance(a, Late)", True),
        ("try: pass\nexcept Late: pass", False),
        ("match a:\n case Late(): pass", False),
        ("decode(a, type=Late)", False),
        ("class Record(Struct):\n field: Late", False),
        ("def f():\n class Record(Struct):\n  field: Late", False),
        ("class Child(Late): pass", False),
        ("Late.__name__", False),
        ("Late.setting = 1", False),
    ],
)
def test_the_check_knows_what_a_stand_in_serves(code, served):
    assert any(unserved_uses(ast.parse(code), {"Late": "class"})) != served


@pytest.fixture
def feature(tmp_path, monkeypatch):
    """A module that is not loaded, and a namespace with a stand-in for its class."""
    (tmp_path / "late_feature.py").write_text(
        "import threading\nclass Thing:\n loaded_by = threading.current_thread().name\n"
        " async def handle(request): return request"
    )
    monkeypatch.syspath_prepend(tmp_path)
    home = {}
    home["Alias"] = StandIn("late_feature", "Thing", home)
    yield home
    sys.modules.pop("late_feature", None)


def test_a_stand_in_loads_at_its_first_use_and_then_makes_way(feature):
    stand_in = feature["Alias"]
    assert list[stand_in | None]
    assert "late_feature" not in sys.modules
    assert isinstance(stand_in(), stand_in)
    assert feature["Alias"] is sys.modules["late_feature"].Thing


def test_a_thread_that_may_be_in_a_container_loads_nothing_itself(feature):
    with late_imports.loading_thread(), ThreadPoolExecutor(1, "container") as pool:
        assert pool.submit(feature["Alias"]).result().loaded_by == "loader_0"


def test_a_load_that_failed_is_tried_again(feature, monkeypatch):
    with monkeypatch.context() as broken:
        broken.setitem(sys.modules, "late_feature", None)
        with pytest.raises(ImportError):
            feature["Alias"]()
    assert feature["Alias"]().loaded_by == "MainThread"


@pytest.mark.parametrize("replaced", [True, False], ids=["replaced", "removed"])
async def test_a_daemon_loads_no_code_of_another_installation(feature, tmp_path, monkeypatch, replaced):
    monkeypatch.setattr(late_imports, "_daemons", {"manager"})
    handler = late_imports.late_handler("late_feature:Thing.handle")
    if replaced:
        (tmp_path / "__init__.py").touch()
    monkeypatch.setattr(cluster, "__path__", [str(tmp_path)])
    with pytest.raises(late_imports.FilesReplaced, match="restart shoald"):
        feature["Alias"]()
    with pytest.raises(late_imports.FilesReplaced, match="restart shoald"):
        await handler("request")
    assert "late_feature" not in sys.modules
    assert StandIn("json", "loads", {})("1") == 1  # what is loaded goes on working


APPLY = """
from cluster.seams import SystemClock
from cluster.system import late_imports
from manager.store import Store

late_imports._STARTED_FROM = (0, 0)
store = Store(SystemClock())
try:
    print(store.apply(1, {entry!r}))
except late_imports.FilesReplaced as error:
    print("stops at", store.view().index, error)
"""


def test_a_manager_that_lacks_code_for_an_entry_stops_and_does_not_skip_it():
    """The other managers apply the entry, so this one's state would differ from theirs for good."""
    container = ContainerSpec(image="db", mounts=(Mount(source="data", target="/data"),))
    tx = Transaction(Store(SystemClock()).view())
    tx.create(Service(id="db", spec=ServiceSpec(name="db", task_template=TaskSpec(container_spec=container))))
    entry = encode(Entry(SCHEMA, 1, "request", tx.changes(), {}, False))
    assert re.match("stops at 0 .*restart shoald", printed("manager", APPLY.format(entry=entry)))


def test_a_check_whose_code_is_lacking_lets_no_write_of_a_controller_pass(feature, tmp_path, monkeypatch):
    """Such a write may keep a fault that the stored service has already, but this is not known to be one."""
    monkeypatch.setattr(cluster, "__path__", [str(tmp_path)])
    origin = next(each for each in services.Origin if each not in services._MANUAL)
    monkeypatch.setitem(services._BY_ORIGIN, origin, [feature["Alias"]])
    service = Service(id="db", spec=ServiceSpec(name="db"))
    with pytest.raises(late_imports.FilesReplaced, match="restart shoald"):
        services._validate(Transaction(Store(SystemClock()).view()), service, service, origin)


@pytest.mark.parametrize(("blocks", "kept"), [(1, False), (1 << 20, True)])
def test_on_a_full_disk_a_daemon_keeps_no_compiled_file(feature, tmp_path, monkeypatch, blocks, kept):
    monkeypatch.setattr(sys, "dont_write_bytecode", False)
    monkeypatch.setattr(sys, "pycache_prefix", None)
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_bavail=blocks, f_frsize=4096))
    feature["Alias"]()
    assert any(tmp_path.rglob("*.pyc")) == kept


async def test_a_daemon_loads_a_handler_at_its_first_request_and_off_the_loop(feature, monkeypatch):
    monkeypatch.setattr(late_imports, "_daemons", {"manager"})
    handler = late_imports.late_handler("late_feature:Thing.handle")
    assert "late_feature" not in sys.modules
    assert await handler("request") == "request"
    assert feature["Alias"].loaded_by != "MainThread"


def test_aiohttp_reads_the_systems_authorities_at_its_first_connection(tmp_path):
    authority = tmp_path / "ca.pem"
    authority.write_text(self_signed(["shoal.test"], time.time_ns())[0])
    code = """
import ssl
from aiohttp.connector import _SSL_CONTEXT_VERIFIED as context
before = context.cert_store_stats()["x509"]
context.wrap_bio(ssl.MemoryBIO(), ssl.MemoryBIO(), server_hostname="shoal.test")
print(before, *(each.cert_store_stats()["x509"] for each in (context, ssl.create_default_context())))
"""
    assert printed("manager", code, SSL_CERT_FILE=str(authority)).split() == ["0", "1", "1"]


def test_a_library_whose_init_is_deferred_still_has_all_its_names():
    code = """
from pyroute2.iproute import IPRoute as first
from pyroute2 import NDB, IPRoute, config
print(first is IPRoute, NDB.__name__, config.__name__)
"""
    assert printed("shoal.daemon", code).split() == ["True", "NDB", "pyroute2.config"]


GROWN = """
import importlib
from cluster.system.late_imports import listed

def sizes():
    own = [name for name in sys.modules if name.partition(".")[0] in {packages!r}]
    values = {{f"{{name}}:{{key}}": each for name in own for key, each in vars(sys.modules[name]).items()}}
    for name, value in list(values.items()):
        if type(value).__module__.partition(".")[0] in {packages!r} or isinstance(value, type):
            members = {{}} if type(value) is StandIn else getattr(value, "__dict__", {{}})
            values |= {{f"{{name}}.{{key}}": member for key, member in members.items()}}
    return {{
        name: len(value)
        for name, value in values.items()
        if type(value) in (dict, list, set) and "__" not in name and "_unadapted" not in name
    }}

before = sizes()
for module in sorted(listed({package!r})):
    importlib.import_module(module.removesuffix(".__init__"))
print(json.dumps([name for name, size in sizes().items() if size > before.get(name, size)]))
"""


@pytest.mark.parametrize("package", DAEMONS)
def test_no_late_module_registers_anything_when_it_loads(package):
    """Until then the daemon would lack it. Take the module that adds to these off `late_modules.txt`."""
    grown = json.loads(printed(package, GROWN.format(package=package, packages=tuple(PACKAGES))))
    assert not grown
