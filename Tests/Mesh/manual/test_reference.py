"""The reference and the help texts say all that they should, and what they say holds."""

import json
import pathlib
import re
import shutil
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator

import pytest

from testkit.certificates import Authority
from testkit.manual.pages import PAGES
from testkit.manual.source_text import SourceText
from testkit.rigs.harness import PROGRAM, ROOT, Mesh, run
from testkit.rigs.nodes import write_configuration

COMMANDS_PAGE = PAGES["docs/reference/commands.md"].text
#: Each command's section of the reference, by the command's name.
SECTIONS = dict(re.findall(r"^## ([a-z][\w -]*)\n(.*?)(?=^## |\Z)", COMMANDS_PAGE, re.MULTILINE | re.DOTALL))


def plain(text: str) -> str:
    """The words of a help text or a page, without line breaks and Markdown's marks."""
    text = re.sub(r"\[([^][]+)\]\(\.\./[\w/-]+\.md\)", r'"\1" in the manual', text)
    return " ".join(re.sub(r"[\\`|]", "", text).replace("&lt;", "<").split())


def test_the_reference_has_all_of_each_help_text():
    """A fresh page can still be incomplete: the generator may drop what the program wraps onto further lines."""
    common = COMMANDS_PAGE.partition("\n## Common options")[2].partition(f"\n## {next(iter(SECTIONS))}\n")[0]
    missing = []
    for command, section in SECTIONS.items():
        referred = [row for other, names in re.findall(r"^As for \[(.*?)\](.*)", section, re.MULTILINE)
                    for row in SECTIONS[other].splitlines() if row.startswith("| `") and row.split()[1] in names]
        page = plain("\n".join([command, section, common, *referred])).lower()
        labels = rf"^(meshnode {command}: |Usage: meshnode |Arguments:|Options:|  --help .*|Commands:\n(?: .*\n)+)"
        text = re.sub(labels, "", run("help", *command.split()).stdout, flags=re.MULTILINE)
        # Paragraphs, and rows with their continuation lines.
        parts = map(plain, re.split(r"\n\n|\n  (?! )", text.replace("[OPTIONS]", "")))
        missing += [f"{command}: {part}" for part in parts if part.lower() not in page]
    assert len(SECTIONS) > 50
    assert not missing, "\n".join(missing)


@pytest.mark.parametrize("option", ["format", "encoding", "quotes", "repeated-headings"])
def test_help_lists_the_values_that_a_node_takes_for_a_table(openapi: dict, option: str):
    """The command's lists are copies, because it cannot import the node's code."""
    body = openapi["paths"]["/v1/batches"]["post"]["requestBody"]["content"]["application/json"]["schema"]
    field = json.dumps(body["properties"]["table"]).partition(f'"{option.replace("-", "_")}": ')[2]
    taken = json.loads(re.findall(r'"enum": (\[.*?\])', field)[0])
    row = re.findall(rf"^  --{option} .*(?:\n   .*)*", run("help", "batch", "submit").stdout, re.MULTILINE)[0]
    assert sorted(plain(row).partition("; values: ")[2].split(", ")) == sorted(taken)


# Where the manual is

def test_each_page_that_a_message_names_has_that_title():
    titles = re.findall(r'case \w+ = "(.*)"', (ROOT / "Sources/Platform/Base/ManualPage.swift").read_text())
    headings = [page.text.partition("\n")[0] for name, page in PAGES.items() if name.startswith("docs/")]
    assert titles and not [title for title in titles if headings.count(f"# {title}") != 1]


def test_no_message_names_a_file_of_the_source():
    """An installed program has no such file. Name a page of the manual with `ManualPage`."""
    literals = SourceText(list((ROOT / "Sources").rglob("*.swift"))).literals
    named = {text for text in literals if re.search(r"(?<![\w/])(docs|deploy|scripts|topology)/", text)}
    # The demo names its script only if it has found it. The other text is hashed, and must never change.
    assert [text for text in named if "scripts/real-llm" not in text] == ["How much may be whose: docs/usage.md."]


@pytest.mark.parametrize("folder", ["bin", "libexec/meshnode"])
def test_help_says_where_the_manual_is(tmp_path: pathlib.Path, folder: str):
    program, link = tmp_path / "prefix" / folder / "meshnode", tmp_path / "link"
    manual = tmp_path / "prefix/share/doc/meshnode"
    program.parent.mkdir(parents=True)
    manual.mkdir(parents=True)
    shutil.copy(PROGRAM, program)
    link.symlink_to(program)
    assert "The manual is the folder docs of MeshNode's source." in subprocess.check_output([link, "--help"], text=True)
    (manual / "README.md").touch()
    assert f"The manual is in {manual.resolve()}." in subprocess.check_output([link, "--help"], text=True)


# Roles

#: What a command needs before it calls the node.
ARGUMENTS = {
    "route": "m", "why": "req_0", "pin": "m", "stop": "m", "probe": "m", "variant": "m 0a1b2c3d4e5f",
    "jobs log": "1", "jobs cancel": "1", "jobs attach": "m",
    "block": "user bob --reason test", "unblock": "user bob", "isolate": "--reason test", "purge": "--user bob",
    "users add": "ann", "users link": "ann", "users remove": "ann", "keys extend": "ann",
    "top": "--once", "usage report": "--month 2026-12",
    "federation invite": "guest", "federation reach": "127.0.0.1:9", "federation revoke": "guest --reason test",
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


# Routes

API_PAGE = PAGES["docs/reference/api.md"].text


def generate(script: str, document: object, *arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, ROOT / "scripts" / script, *arguments], input=json.dumps(document),
                          capture_output=True, text=True, timeout=60)


@pytest.fixture
def openapi(mesh: Mesh) -> dict:
    with urllib.request.urlopen(f"{mesh.node('alpha').api}/openapi.json", timeout=30) as response:
        return json.load(response)


def test_every_route_can_be_found_by_its_path(openapi: dict):
    routes = {(method.upper(), path) for path, item in openapi["paths"].items() for method in item}
    assert set(re.findall(r"`([A-Z]+) (/[^\s`]*)`", API_PAGE)) == routes


def test_a_new_route_without_a_role_is_not_called_public(openapi: dict):
    openapi["paths"]["/new"] = {"get": {**openapi["paths"]["/healthz"]["get"], "operationId": "new"}}
    made = generate("api-docs", openapi, "/dev/stdin")
    assert made.returncode == 1 and "GET /new has no role" in made.stderr


@pytest.mark.parametrize(("prefix", "path"), [
    ("/resource_server/", "v1/models"), ("/federated/v1/", "models"), ("/deployments/", "alpha~m/v1/models")])
def test_firsts_routes_need_a_role_as_the_page_says(mesh: Mesh, openapi: dict, prefix: str, path: str):
    assert {"bearer": []} in openapi["paths"][prefix + "{path}"]["post"]["security"]
    section = API_PAGE.partition("\n## FIRST\n")[2].partition("\n## ")[0]
    assert "These routes need the role `user`." in section and f"### `GET {prefix}{{path}}`" in section
    with pytest.raises(urllib.error.HTTPError, match="401"):
        urllib.request.urlopen(mesh.node("alpha").api + prefix + path, timeout=30)


# Settings

@pytest.fixture
def fields() -> dict[str, dict]:
    return {field["field"]: field for field in json.loads(run("check", "--fields", "--json").stdout)}


def generator_errors(fields: dict[str, dict]) -> str:
    made = generate("configuration-docs", list(fields.values()))
    assert (made.returncode, made.stdout) == (1, "")
    return made.stderr


def test_the_reference_of_settings_is_up_to_date(fields: dict[str, dict]):
    """If not: `meshnode check --fields --json | scripts/configuration-docs >docs/reference/configuration.md`."""
    made = generate("configuration-docs", list(fields.values()))
    assert made.returncode == 0, made.stderr
    assert made.stdout == PAGES["docs/reference/configuration.md"].text


@pytest.mark.parametrize("like", ["loops", "models[].backend.endpointConfig"])
def test_a_field_without_a_meaning_is_named(fields: dict[str, dict], like: str):
    fields["limits.new"] = {**fields[like], "field": "limits.new"}
    assert "the field limits.new has no meaning" in generator_errors(fields)


@pytest.mark.parametrize("name", ["limits.connections", "quotas[].domains"])
def test_a_meaning_without_a_field_is_named(fields: dict[str, dict], name: str):
    del fields[name]
    assert f"the program has no field {name}:" in generator_errors(fields)


def test_fields_that_share_a_row_must_agree(fields: dict[str, dict]):
    fields["sharedJobs[].orphanSeconds"]["default"] = "30"
    assert "sharedJobs[].orphanSeconds differs from models[].backend.orphanSeconds" in generator_errors(fields)


def test_defaults_and_ranges_come_from_the_program(fields: dict[str, dict]):
    fields["limits.bodyBytes"].update(default="3145728", allowed="an integer from 1000 to 7516192768")
    assert "| 3 MiB | 1000 to 7 GiB |" in generate("configuration-docs", list(fields.values())).stdout


@pytest.mark.parametrize("name", ["evidenceBits", "lowestVersion", "highestVersion"])
def test_an_unlisted_gossip_field_is_refused(tmp_path: pathlib.Path, name: str):
    path = write_configuration(tmp_path, Authority("tests", tmp_path / "ca").issue("other", "o1"), "tests")
    path.write_text(f"{path.read_text().removesuffix('}')}, gossip: {{ {name}: 2 }}}}")
    checked = run("check", path)
    assert checked.returncode == 2 and f"gossip.{name}: unknown key" in checked.stderr, checked.stderr
