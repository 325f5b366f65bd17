"""refusals.toml has each refusal of deployments, the data guard and restores, with its test."""

import ast
import tomllib
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).parents[3]
INVENTORY = tomllib.loads(Path(__file__).with_name("refusals.toml").read_text())
REFUSING = {
    "Conflict",
    "InvalidArgument",
    "FailedPrecondition",
    "NotFound",
    "NotImplementedHere",
    "ComposeError",
    "Refusal",
    "Loss",
}


def is_refusal(node: ast.AST) -> bool:
    """Tell whether code makes a refusal: an error, or a verdict with objections."""
    if not isinstance(node, ast.Call):
        return False
    return getattr(node.func, "id", "") in REFUSING or any(each.arg == "objections" for each in node.keywords)


def is_sentence(node: ast.AST) -> bool:
    """Tell whether code yields or returns a text that it has put together."""
    if not isinstance(node, ast.Yield | ast.Return):
        return False
    return isinstance(node.value.body if isinstance(node.value, ast.IfExp) else node.value, ast.JoinedStr)


def refusals() -> Counter[str]:
    """Count the refusals that each function makes, by `module:function`."""
    counts: Counter[str] = Counter()
    for file in sorted({file for pattern in INVENTORY["sources"] for file in ROOT.glob(pattern)}):
        has_sentences = str(file.relative_to(ROOT)) in INVENTORY["sentences"]
        for top in ast.parse(file.read_text()).body:
            for function in top.body if isinstance(top, ast.ClassDef) else [top]:
                for node in ast.walk(function):
                    if is_refusal(node) or (has_sentences and is_sentence(node)):
                        counts[
                            f"{file.relative_to(ROOT).with_suffix('')}:{getattr(function, 'name', '')}"
                        ] += 1
    return counts


def test_each_refusal_has_a_case() -> None:
    listed = {function: len(cases) for function, cases in INVENTORY["refusals"].items()}
    assert dict(refusals()) == listed, (
        "follow the new refusal's advice in a test, and name it in refusals.toml"
    )


def test_each_case_is_a_test_or_has_a_reason() -> None:
    folders = ("unit/advice", "unit/deployments", "host/manager", "playground")
    files = (file for folder in folders for file in (ROOT / "tests" / folder).glob("*.py"))
    tests = "".join(file.read_text() for file in files)
    cases = {case for cases in INVENTORY["refusals"].values() for case in cases} - INVENTORY["reasons"].keys()
    assert [case for case in sorted(cases) if f"def {case}(" not in tests] == []
