"""Checks the origin of our dependencies, and that each suppressed warning of the security linter states a reason."""

import re
import subprocess
import sys
import tomllib
from email.message import Message
from importlib import util
from pathlib import Path
from types import ModuleType, SimpleNamespace

import pytest
import yaml  # type: ignore[import-untyped]
from packaging.requirements import Requirement

ROOT = Path(__file__).resolve().parents[2]
PRODUCT = (
    "merkle",
    "chain",
    "serving",
    "light",
    "bootnode",
    "node",
    "gateway",
    "cluster",
    "laboratory",
    "psephos",
    "scripts",
)


@pytest.fixture(scope="module")
def licences() -> ModuleType:
    spec = util.spec_from_file_location("licences", ROOT / "scripts" / "licences.py")
    assert spec is not None
    assert spec.loader is not None
    module = util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def test_every_dependency_is_listed_with_a_licence_that_may_be_used(licences: ModuleType) -> None:
    done = subprocess.run(
        [sys.executable, str(ROOT / "scripts" / "licences.py"), "--check"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    declared = project["dependencies"] + project["optional-dependencies"]["sql"]
    listed = {name for name, _, needed in licences.locked(licences.LOCK.read_text()) if "psephos" in needed}
    assert listed == {Requirement(text).name for text in declared}
    text = licences.LOCK.read_text()
    assert len(licences.locked(text)) == len(re.findall(r"^\S+==", text, re.MULTILINE))


@pytest.mark.parametrize(
    ("said", "expected"),
    [("MIT OR GPL-3.0", None), ("", None), ("All rights reserved", None), ("BSD License", "BSD-3-Clause")],
)
def test_unreviewed_licence_is_refused(
    licences: ModuleType, monkeypatch: pytest.MonkeyPatch, said: str, expected: str | None
) -> None:
    metadata = Message()
    metadata["License"] = said
    monkeypatch.setattr(licences, "distribution", lambda _name: SimpleNamespace(version="1", metadata=metadata))
    if expected:
        assert licences.licence_of("thing", "1") == expected
        return
    with pytest.raises(licences.LicenceError, match="thing 1 is under"):
        licences.licence_of("thing", "1")


def test_every_dependency_has_a_lower_bound() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for texts in (project["dependencies"], *project["optional-dependencies"].values()):
        for text in texts:
            assert {">=", "=="} & {bound.operator for bound in Requirement(text).specifier}, text


@pytest.mark.parametrize(
    ("name", "version"), [("httpx", "1.0.dev6"), ("httpx", "1.0"), ("pydantic", "3.0"), ("pyjwt", "3.0")]
)
def test_an_installation_without_the_locks_takes_no_release_that_would_break_us(name: str, version: str) -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    (need,) = (one for one in map(Requirement, project["dependencies"]) if one.name == name)
    assert not need.specifier.contains(version, prereleases=True)


def test_every_locked_package_is_pinned_by_hash() -> None:
    for kind, least in (("", 30), ("-dev", 30), ("-docs", 10), ("-installer", 1)):
        name = f"requirements{kind}.lock"
        blocks = re.split(r"\n(?=[A-Za-z0-9])", (ROOT / name).read_text())
        packages = [block for block in blocks if re.match(r"[A-Za-z0-9._-]+==", block)]
        assert len(packages) >= least
        assert not [block.split("\n")[0] for block in packages if "--hash=sha256:" not in block]


def test_each_exception_of_the_security_linter_says_why() -> None:
    lines = [
        (path, line)
        for package in PRODUCT
        for path in (ROOT / package).rglob("*.py")
        for line in path.read_text().splitlines()
        if "nosec" in line
    ]
    assert lines
    for path, line in lines:
        assert re.search(r"# nosec B\d{3}(, B\d{3})* # \w", line), f"{path}: {line.strip()}"
    configuration = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["bandit"]
    assert set(configuration) == {"assert_used"}, "no test is skipped everywhere"
    for pattern in configuration["assert_used"]["skips"]:
        found = list(ROOT.glob(pattern.removeprefix("*")))
        assert any("assert " in path.read_text() for path in found), f"{pattern} excuses nothing"


def test_no_checkout_of_a_workflow_keeps_its_token() -> None:
    workflows = [yaml.safe_load(path.read_text()) for path in ROOT.glob(".github/workflows/*")]
    steps = [step for workflow in workflows for job in workflow["jobs"].values() for step in job["steps"]]
    checkouts = [step for step in steps if step.get("uses", "").startswith("actions/checkout@")]
    assert {step.get("with", {}).get("persist-credentials") for step in checkouts} == {False}
