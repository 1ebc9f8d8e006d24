"""Lets a release write the folders of `meshnode share` and a backup, for `test_stored_labs.py`.

    MESHNODE=PROGRAM python write_labs.py FOLDER

scripts/add-release runs this. It writes labs.tar.gz into the folder, and needs root for the labs' networks.
It uses /tmp/heritage. The lab `ada` has founded a federation, and `bohr` has joined it.
"""

import contextlib
import json
import os
import pathlib
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator

from heritage import site_files, write_archive

from testkit.rigs import namespace
from testkit.rigs.labs import Labs, SharingLab

#: They are in the labs' settings and certificates. The hosts have a bridge of their own, so no other test sees them.
ADDRESSES = ("192.0.2.130", "192.0.2.131", "192.0.2.132")


@contextlib.contextmanager
def labs_at_fixed_addresses(folder: pathlib.Path) -> Iterator[list[SharingLab]]:
    with Labs(folder) as labs:
        for lab, address in zip(labs.all, ADDRESSES, strict=True):
            lab.host.address = address
            namespace.run(*lab.host.command("ip", "address", "flush", "dev", "eth0"))
            namespace.run(*lab.host.command("ip", "address", "add", f"{address}/28", "dev", "eth0"))
        yield labs.all


def write_labs(founder: SharingLab, member: SharingLab) -> None:
    """Writes into the current directory."""
    for lab in (founder, member):
        lab.share()
    made = {"keys": {lab.name: lab.key for lab in (founder, member)}, "ownFederation": member.federation,
            "settingsBeforeJoin": member.settings.read_text()}
    founder.run("backup", "backup")
    member.join(founder, "--offer-models")
    member.restart()
    member.use_model_of(founder)
    founder.use_model_of(member)
    for lab in (member, founder):
        lab.stop()
        shutil.copytree(lab.shared, lab.name)
    shutil.copytree(founder.home / "backup", "backup")
    pathlib.Path("made.json").write_text(json.dumps(made | {"madeAt": int(time.time())}, indent=2))


def main() -> None:
    if len(sys.argv) != 2 or "MESHNODE" not in os.environ or os.geteuid() != 0:
        sys.exit(__doc__)
    target = pathlib.Path(sys.argv[1]).resolve() / "labs.tar.gz"
    with tempfile.TemporaryDirectory() as scratch:
        os.chdir(scratch)
        with site_files() as homes, labs_at_fixed_addresses(homes) as (founder, member, _):
            write_labs(founder, member)
        write_archive(target, "labs", ["made.json", "backup", founder.name, member.name])


if __name__ == "__main__":
    main()
