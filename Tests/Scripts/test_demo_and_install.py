"""scripts/demo and `make install`, with a stand-in for the compiler."""

import os
import pathlib
import subprocess

import pytest
from checkout import ROOT, Checkout

from testkit.manual import installed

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


@pytest.fixture
def project(checkout: Checkout) -> Checkout:
    """With a small manual."""
    for name in ("README.md", "CHANGELOG.md", "docs/README.md", "docs/old/a.md", "deploy/a.yaml", "topology/a.json5"):
        checkout.write(name, "# Title\n")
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
def test_install_builds_the_release_and_installs_it_again(project: Checkout, tmp_path: pathlib.Path, prefix: str):
    project.write_program(project.stand_ins / "strip", "#!/bin/sh\n")
    for _ in range(2):
        output = project.run("make", "install", f"PREFIX={prefix.format(home=tmp_path)}", HOME=str(tmp_path))
    place = tmp_path / "my programs"
    assert os.access(place / "bin/meshnode", os.X_OK)
    assert installed.faults(place) == []
    assert f'export PATH="{place}/bin:$PATH"' in output
    assert all("--static-swift-stdlib" in build for build in project.builds())


def test_the_installed_manual_has_all_that_its_pages_link_to_or_name(tmp_path: pathlib.Path):
    environment = os.environ | {"PREFIX": str(tmp_path), "DESTDIR": "", "PROGRAM": "/bin/true"}
    subprocess.run([ROOT / "scripts/install"], env=environment, check=True)
    assert installed.faults(tmp_path) == []


def test_links_are_followed_within_the_project_and_broken_ones_are_noticed(project: Checkout, tmp_path: pathlib.Path):
    project.write("docs/README.md", "[a](../Tests/README.md#title) [b](../README.md#none) [c](../../a.md) `deploy/b`")
    project.write("Tests/README.md", "# Title\n[a](a.py) [back](../docs/README.md) [none](b.py)")
    for name in ("Tests/a.py", "../a.md"):
        project.write(name, "")
    project.run("make", "install", "PROGRAM=/bin/true", f"PREFIX={tmp_path}/prefix")
    assert [fault.split()[-1] for fault in installed.faults(tmp_path / "prefix")] == [
        "b.py", "../README.md#none", "../../a.md", "deploy/b"]


@pytest.mark.parametrize("has_list", [True, False])
def test_a_new_version_leaves_no_stale_page(project: Checkout, tmp_path: pathlib.Path, has_list: bool):
    def install(prefix: pathlib.Path) -> set[pathlib.Path]:
        project.run("make", "install", "PROGRAM=/bin/true", f"PREFIX={prefix}")
        return {path.relative_to(prefix) for path in prefix.rglob("*")}

    install(tmp_path / "used")
    if not has_list:
        (tmp_path / "used/share/meshnode/installed-files").unlink()
    (project.root / "docs/old").rename(project.root / "docs/new")
    assert install(tmp_path / "used") == install(tmp_path / "new")


@pytest.mark.parametrize("place", [["PREFIX={top}/my programs"], ["DESTDIR={top}", "PREFIX=/my programs"]])
def test_uninstall_removes_exactly_what_was_installed(project: Checkout, tmp_path: pathlib.Path, place: list[str]):
    prefix = tmp_path / "top/my programs"
    for name in ("share/man/man1/meshnode-mine.1", "share/doc/meshnode/notes.md", "state/meshnode/node.key"):
        project.write(prefix / name, "mine")
    (prefix / "share/zsh").mkdir()
    before = set(prefix.rglob("*"))
    place = [setting.format(top=prefix.parent) for setting in place]
    project.run("make", "install", "PROGRAM=/bin/true", *place)
    (project.root / "docs/old").rename(project.root / "docs/new")
    project.run("make", "install", "PROGRAM=/bin/true", *place)
    assert (prefix / "share/doc/meshnode/docs/new/a.md").exists()
    project.run("make", "uninstall", *place)
    assert set(prefix.rglob("*")) == before
    assert "give the PREFIX" in project.run("make", "uninstall", *place, status=2)


def test_a_prefix_that_cannot_be_written_is_named_before_the_build(checkout: Checkout):
    output = checkout.run("make", "install", "PREFIX=/proc/meshnode", status=2)
    assert "cannot write to /proc/meshnode/bin" in output
    assert checkout.builds() == []
