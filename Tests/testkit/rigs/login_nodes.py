"""Two login nodes of a cluster. They share a home that seems to be on NFS, and each has its own /var/tmp."""

import pathlib
import subprocess

from testkit.rigs.lab import Lab
from testkit.rigs.sites import COMPILER


def on_nfs(home: pathlib.Path, folder: pathlib.Path) -> dict[str, str]:
    """The environment in which a program takes `home` for NFS."""
    library = folder / "file_systems.so"
    source = pathlib.Path(__file__).with_name("file_systems.c")
    subprocess.run([COMPILER, "-shared", "-fPIC", source, "-o", library], check=True)
    return {"HOME": str(home), "LD_PRELOAD": str(library), "ON_NFS": str(home)}


class LoginNodes(Lab):
    def __init__(self, folder: pathlib.Path):
        super().__init__(folder)
        self.first = self.workstation
        self.second = self.laptop
        self.second.home = self.first.home
        environment = on_nfs(self.first.home, folder)
        for machine in (self.first, self.second):
            disk = folder / f"{machine.name}-var-tmp"
            disk.mkdir()
            disk.chmod(0o1777)
            machine.files["/var/tmp"] = str(disk)
            machine.environment |= environment

    @property
    def link(self) -> pathlib.Path:
        return self.first.shared / "state"

    @property
    def state(self) -> pathlib.Path:
        """The state in the first machine's /var/tmp, as the test sees it."""
        return self.first.files["/var/tmp"] / self.link.readlink().relative_to("/var/tmp")
