"""The reference and the help texts say all that they should, and what they say holds."""

import re

from harness import run
from pages import PAGES

COMMANDS_PAGE = PAGES["docs/reference/commands.md"].text
#: Each command's section of the reference, by the command's name.
SECTIONS = dict(re.findall(r"^## ([a-z][\w -]*)\n(.*?)(?=^## |\Z)", COMMANDS_PAGE, re.MULTILINE | re.DOTALL))


def plain(text: str) -> str:
    """The words of a help text or a page, without line breaks and Markdown's marks."""
    return " ".join(re.sub(r"[\\`|]", "", text).replace("&lt;", "<").split())


def test_the_reference_has_all_of_each_help_text():
    """A fresh page can still be incomplete: the generator may drop what the program wraps onto further lines."""
    common = COMMANDS_PAGE.partition("\n## Common options")[2].partition("\n## ")[0]
    missing = []
    for command, section in SECTIONS.items():
        summary = re.search(rf"^\| \[{command}\].*", COMMANDS_PAGE, re.MULTILINE)[0]
        page = plain(summary + section + common)
        labels = rf"^(meshnode {command}: |Usage: meshnode |Arguments:|Options:|  --help .*|Commands:\n(?: .*\n)+)"
        text = re.sub(labels, "", run("help", *command.split()).stdout, flags=re.MULTILINE)
        # Paragraphs, and rows with their continuation lines.
        parts = map(plain, re.split(r"\n\n|\n  (?! )", text))
        missing += [f"{command}: {part}" for part in parts if part not in page]
    assert len(SECTIONS) > 50
    assert not missing, "\n".join(missing)
