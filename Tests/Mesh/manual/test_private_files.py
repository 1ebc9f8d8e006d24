"""docs/reference/files.md names every private file that setting up a node leaves behind."""

import contextlib
import pathlib
import re
import stat

from testkit.rigs.harness import ROOT
from testkit.rigs.lab import Lab, stand_in_ollama
from testkit.stand_ins.hosted_service import KEY, HostedService

PAGE = ROOT / "docs/reference/files.md"


def documented_names() -> list[str]:
    """The names in the first column of the page's tables, which may have a `*`."""
    cells = re.findall(r"^\|([^|]*)\|", PAGE.read_text(), re.M)
    return [name for cell in cells for name in re.findall("`(.+?)`", cell)]


def private_files(folder: pathlib.Path) -> list[pathlib.Path]:
    """The files that only their owner can read. Empty ones, such as locks, reveal nothing."""
    files = [path for path in folder.rglob("*") if path.is_file() and path.stat().st_size > 0]
    return [path for path in files if not path.stat().st_mode & (stat.S_IRGRP | stat.S_IROTH)]


def test_every_private_file_is_documented(tmp_path):
    with Lab(tmp_path) as lab, stand_in_ollama(lab, "smol"):
        workstation, laptop, facility = lab.workstation, lab.laptop, lab.facility
        workstation.start("share")
        with workstation.host.entered():
            service = HostedService()
        with contextlib.closing(service):
            (tmp_path / "key").write_text(KEY)
            workstation.run("add", service.url, "--key-file", tmp_path / "key")
        lab.start_facility()
        laptop.run("federation", "join", "-", "--listen-mesh", f"{laptop.host.address}:8201", stdin=lab.invitation())
        workstation.stop()
        facility.stop()

    found = {machine: private_files(machine.home) for machine in (workstation, laptop, facility)}
    for files in found.values():
        assert "operator.token" in [path.name for path in files]
    assert any(KEY.encode() in path.read_bytes() for path in found[workstation])
    names = documented_names()
    missing = [path for files in found.values() for path in files if not any(map(path.match, names))]
    assert not missing, f"add these to {PAGE.name}: {[str(path.relative_to(tmp_path)) for path in missing]}"
