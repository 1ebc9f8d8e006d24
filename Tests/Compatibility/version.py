"""The program's version, and every place of the repository that names it."""

import datetime
import email.utils
import pathlib
import re
from typing import NamedTuple

SOURCE = "Sources/Platform/OperatingSystem/Process.swift"
DECLARATION = r'(?<=static let text = ")\d+\.\d+\.\d+(?=")'
#: These name packages and images, as in `meshnode_0.4.0-1_amd64.deb`. Their other versions are history, and stay.
FILES_WITH_PACKAGE_NAMES = ("README.md", "docs/**/*.md", "deploy/**/*.yaml")
#: These say "version 0.4" or "MeshNode 0.4" of today's program.
FILES_WITH_SHORT_VERSION = ("README.md", "docs/assess/comparison.md")


class ReleaseError(Exception):
    """Its text is for the person who adds the release."""


class Version(NamedTuple):
    major: int
    minor: int
    patch: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"

    @property
    def short(self) -> str:
        return f"{self.major}.{self.minor}"

    @classmethod
    def parse(cls, text: str) -> "Version":
        if not re.fullmatch(r"[0-9]+\.[0-9]+\.[0-9]+", text):
            raise ReleaseError(f'invalid version "{text}": expected three numbers, such as 1.2.0')
        return cls(*map(int, text.split(".")))


def read_version(root: pathlib.Path) -> Version:
    found = re.search(DECLARATION, (root / SOURCE).read_text())
    if not found:
        raise ReleaseError(f"{SOURCE} declares no version: correct SOURCE in Tests/Compatibility/version.py")
    return Version.parse(found[0])


def raise_version(root: pathlib.Path, old: Version, new: Version, now: datetime.datetime) -> dict[pathlib.Path, str]:
    """Returns the new text of each file that changes, and writes nothing."""
    texts: dict[pathlib.Path, str] = {}

    def replace_all(path: pathlib.Path, pattern: str, replacement: str) -> int:
        text, count = re.subn(pattern, replacement, texts.get(path) or path.read_text(), flags=re.MULTILINE)
        if count:
            texts[path] = text
        return count

    def replace_required(name: str, what: str, pattern: str, replacement: str) -> None:
        count = replace_all(root / name, pattern, replacement)
        if count != 1:
            raise ReleaseError(f"{name} must have {what} once, but has it {count} times: correct that file")

    old_pattern = re.escape(str(old))
    replace_required(SOURCE, "the version", DECLARATION, str(new))
    replace_required(SOURCE, "the version's date", r'(?<=static let date = ")[\d-]+(?=")', now.date().isoformat())
    replace_required("CHANGELOG.md", f'the heading "## {old}"', f"^(?=## {old_pattern}$)", f"## {new}\n\n")
    entry = (f"meshnode ({new}-1) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n"
             f" -- \\g<maintainer>  {email.utils.format_datetime(now)}\n\n")
    replace_required("deploy/debian/changelog", f"a first entry for {old}",
                     rf"\A(?=meshnode \({old_pattern}-(?:.*\n)+? -- (?P<maintainer>.*>))", entry)
    for files in FILES_WITH_PACKAGE_NAMES:
        for path in sorted(root.glob(files)):
            replace_all(path, rf"(?<=meshnode[-_:]){old_pattern}(?!\d)", str(new))
    for name in FILES_WITH_SHORT_VERSION:
        replace_all(root / name, rf"\b(version|MeshNode) {re.escape(old.short)}(?!\.?\d)", rf"\1 {new.short}")
    return texts
