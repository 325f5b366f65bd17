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


def refusals() -> Counter[str]:
    """Count the refusals that each function makes, by `module:function`."""
    counts: Counter[str] = Counter()
    for file in sorted({file for pattern in INVENTORY["sources"] for file in ROOT.glob(pattern)}):
        for top in ast.parse(file.read_text()).body:
            for function in top.body if isinstance(top, ast.ClassDef) else [top]:
                for node in ast.walk(function):
                    if isinstance(node, ast.Call) and getattr(node.func, "id", "") in REFUSING:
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
    files = (
        file for folder in ("advice", "deployments") for file in (ROOT / "tests/unit" / folder).glob("*.py")
    )
    tests = "".join(file.read_text() for file in files)
    cases = {case for cases in INVENTORY["refusals"].values() for case in cases} - INVENTORY["reasons"].keys()
    assert [case for case in sorted(cases) if f"def {case}(" not in tests] == []
