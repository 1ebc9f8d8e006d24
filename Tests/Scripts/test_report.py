"""What scripts/test prints. pytest is real; the compiler and Swift Testing are stand-ins that replay their output."""

import os
import pty
import re
import select
import subprocess
import sys

import pytest
from checkout import SECONDS, Checkout

SCREEN_LINES = 24
SCREEN_COLUMNS = 100
# It prints the file named after its subcommand, and fails if there is a file of that name with `.fails`.
SWIFT = """#!/bin/sh
[ "$1" != --version ] || exec echo "Swift version 99.0"
cat "$STAND_INS/swift-$1"
while [ -e "$STAND_INS/swift-$1.waits" ]; do sleep 0.05; done
[ ! -e "$STAND_INS/swift-$1.fails" ]
"""
# It keeps the options that shape pytest's output, and drops those of xdist and the list of tests.
PYTHON = f"""#!/bin/sh
PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 exec "{sys.executable}" "$1" "$2" "$3" "$4" "$5" "$6" test_mesh.py
"""
MESH_TESTS = """
import pytest

@pytest.mark.parametrize("number", range(200))
def test_passes(number):
    print("chatter of a test")
"""
SKIPPING_TESTS = "".join(f"""
def test_skips_{number}():
    pytest.skip("reason {number}, " + "which is long, " * 20)
""" for number in range(10))
FAILING_TESTS = """
def status():
    return 503

@pytest.fixture
def broken():
    raise TimeoutError("the node is not ready")

def test_answer():
    print("chatter of a test\\n" * 1000)
    assert status() == 200

def test_start(broken):
    pass
"""
BUILD = "".join(f"[{step}/500] Compiling Routing File{step}.swift\n" for step in range(1, 401))
COMPILER_ERROR = """\
/src/Router.swift:209:31: error: cannot find 'limit' in scope
208 |     ) -> String? {
209 |         if pending > limit {
    |                      `- error: cannot find 'limit' in scope

"""
UNIT_TESTS = "\x1b[90m◇\x1b[0m Test run started.\n" + "".join(
    f"\x1b[90m◇\x1b[0m Test case passing 1 argument word → \"failed\" to parses{number}(_:) started.\n"
    f"\x1b[92m✔\x1b[0m Test parses{number}(_:) with 6 test cases passed after 0.066 seconds.\n"
    for number in range(1000))
UNIT_TESTS_END = "\x1b[92m✔\x1b[0m Test run with 1000 tests in 7 suites passed after 1.158 seconds.\n"
FAILED_EXPECTATION = """\
\x1b[91m✘\x1b[0m Test retries() recorded an issue at RetryTests.swift:20:6: Expectation failed: (tries → 3) == 2
↳ A refusal is not tried again.
\x1b[91m✘\x1b[0m Test retries() failed after 0.065 seconds with 1 issue.
\x1b[91m✘\x1b[0m Suite RetryTests failed after 0.066 seconds with 1 issue.
➜ Test underFIPS() skipped: "no provider"
\x1b[91m✘\x1b[0m Test run with 1002 tests in 8 suites failed after 1.158 seconds with 1 issue.
"""


@pytest.fixture
def project(checkout: Checkout) -> Checkout:
    checkout.write_program(checkout.stand_ins / "swift", SWIFT)
    checkout.write(checkout.stand_ins / "swift-build", BUILD)
    checkout.write(checkout.stand_ins / "swift-test", UNIT_TESTS + UNIT_TESTS_END)
    checkout.write_program(".build-venv/bin/python", PYTHON)
    checkout.write_program("scripts/fips-provider", "#!/bin/sh\necho Installing: a-package\n")
    checkout.write("test_mesh.py", MESH_TESTS)
    for path in ("Tests/testkit/requirements.txt", ".build-venv/installed", "Tests/Mesh/first_level.txt"):
        checkout.write(path, "")
    return checkout


def let_swift_fail(project: Checkout, subcommand: str, output: str) -> None:
    project.write(project.stand_ins / f"swift-{subcommand}", output)
    project.write(project.stand_ins / f"swift-{subcommand}.fails", "")


def note_of(part: str, output: str) -> str:
    return re.search(rf"^{part} +\d+ s +\d+ s *(.*)", output, re.MULTILINE)[1]


@pytest.mark.parametrize(("more_tests", "closing"), [
    ("", "1200 passed, 0 failed"), (SKIPPING_TESTS, "1200 passed, 0 failed, 10 skipped")], ids=["all", "skipping"])
def test_a_passing_run_fits_on_a_screen(project: Checkout, more_tests: str, closing: str):
    project.write("test_mesh.py", MESH_TESTS + more_tests)
    output = project.run("scripts/test")
    lines = output.splitlines()
    assert len(lines) <= SCREEN_LINES and max(map(len, lines)) <= SCREEN_COLUMNS, output
    assert lines[-1] == closing
    assert note_of("unit tests", output) == "1000 passed"
    assert note_of("optional programs", output) == "installs a-package"
    assert ("and 7 more: see .build-logs/skipped" in output) == bool(more_tests)
    assert "\x1b" not in output
    assert "parses999" in (project.root / ".build-logs/unit-tests.log").read_text()


def test_a_failed_assertion_is_shown_with_its_log(project: Checkout):
    project.write("test_mesh.py", MESH_TESTS + FAILING_TESTS)
    output = project.run("scripts/test", status=1)
    for expected in ("its whole output is in .build-logs/mesh-tests.log", "    assert status() == 200\n",
                     "E   assert 503 == 200\n", "E   TimeoutError: the node is not ready\n",
                     "FAILED test_mesh.py::test_answer"):
        assert expected in output
    assert "chatter" not in output
    assert note_of("mesh tests", output) == "FAILED: 200 passed, 2 failed"
    assert output.endswith("test: failed: mesh tests\n1200 passed, 2 failed\n")


def test_many_failures_are_counted_but_not_all_shown(project: Checkout):
    project.write("test_mesh.py", MESH_TESTS + "    assert number < 0\n")
    output = project.run("scripts/test", status=1)
    assert len(output.splitlines()) < 2 * SCREEN_LINES + 2 and "and 190 more\n" in output
    assert output.endswith("\n1000 passed, 200 failed\n")


def test_a_failed_expectation_is_shown(project: Checkout):
    let_swift_fail(project, "test", UNIT_TESTS + FAILED_EXPECTATION)
    output = project.run("scripts/test", status=1)
    assert "RetryTests.swift:20:6: Expectation failed: (tries → 3) == 2\n↳ A refusal is not tried again.\n" in output
    assert ".build-logs/unit-tests.log" in output and "parses" not in output
    assert output.endswith("\n1200 passed, 1 failed, 1 skipped\n")


@pytest.mark.parametrize("last_words", [
    "Base/Ring.swift:12: Fatal error: Index out of range\n", "error: Exited with unexpected signal code 9\n"])
def test_a_crash_of_the_unit_tests_counts_as_a_failure(project: Checkout, last_words: str):
    let_swift_fail(project, "test", UNIT_TESTS + last_words)
    output = project.run("scripts/test", status=1)
    assert last_words in output
    assert output.endswith("\n1200 passed, 1 failed\n")


def test_a_compiler_error_is_shown_once(project: Checkout):
    let_swift_fail(project, "build", 3 * COMPILER_ERROR + BUILD)
    output = project.run("scripts/test", status=1)
    assert output.count(COMPILER_ERROR.strip()) == 1
    assert ".build-logs/build.log" in output and "Compiling" not in output
    assert output.endswith('cannot go on without the part "build"\n0 passed, 1 failed\n')


def read_until(terminal: int, text: str) -> str:
    shown = b""
    while text.encode() not in shown:
        assert select.select([terminal], [], [], SECONDS)[0], shown
        shown += os.read(terminal, 4096)
    return shown.decode()


def test_a_terminal_shows_progress_in_place(project: Checkout):
    holds = [project.write(project.stand_ins / f"swift-{name}.waits", "") for name in ("build", "test")]
    terminal, device = pty.openpty()
    with subprocess.Popen(["scripts/test"], cwd=project.root, env=project.environment | {"TERM": "xterm"},
                          stdin=subprocess.DEVNULL, stdout=device, stderr=device) as process:
        os.close(device)
        try:
            shown = read_until(terminal, "step 400 of 500")
            holds[0].unlink()
            shown += read_until(terminal, "1000 passed")
            holds[1].unlink()
            shown += read_until(terminal, "1200 passed, 0 failed")
            assert process.wait(SECONDS) == 0
        finally:
            process.terminate()
            for hold in holds:
                hold.unlink(missing_ok=True)
            os.close(terminal)
    screen = "\n".join(line.rpartition("\r\x1b[K")[2] for line in shown.split("\r\n"))
    assert re.sub(r" +\d+ s", "", screen).strip() == re.sub(r" +\d+ s", "", project.run("scripts/test")).strip()
