"""Packs the program as a wheel (packaging.python.org, "Binary distribution format"), and prints the wheel's name.

usage: pack_wheel.py OUTPUT-DIRECTORY PROGRAM VERSION SECONDS-SINCE-1970 [SHARE-DIRECTORY]
"""

import base64
import csv
import hashlib
import io
import pathlib
import platform
import stat
import sys
import time
import zipfile

from bill_of_materials import LINKED

ROOT = pathlib.Path(__file__).resolve().parents[1]
# Not manylinux, which would promise that the program needs no OpenSSL, libcurl or SQLite of the system.
TAG = f"py3-none-linux_{platform.machine()}"
#: 1980, the first year that a ZIP file can name.
EARLIEST_SECONDS = 315_532_800
METADATA = """\
Metadata-Version: 2.4
Name: meshnode
Version: {version}
Summary: Node of a federation of sites that run language models
License-Expression: {licences}
License-File: LICENSE
License-File: copyright
Classifier: Operating System :: POSIX :: Linux
Requires-Python: >=3.9
Description-Content-Type: text/plain

The program meshnode. It needs the system's glibc 2.34, libstdc++ 11, OpenSSL 3.0, libcurl 7.76 and SQLite 3.34,
or later ones.
"""
WHEEL = f"Wheel-Version: 1.0\nGenerator: meshnode-scripts-package\nRoot-Is-Purelib: false\nTag: {TAG}\n"


def record(files: dict[str, bytes], own_name: str) -> bytes:
    text = io.StringIO()
    rows = csv.writer(text, lineterminator="\n")
    for name, content in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        rows.writerow([name, f"sha256={digest}", len(content)])
    rows.writerow([own_name, "", ""])
    return text.getvalue().encode()


def main() -> None:
    output, program, version, seconds, *shares = sys.argv[1:]
    data = f"meshnode-{version}.data/data"
    info = f"meshnode-{version}.dist-info"
    # Outside site-packages, so that a systemd unit still finds it after an upgrade of Python.
    executable = f"{data}/libexec/meshnode/meshnode"
    licences = " AND ".join(sorted({"Apache-2.0", *(licence for licence, _ in LINKED.values())}))
    files = {
        "meshnode_launcher.py": (ROOT / "deploy/wheel/launcher.py").read_bytes(),
        executable: pathlib.Path(program).read_bytes(),
        **{f"{data}/share/{path.relative_to(share)}": path.read_bytes()
           for share in shares for path in sorted(pathlib.Path(share).rglob("*")) if path.is_file()},
        f"{info}/licenses/LICENSE": (ROOT / "LICENSE").read_bytes(),
        f"{info}/licenses/copyright": (ROOT / "deploy/debian/copyright").read_bytes(),
        f"{info}/METADATA": METADATA.format(version=version, licences=licences).encode(),
        f"{info}/WHEEL": WHEEL.encode(),
        f"{info}/entry_points.txt": b"[console_scripts]\nmeshnode = meshnode_launcher:main\n",
    }
    files[f"{info}/RECORD"] = record(files, f"{info}/RECORD")
    wheel = pathlib.Path(output, f"meshnode-{version}-{TAG}.whl")
    with zipfile.ZipFile(wheel, "w") as archive:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name, time.gmtime(max(int(seconds), EARLIEST_SECONDS))[:6])
            entry.external_attr = (stat.S_IFREG | (0o755 if name == executable else 0o644)) << 16
            archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
    print(wheel.name)


if __name__ == "__main__":
    main()
