"""The project's pages as their readers have them: examples, what is to be typed, links and headings, each with its place."""

import dataclasses
import functools
import pathlib
import re

from testkit.rigs.harness import ROOT

BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
CODE = re.compile(r"`([^`]+)`")
LINK = re.compile(r"\[((?:[^\[\]]|\[[^\[\]]*\])*)\]\(([^()\s]+)\)")


@dataclasses.dataclass(frozen=True)
class Piece:
    """Something on a page; `place` is file and line."""

    place: str
    text: str
    language: str = ""

    @property
    def typed(self) -> list[tuple[int, str]]:
        """What of an example is to be typed, with its line in it: what follows a prompt, or everything where there is none."""
        # A line that ends with a backslash goes on with the next.
        lines = [(self.text.count("\n", 0, found.start()), found[0].replace("\\\n", ""))
                 for found in re.finditer(r"(?:.*\\\n)*.+", self.text)]
        after_prompt = [(number, line[2:]) for number, line in lines if line.startswith("$ ")]
        return after_prompt or lines


class Page:
    def __init__(self, path: pathlib.Path):
        self.name = str(path.relative_to(ROOT))
        self.path = path
        self.text = self.path.read_text()
        # Blank where the examples were, so that places stay what they are.
        self.prose = BLOCK.sub(lambda block: re.sub(r"[^\n]", " ", block[0]), self.text)
        self.examples = [Piece(self.place(found.start(2)), found[2], found[1]) for found in BLOCK.finditer(self.text)]
        self.links = [Piece(self.place(found.start()), found[2]) for found in LINK.finditer(self.prose)]

    def place(self, offset: int, more: int = 0) -> str:
        return f"{self.name}:{self.text.count(chr(10), 0, offset) + 1 + more}"

    def example(self, marker: str) -> Piece:
        """The one that contains a marker."""
        found = [example for example in self.examples if marker in example.text]
        assert len(found) == 1, f"{self.name} has {len(found)} examples with {marker!r}"
        return found[0]

    @functools.cached_property
    def typed(self) -> list[Piece]:
        """All that readers may type: lines of examples, and code in sentences."""
        lines = [Piece(self.place(found.start(2), number), line)
                 for found, example in zip(BLOCK.finditer(self.text), self.examples) for number, line in example.typed]
        return lines + [Piece(self.place(found.start()), " ".join(found[1].split())) for found in CODE.finditer(self.prose)]

    @functools.cached_property
    def anchors(self) -> list[str]:
        """The names of the headings, as GitHub makes them."""
        headings = re.findall(r"^#+ +(.*?) *$", self.prose, re.MULTILINE)
        return [re.sub(r"[^\w\- ]", "", LINK.sub(r"\1", heading).lower()).replace(" ", "-") for heading in headings]


# Of the changes the past ones are told too, whose commands may be gone.
PATHS = {*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), ROOT / "Benchmarks/README.md"} - {ROOT / "CHANGELOG.md"}
PAGES = {str(path.relative_to(ROOT)): Page(path) for path in sorted(PATHS)}
