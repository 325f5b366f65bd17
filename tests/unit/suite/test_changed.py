"""`make test-changed` chooses the tests that a change can affect. Most cases use a small scratch clone."""

import subprocess
from pathlib import Path

import pytest

from tests.changed.__main__ import CHOSEN, main
from tests.changed.changes import changed_files, find_base
from tests.changed.choice import Table, expand
from tests.suite import tiers
from tests.suite.subset import Subset

ROOT = Path(__file__).parents[3]
FILES = {
    ".gitignore": "build\n",
    "cluster/errors.py": "",
    "netplane/names/__init__.py": "",
    "netplane/names/zones.py": "TTL = 0",
    "netplane/plane.py": "def start():\n    from netplane.names import zones",
    "docs/dns.md": "",
    "docs/other.md": "",
    "tests/tiers.toml": '[features]\nForwarding = ["tests/host/test_bridge.py::test_it[tcp]"]',
    "tests/affected.toml": (
        'shared = ["cluster"]\n[sources]\n"netplane/names" = ["host/test_n*"]\n'
        '[features]\nForwarding = ["netplane/names/upstream.py", "netplane/plane.py"]'
    ),
    "tests/support/lab.py": "import netplane.plane",
    "tests/host/test_names.py": "import tests.support.lab\npytestmark = pytest.mark.host",
    "tests/host/test_bridge.py": "import tests.support.lab\npytestmark = pytest.mark.host",
    "netplane/names/wire.py": "",
    "tests/host/packets.py": "import netplane.names.wire\nRECORDED = UNIT / 'plane/packet.bin'",
    "tests/host/test_wire.py": "import tests.host.packets\npytestmark = pytest.mark.host",
    "tests/unit/plane/conftest.py": "from netplane.plane import start",
    "tests/unit/plane/golden/plan.txt": "",
    "tests/unit/plane/test_plane.py": "",
    "tests/unit/test_child.py": "run([python, '-c', 'import netplane.names.zones'])",
    "tests/unit/test_page.py": '"""Not netplane.plane."""\nPAGE = ROOT / "docs/dns.md"',
}
OF_NAMES = {"test_names", "test_plane", "test_child"}
EVERYTHING = None


def git(*words):
    identity = ("-c", "user.name=a", "-c", "user.email=a@example.org")
    subprocess.run(["git", *identity, *words], check=True, capture_output=True)


def write(name, text="# changed\n"):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    with Path(name).open("a") as file:
        file.write(text)


def chosen():
    assert main(["--list"]) == 0
    if not CHOSEN.exists():
        return EVERYTHING
    subset = Subset.read(CHOSEN)
    return {Path(test).stem for test in subset.pure | subset.whole}


@pytest.fixture
def clone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        write(name, text)
    git("init", "--initial-branch=main")
    git("add", ".")
    git("commit", "-m", "first")
    git("checkout", "--track", "-b", "work", "main")


@pytest.mark.parametrize(
    ("file", "expected"),
    [
        ("netplane/names/zones.py", OF_NAMES),
        ("netplane/names/__init__.py", {*OF_NAMES, "test_wire"}),
        ("netplane/names/wire.py", {"test_names", "test_wire"}),
        ("tests/unit/plane/packet.bin", {"test_plane", "test_wire"}),
        ("netplane/names/new data é.json", OF_NAMES),
        ("tests/support/lab.py", {"test_names", "test_bridge"}),
        ("tests/host/test_bridge.py", {"test_bridge"}),
        ("tests/unit/plane/conftest.py", {"test_plane"}),
        ("tests/unit/plane/golden/plan.txt", {"test_plane"}),
        ("docs/dns.md", {"test_page"}),
        ("docs/other.md", set()),
        ("build/ignored", set()),
        ("cluster/errors.py", EVERYTHING),
        ("netplane/plane.py", EVERYTHING),
        ("netplane/names_too/new.py", EVERYTHING),
        ("tests/new/data.txt", EVERYTHING),
        ("unknown.cfg", EVERYTHING),
    ],
)
def test_a_changed_file_selects_the_tests_that_depend_on_it(clone, file, expected):
    write(file)
    assert chosen() == expected


def test_the_code_of_a_feature_selects_its_stories(clone):
    write("netplane/names/upstream.py")
    assert main(["--list"]) == 0
    subset, group = Subset.read(CHOSEN), tiers.Group(2, tiers.Kind.KERNEL)
    assert subset.has("tests/host/test_bridge.py::test_it[tcp]", group)
    assert not subset.has("tests/host/test_bridge.py::test_another", group)


def test_a_module_that_is_moved_away_selects_the_tests_that_still_load_it(clone):
    git("mv", "netplane/names/zones.py", "docs/zones.md")
    assert chosen() == OF_NAMES


def test_a_module_with_a_syntax_error_selects_its_tests(clone):
    write("netplane/names/zones.py", "(")
    assert chosen() == OF_NAMES


def test_a_test_that_scans_the_code_is_selected_by_any_python_file(clone):
    write("tests/unit/test_scan.py", 'ROOT.rglob("*.py")')
    git("add", ".")
    git("commit", "-m", "scan")
    git("branch", "--force", "main")
    write("netplane/names/zones.py")
    assert chosen() == {*OF_NAMES, "test_scan"}


def test_the_output_names_the_file_and_its_tests(clone, capsys):
    write("docs/dns.md")
    chosen()
    assert {"docs/dns.md", "tests/unit/test_page.py"} <= set(capsys.readouterr().out.split())


def test_own_changes_count_whether_committed_or_not_and_later_upstream_commits_do_not(clone):
    for branch, file in (("main", "docs/other.md"), ("work", "docs/dns.md")):
        git("checkout", branch)
        write(file)
        git("commit", "-am", file)
    write("cluster/errors.py")
    write("new/file")
    assert changed_files(find_base("").commit) == ["cluster/errors.py", "docs/dns.md", "new/file"]
    assert changed_files(find_base("HEAD").commit) == ["cluster/errors.py", "new/file"]


@pytest.mark.parametrize("since", ["", "misspelt", "--all"])
def test_without_a_commit_to_compare_with_the_command_fails(clone, since):
    git("branch", "--unset-upstream")
    with pytest.raises(SystemExit, match="SINCE="):
        main([f"--since={since}"])


def test_the_advice_for_a_shallow_clone_of_a_branch_leads_to_a_comparison(clone, tmp_path, monkeypatch):
    write("docs/dns.md")
    git("commit", "-am", "second")
    git("clone", "--depth=1", "--branch=work", tmp_path.as_uri(), "build/shallow")
    monkeypatch.chdir("build/shallow")
    with pytest.raises(SystemExit) as refusal:
        find_base("origin/main")
    subprocess.run(str(refusal.value).rpartition(": ")[2], shell=True, check=True)
    assert changed_files(find_base("origin/main").commit) == ["docs/dns.md"]


def test_make_refuses_a_misspelt_variable():
    def status(variable):
        command = ["env", "--unset=MAKEFLAGS", "make", "--dry-run", "list-changed", f"{variable}=HEAD"]
        return subprocess.run(command, cwd=ROOT, capture_output=True).returncode

    assert [status("SINCE"), status("SINSE")] == [0, 2]


def test_the_table_names_the_code_of_every_stable_feature():
    features = Table.read(ROOT).features
    assert {feature for feature, code in features.items() if code} == tiers.Tiers.read().features.keys()


def test_the_table_names_only_files_and_tests_that_exist():
    table, modules = Table.read(ROOT), tiers.modules(ROOT, {})
    files = [*table.shared, *" ".join(table.sources).split(), *set().union(*table.features.values())]
    assert [name for name in files if not any(ROOT.glob(name))] == []
    patterns = set(table.scanners).union(*table.sources.values())
    assert [pattern for pattern in patterns if not any(expand([pattern], modules))] == []
    assert [pattern for pattern in patterns if "::" in pattern and not tiers.named(f"tests/{pattern}")] == []
