"""The compiler's fault in LostHops.swift: whether this toolchain has it, and that scripts/check-hops finds it."""

import pathlib
import re
import subprocess

import pytest
from checkout import ROOT

SOURCE = pathlib.Path(__file__).with_name("LostHops.swift")
AS_IN_RELEASES = ["-O", "-wmo", "-gline-tables-only", "-parse-as-library", "-swift-version", "6",
                  "-enable-upcoming-feature", "NonisolatedNonsendingByDefault"]
WITHOUT_THE_PASS = ["-Xllvm", "-sil-disable-pass=optimize-hop-to-executor"]


def check(*paths: pathlib.Path) -> subprocess.CompletedProcess:
    return subprocess.run([ROOT / "scripts/check-hops", *paths], capture_output=True, text=True)


def faulty_functions(folder: pathlib.Path, *options: str) -> tuple[set[str], set[str]]:
    """Those that run on the wrong executor, and those that the check names."""
    subprocess.run(["swiftc", *AS_IN_RELEASES, "-sil-output-dir", folder, *options, SOURCE, "-o", folder / "run"],
                   check=True)
    observed = subprocess.check_output([folder / "run"], text=True).split()
    result = check(folder)
    named = re.findall(r"(\w+)\(_:\) (?:calls|ends)", result.stdout)
    assert result.returncode == (1 if named else 0), result.stderr
    return set(observed), set(named)


def test_without_the_pass_no_hop_is_lost(tmp_path: pathlib.Path):
    assert faulty_functions(tmp_path, *WITHOUT_THE_PASS) == (set(), set())


def test_the_check_names_exactly_the_functions_that_lose_a_hop(tmp_path: pathlib.Path):
    observed, named = faulty_functions(tmp_path)
    assert named == observed
    if not observed:
        pytest.skip("this toolchain has fixed the fault. Once it is the oldest that is supported, remove `keepingHops` "
                    "from Package.swift, scripts/check-hops and this test")


@pytest.mark.parametrize(("text", "message"), [(None, "build again"), ("another format\n", "found no function")])
def test_the_check_does_not_pass_what_it_could_not_read(tmp_path: pathlib.Path, text: str | None, message: str):
    if text is not None:
        (tmp_path / "Module.sil").write_text(text)
    result = check(tmp_path)
    assert result.returncode == 1
    assert message in result.stderr
