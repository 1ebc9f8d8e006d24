"""scripts/demo and `make install`, with a stand-in for the compiler."""

import os
import pathlib
import shutil

import pytest
from checkout import ROOT, Checkout

# It makes virtual environments of itself, in which pip fails.
PYTHON_WITHOUT_A_NETWORK = """#!/bin/sh
case $2 in
venv) mkdir -p "$4/bin" && cp "$0" "$4/bin/python" ;;
pip) echo "cannot reach the index" && exit 1 ;;
esac
"""


@pytest.fixture
def demo(checkout: Checkout) -> Checkout:
    checkout.write_program("scripts/real-llm", "#!/bin/sh\n")
    return checkout


@pytest.mark.parametrize(("options", "program", "description"), [
    ([], ".build-demo/release/meshnode", "This is an unoptimized build"),
    (["--release"], ".build/release/meshnode", "This is the optimized release build")])
def test_the_demo_says_which_build_it_runs(demo: Checkout, options: list[str], program: str, description: str):
    output = demo.run("scripts/demo", *options)
    assert description in output
    assert output.endswith(f"ran {program} demo\n")
    [build] = demo.builds()
    assert ("-Onone" in build) == (not options)


def test_help_needs_no_build(demo: Checkout):
    assert "--release" in demo.run("scripts/demo", "--help")
    assert demo.builds() == []


def test_without_a_network_the_demo_says_what_to_do_and_goes_on(checkout: Checkout):
    checkout.write_program(checkout.stand_ins / "python3", PYTHON_WITHOUT_A_NETWORK)
    output = checkout.run("scripts/demo")
    assert "cannot reach the index" in output
    assert "Check that pip reaches its package index" in output
    assert "simulated models only" in output
    assert output.endswith(" demo\n")


def test_ctrl_c_ends_the_build_and_the_download_and_a_second_run_works(demo: Checkout):
    demo.write_program("scripts/real-llm", '#!/bin/sh\nwhile [ -e "$STAND_INS/hold" ]; do sleep 0.05; done\n')
    assert "run this again" in demo.interrupt_during_build("scripts/demo")
    assert demo.run("scripts/demo").endswith(" demo\n")


def test_a_missing_package_without_root_is_named_before_the_build(demo: Checkout):
    demo.set_missing_needs("sqlite")
    demo.write_program(demo.stand_ins / "id", "#!/bin/sh\necho 1000\n")
    demo.write_program(demo.stand_ins / "sudo", "#!/bin/sh\nexit 1\n")
    assert "apt-get install -y libsqlite3-dev" in demo.run("scripts/demo", status=1)
    assert demo.builds() == []


def test_a_release_with_a_lost_hop_is_not_run(demo: Checkout):
    demo.write_program("scripts/check-hops", "#!/bin/sh\nexit 1\n")
    assert "ran " not in demo.run("scripts/demo", "--release", status=1)


@pytest.mark.parametrize("prefix", ["{home}/my programs", "~/my programs", "../my programs"])
def test_install_builds_the_release_and_installs_it_again(checkout: Checkout, tmp_path: pathlib.Path, prefix: str):
    shutil.copytree(ROOT / "docs", checkout.root / "docs")
    shutil.copy(ROOT / "CHANGELOG.md", checkout.root)
    checkout.write_program(checkout.stand_ins / "strip", "#!/bin/sh\n")
    for _ in range(2):
        output = checkout.run("make", "install", f"PREFIX={prefix.format(home=tmp_path)}", HOME=str(tmp_path))
    installed = tmp_path / "my programs"
    assert os.access(installed / "bin/meshnode", os.X_OK)
    assert (installed / "share/doc/meshnode/use/users.md").is_file()
    assert f'export PATH="{installed}/bin:$PATH"' in output
    assert all("--static-swift-stdlib" in build for build in checkout.builds())


@pytest.mark.parametrize("place", [["PREFIX={top}/my programs"], ["DESTDIR={top}", "PREFIX=/my programs"]])
def test_uninstall_removes_exactly_what_was_installed(checkout: Checkout, tmp_path: pathlib.Path, place: list[str]):
    for name in ("CHANGELOG.md", "docs/old.md", "docs/internals/a.md", "docs/images/a.png", "docs/reference/a.md"):
        checkout.write(name, "")
    prefix = tmp_path / "top/my programs"
    for name in ("share/man/man1/meshnode-mine.1", "share/doc/meshnode/notes.md", "state/meshnode/node.key"):
        checkout.write(prefix / name, "mine")
    (prefix / "share/zsh").mkdir()
    before = set(prefix.rglob("*"))
    place = [setting.format(top=prefix.parent) for setting in place]
    checkout.run("make", "install", "PROGRAM=/bin/true", *place)
    (checkout.root / "docs/old.md").rename(checkout.root / "docs/new.md")
    checkout.run("make", "install", "PROGRAM=/bin/true", *place)
    assert (prefix / "share/doc/meshnode/new.md").exists()
    checkout.run("make", "uninstall", *place)
    assert set(prefix.rglob("*")) == before
    assert "give the PREFIX" in checkout.run("make", "uninstall", *place, status=2)


def test_a_prefix_that_cannot_be_written_is_named_before_the_build(checkout: Checkout):
    output = checkout.run("make", "install", "PREFIX=/proc/meshnode", status=2)
    assert "cannot write to /proc/meshnode/bin" in output
    assert checkout.builds() == []
