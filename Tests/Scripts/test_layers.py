"""The rules of docs/internals/architecture.md that the compiler does not check."""

import pathlib
import re

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]
SOURCES = ROOT / "Sources"
ROUTING = SOURCES / "Routing"
DECLARATION = r"^(?:public |package )?(?:final )?(?:class|struct|enum|protocol|actor|func) (\w+)"
CAPABILITIES = re.findall(r'capability\("(\w+)"', (ROOT / "Package.swift").read_text())


def find(pattern, folder):
    """The matches in a folder's Swift code, without its comments and plain strings."""
    code = "".join(path.read_text() for path in folder.rglob("*.swift"))
    assert code, f"{folder} has no Swift code"
    return set(re.findall(pattern, re.sub(r'"[^"\\\n]*"|//.*', "", code), re.MULTILINE))


def documented_rows():
    """The row of each folder of Routing in the manual's table, counted from the top."""
    table = (ROOT / "docs/internals/architecture.md").read_text().split("| Folders | Contents |\n")[1].split("\n\n")[0]
    return {folder: row for row, line in enumerate(table.splitlines())
            for folder in re.findall(r"`(\w+)`", line.split("|")[1])}


ROWS = documented_rows()


def test_the_manual_lists_every_folder_of_routing():
    assert set(ROWS) == {path.name for path in ROUTING.iterdir()}


@pytest.mark.parametrize("folder", ROWS)
def test_a_folder_of_routing_names_only_what_is_below_it(folder):
    used = find(r"(?<![\w.])\w+", ROUTING / folder)
    for other, row in ROWS.items():
        if other != folder and row <= ROWS[folder]:
            assert not used & find(DECLARATION, ROUTING / other), f"{folder} uses {other}"


@pytest.mark.parametrize("module", ["Routing", "Selection", "LocalModels", "Dialects", "Backends/Servers"])
def test_only_profiles_name_a_kind_of_server(module):
    kinds = r"(?i)vllm|sglang|llama|litellm|tensorrt|lm ?studio|first ?gateway"
    for path in (SOURCES / module).rglob("*.swift"):
        assert not re.findall(kinds, re.sub(r"//.*", "", path.read_text())), path


def test_the_mesh_port_has_nothing_that_sends_to_other_nodes():
    assert not find(r"\b(?:Forwarder|PeerClient)\b", ROUTING / "MeshPort")


@pytest.mark.parametrize("name", ["Router", "Forwarder", "LocalRunner", "MeshState", "RequestRecorder"])
def test_a_central_type_is_extended_only_in_files_of_its_name(name):
    extending = [path for path in SOURCES.rglob("*.swift") if re.search(rf"\nextension {name}\b", path.read_text())]
    assert [path for path in extending if path.stem.split("+")[0] != name] == []


# SwiftPM lets a module import any other that happens to be built before it.
@pytest.mark.parametrize(("module", "forbidden"), [
    ("Selection", {"Transport", "Routing", "Glibc", "CLinux"}),
    ("Simulation", {"Routing"}),
    ("Configuration", {"API", "Routing"}),
    *((module, {"Client", *CAPABILITIES}) for module in ["NodeCore", *CAPABILITIES])])
def test_a_module_keeps_to_its_layer(module, forbidden):
    assert not find(r"^import (\w+)", SOURCES / module) & forbidden
