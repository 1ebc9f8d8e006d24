"""Builds the manual's website from the Markdown in docs, with the README as its front page. scripts/docs runs this.

    build.py PROJECT OUTPUT    writes OUTPUT/site

The pages link to other files of the project, such as example configurations. The website gets a copy of each.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).parent
ICON = HERE / "../../Sources/Core/Console/Page/icon.svg"
#: A code block, which stays as it is, or the path of a relative link.
BLOCK_OR_LINK = re.compile(r"^ *```.*?^ *```$|(?<=\]\()(?P<path>[^():#\s]+)(?=[)#])", re.MULTILINE | re.DOTALL)
INDEX_ENTRY = re.compile(r"^- \[(.+?)\]\((.+?)\)", re.MULTILINE)
#: Other files get the suffix .txt, so that browsers show them.
SHOWN_SUFFIXES = (".md", ".png", ".svg")
FRONT_PAGE = "README.md"
#: The website's name for docs/README.md.
CONTENTS_PAGE = "contents.md"


class Pages:
    """The folder that the generator reads."""

    def __init__(self, project: Path, folder: Path) -> None:
        self.project = project
        self.docs = project / "docs"
        self.folder = folder
        self.copies: dict[Path, Path] = {}

    def add(self, source: Path) -> Path:
        """Copies a file and all that it links to. Returns the copy."""
        if source in self.copies:
            return self.copies[source]
        copy = self.folder / self.name_of(source)
        self.copies[source] = copy
        copy.parent.mkdir(parents=True, exist_ok=True)
        if source.suffix == ".md":
            text = BLOCK_OR_LINK.sub(lambda found: self.follow(found, source), source.read_text("utf-8"))
            # In a table, GitHub wants a bar escaped even in code. Python-Markdown would show that backslash.
            text = re.sub(r"(?m)^\|.*", lambda row: unescape_bars_in_code(row[0]), text)
            copy.write_text(text, "utf-8")
        else:
            shutil.copyfile(source, copy)
        return copy

    def name_of(self, source: Path) -> str:
        if source == self.project / "README.md":
            return FRONT_PAGE
        if source == self.docs / "README.md":
            return CONTENTS_PAGE
        if source.is_relative_to(self.docs):
            return str(source.relative_to(self.docs))
        suffix = "" if source.suffix in SHOWN_SUFFIXES else ".txt"
        return f"project/{source.relative_to(self.project)}{suffix}"

    def follow(self, found: re.Match[str], page: Path) -> str:
        """Adds the target of a link, and returns the link's path on the website."""
        if found["path"] is None:
            return found[0]
        target = (page.parent / found["path"]).resolve()
        if not target.is_file() or not target.is_relative_to(self.project):
            sys.exit(f"{page.relative_to(self.project)} links to {found['path']}, which is not a file of the project")
        return os.path.relpath(self.add(target), self.copies[page].parent)


def unescape_bars_in_code(row: str) -> str:
    return re.sub(r"`[^`]+`", lambda code: code[0].replace(r"\|", "|"), row)


def navigation(index: str) -> list[dict[str, object]]:
    """The sidebar: a section for each heading of the index, with the pages that are listed under it."""
    sections: list[dict[str, object]] = [{"Overview": FRONT_PAGE}, {"Contents": CONTENTS_PAGE}]
    for section in index.split("\n## ")[1:]:
        heading, _, text = section.partition("\n")
        sections.append({heading: [{title: path} for title, path in INDEX_ENTRY.findall(text)]})
    return sections


def unlisted_pages(docs: Path, index: str) -> list[str]:
    listed = {"README.md", *(path for _, path in INDEX_ENTRY.findall(index))}
    return sorted({str(page.relative_to(docs)) for page in docs.rglob("*.md")} - listed)


def build(project: Path, output: Path) -> int:
    pages = Pages(project, output / "pages")
    shutil.rmtree(pages.folder, ignore_errors=True)
    pages.add(project / "README.md")
    index = pages.add(pages.docs / "README.md").read_text("utf-8")
    if unlisted := unlisted_pages(pages.docs, index):
        sys.exit(f"add these pages to docs/README.md: {', '.join(unlisted)}")
    for asset in (HERE / "style.css", HERE / "script.js", ICON):
        shutil.copy(asset, pages.folder)
    settings = output / "zensical.yml"
    settings.write_text(f"{(HERE / 'zensical.yml').read_text()}nav: {json.dumps(navigation(index))}\n")
    return subprocess.call([sys.executable, "-m", "zensical", "build", "--clean", "--strict", "-f", settings])


if __name__ == "__main__":
    sys.exit(build(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve()))
