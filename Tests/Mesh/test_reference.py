"""The reference and the help texts say all that they should, and what they say holds."""

import json
import pathlib
import re
from collections.abc import Iterator

import pytest

from testkit.certificates import Authority
from testkit.manual.pages import PAGES
from testkit.rigs.harness import Mesh, run
from testkit.rigs.nodes import write_configuration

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


# Roles

#: What a command needs before it calls the node.
ARGUMENTS = {
    "route": "m", "why": "req_0", "pin": "m", "probe": "m", "jobs log": "1", "jobs cancel": "1", "jobs attach": "m",
    "block": "user bob --reason test", "unblock": "user bob", "isolate": "--reason test", "purge": "--user bob",
    "users add": "ann", "users link": "ann", "users remove": "ann", "keys extend": "ann",
    "top": "--once", "usage report": "--month 2026-12",
    "federation invite": "guest", "federation revoke": "guest --reason test",
}
#: These read the federation's keys before they call the node.
NEED_FILES = {"federation rollover", "federation site-root"}
ROLES = {command: found[1] for command, section in SECTIONS.items()
         if (found := re.search(r"Needs the role (\w+)", plain(section))) and command not in NEED_FILES}


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    folder = tmp_path_factory.mktemp("roles")
    site = {"site": "alpha", "models": [{"id": "m", "backend": {"kind": "simulated"}}]}
    (folder / "roles.json5").write_text(json.dumps({"federation": "tests-roles", "sites": [site]}))
    with Mesh(folder / "roles.json5", folder) as started:
        yield started


def complaint(mesh: Mesh, command: str, role: str) -> str:
    words = [*command.split(), *ARGUMENTS.get(command, "").split(), "--node", mesh.node("alpha").api]
    return run(*words, token=mesh.tokens[role]).stderr


@pytest.mark.parametrize(("command", "role"), ROLES.items())
def test_a_command_needs_the_role_that_its_help_names(mesh: Mesh, command: str, role: str):
    assert f"role {role}" in complaint(mesh, command, {"viewer": "user", "operator": "viewer"}[role])
    if role == "viewer":
        assert "role" not in complaint(mesh, command, "viewer")


# Gossip's settings

def test_the_reference_lists_only_gossip_fields_that_it_explains():
    explained = PAGES["docs/reference/configuration.md"].text.partition("\n## `gossip`")[2]
    listed = re.findall(r"^\| `gossip\.(\w+)`", PAGES["docs/reference/fields.md"].text, re.MULTILINE)
    assert listed
    assert not [name for name in listed if f"`{name}`" not in explained]


@pytest.mark.parametrize(("value", "status", "message"), [(20, 0, ""), (0, 2, "gossip.evidenceBits: found 0")])
def test_an_unlisted_gossip_field_is_still_read(tmp_path: pathlib.Path, value: int, status: int, message: str):
    assert "gossip.evidenceBits" not in run("check", "--fields").stdout
    path = write_configuration(tmp_path, Authority("tests", tmp_path / "ca").issue("other", "o1"), "tests")
    path.write_text(f"{path.read_text().removesuffix('}')}, gossip: {{ evidenceBits: {value} }}}}")
    checked = run("check", path)
    assert checked.returncode == status and message in checked.stderr, checked.stderr
