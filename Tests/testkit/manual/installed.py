"""Checks an installed manual: its links, and the examples that its pages name. It needs only Python's own library.

usage: python3 -m testkit.manual.installed PREFIX...
"""

import pathlib
import re
import sys

BLOCK = re.compile(r"^ *```.*?^ *```$", re.MULTILINE | re.DOTALL)
#: The target of an inline link, of a link's definition, or of a tag of HTML.
TARGET = re.compile(r'(?:\]\(|^\[[^]]+\]: +|\b(?:src|srcset|href)=")([^()"\s]+)', re.MULTILINE)
#: Capitals stand for any name, as in `topology/NAME.json5`.
EXAMPLE = re.compile(r"(?<![\w/.~-])(?:deploy|topology)/(?![\w/]*[A-Z]{4})[\w./*-]*\w")


def anchors(page: pathlib.Path) -> list[str]:
    """The names of the headings, as GitHub makes them."""
    headings = re.findall(r"^#+ +(.*?) *$", BLOCK.sub("", page.read_text()), re.MULTILINE)
    return [re.sub(r"\]\(.*?\)|[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings]


def broken_links(page: pathlib.Path, manual: pathlib.Path) -> list[str]:
    broken = []
    for link in TARGET.findall(BLOCK.sub("", page.read_text())):
        if re.match(r"\w+:", link):
            continue
        path, _, anchor = link.partition("#")
        target = (page.parent / path).resolve() if path else page
        if not (target.is_relative_to(manual) and target.exists()) or (anchor and anchor not in anchors(target)):
            broken.append(link)
    return broken


def faults(prefix: pathlib.Path) -> list[str]:
    manual = prefix.resolve() / "share/doc/meshnode"
    found = [f"there is no {name}" for name in ("README.md", "docs/README.md") if not (manual / name).is_file()]
    for page in sorted(manual.rglob("*.md")):
        missing = broken_links(page, manual)
        if page.is_relative_to(manual / "docs"):
            missing += [name for name in EXAMPLE.findall(page.read_text()) if not any(manual.glob(name))]
        found += [f"{page.relative_to(manual)}: there is no {name}" for name in missing]
    return found


if __name__ == "__main__":
    sys.exit("\n".join(f"{name}: {fault}" for name in sys.argv[1:] for fault in faults(pathlib.Path(name))) or None)
