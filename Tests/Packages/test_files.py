"""What is shipped beside the program says what its readers understand."""

import json
import pathlib
import subprocess
import sys

import pytest

from conftest import PACKAGES, ROOT
from testkit.manual import installed

TOOLS = pathlib.Path(sys.executable).parent
UNPACK_COMMANDS = {
    ".deb": 'dpkg-deb --extract "$1" .',
    ".rpm": 'rpm2archive - <"$1" | tar -xz',
    ".gz": 'tar -xzf "$1"',
    ".whl": 'python3 -m zipfile --extract "$1" .',
}


def packages() -> list[pathlib.Path]:
    return sorted(path for kind in ("*.deb", "*.rpm", "*.tar.gz", "*.whl") for path in PACKAGES.glob(kind))


def test_every_package_is_in_the_sums():
    assert subprocess.run(["sha256sum", "--check", "--quiet", "SHA256SUMS"], cwd=PACKAGES).returncode == 0
    named = {line.split()[1] for line in (PACKAGES / "SHA256SUMS").read_text().splitlines()}
    assert packages() and {package.name for package in packages()} <= named


@pytest.mark.parametrize("package", packages(), ids=lambda path: path.name)
def test_a_bill_of_materials_is_valid(package: pathlib.Path):
    bill = PACKAGES / f"{package.name}.spdx.json"
    done = subprocess.run([TOOLS / "pyspdxtools", "--infile", bill], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    names = {part["name"] for part in json.loads(bill.read_text())["packages"]}
    assert {"meshnode", "swift-runtime", "openssl", "libcurl", "sqlite", "glibc"} <= names


@pytest.mark.parametrize("package", packages(), ids=lambda path: path.name)
def test_the_manual_has_no_broken_link(package: pathlib.Path, tmp_path: pathlib.Path):
    subprocess.run(["sh", "-c", UNPACK_COMMANDS[package.suffix], "sh", package], cwd=tmp_path, check=True)
    [manual] = tmp_path.glob("**/share/doc/meshnode")
    assert installed.faults(manual.parents[2]) == []


def test_kubernetes_knows_the_manifests():
    done = subprocess.run([TOOLS / "kubernetes-validate", "--strict", ROOT / "deploy/kubernetes/meshnode.yaml"],
                          capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("unit", ["meshnode.service"])
def test_the_service_is_confined(unit: str):
    done = subprocess.run(["systemd-analyze", "security", "--offline=yes", "--threshold=20", ROOT / "deploy/systemd" / unit],
                          capture_output=True, text=True)
    assert done.returncode == 0, done.stdout[-300:]
