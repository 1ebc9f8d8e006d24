"""scripts/lint on new JavaScript files, with real Biome and real TypeScript."""

import shutil

import pytest
from checkout import ROOT, Checkout

pytestmark = [
    pytest.mark.skipif(not any(ROOT.glob(".build-biome/*/bin/biome")),
                       reason="Biome is not here: scripts/lint --prepare"),
    pytest.mark.skipif(shutil.which("tsc") is None, reason="there is no TypeScript")]

OLD = "Sources/Core/Console/Page/format.js"
NEW = "Sources/Core/Console/Page/new file.js"
GOOD = """import { now } from "./format.js";

/** @param {number} seconds */
export const later = (seconds) => now() + seconds;
"""


@pytest.fixture
def project(checkout: Checkout) -> Checkout:
    """Has the console's files, which are exempt, and no Python or shell file but the linter."""
    for script in (checkout.root / "scripts").rglob("*"):
        if script.is_file() and script.name not in ("lint", "lint-exempt.txt", "lib.sh"):
            script.unlink()
    shutil.copytree(ROOT / "Sources/Core/Console/Page", checkout.root / "Sources/Core/Console/Page")
    checkout.write("Tests/testkit/requirements.txt", "")
    checkout.write(".build-venv/installed", "")
    checkout.write_program(".build-venv/bin/mypy", "#!/bin/sh\n")
    checkout.write_program(checkout.stand_ins / "shellcheck", "#!/bin/sh\n")
    (checkout.root / ".build-biome").symlink_to(ROOT / ".build-biome")
    return checkout


def test_a_new_file_passes_although_it_imports_an_exempt_one(project: Checkout):
    project.write(NEW, GOOD)
    project.run("scripts/lint")


@pytest.mark.parametrize(("text", "finding", "failed"), [
    (GOOD + "export const isOne = later(1) == 1;\n", "noDoubleEquals", "JavaScript"),
    (GOOD + 'later("soon");\n', "not assignable to parameter of type 'number'", "JavaScript types"),
    (GOOD.replace("/** @param {number} seconds */\n", ""), "implicitly has an 'any' type", "JavaScript types")],
    ids=["linter", "wrong type", "no type"])
def test_a_fault_in_a_new_file_is_named(project: Checkout, text: str, finding: str, failed: str):
    project.write(NEW, text)
    output = project.run("scripts/lint", status=1)
    assert finding in output
    assert "new file.js" in output
    assert OLD not in output
    assert output.endswith(f"failed: {failed}\n")
