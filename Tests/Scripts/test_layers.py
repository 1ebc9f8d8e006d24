"""The rules of docs/internals/architecture.md that the compiler does not check."""

import pathlib
import re

import pytest

ROOT = pathlib.Path(__file__).resolve().parents[2]
SOURCES = ROOT / "Sources"
ROUTING = SOURCES / "Routing"
DECLARATION = r"^(?:public |package )?(?:final )?(?:class|struct|enum|protocol|actor|func) (\w+)"
MANUAL = (ROOT / "docs/internals/architecture.md").read_text()
AT_THE_TOP = {"MeshNode", "API", "Routing", "Gossip"}
#: What a command must not wait for in a build, unless it runs a node.
REQUEST_PATH = {"API", "Routing", "LocalModels", "NodeCore"}


def find(pattern, folder):
    """The matches in a folder's Swift code, without its comments and plain strings."""
    code = "".join(path.read_text() for path in folder.rglob("*.swift"))
    assert code, f"{folder} has no Swift code"
    return set(re.findall(pattern, re.sub(r'"[^"\\\n]*"|//.*', "", code), re.MULTILINE))


def documented_rows():
    """The row of each folder of Routing in the manual's table, counted from the top."""
    table = MANUAL.split("| Folders | Contents |\n")[1].split("\n\n")[0]
    return {folder: row for row, line in enumerate(table.splitlines())
            for folder in re.findall(r"`(\w+)`", line.split("|")[1])}


def documented_layers():
    """The layer of each module in the manual's table, from the top down."""
    layers = {}
    layer = None
    for line in MANUAL.split("| Layer | Module | Contents |\n")[1].split("\n\n")[0].splitlines()[1:]:
        cells = [cell.strip(" `") for cell in line.split("|")]
        layer = cells[1] or layer
        layers[cells[2]] = layer
    return layers


def folders_of_modules():
    """By module. A capability's settings are a module of their own."""
    folders = {name: SOURCES / name for name in AT_THE_TOP}
    folders |= {path.name: path for path in SOURCES.glob("*/*") if path.parent.name not in AT_THE_TOP}
    return folders | {f"{path.parent.name}Settings": path for path in SOURCES.glob("Capabilities/*/Settings")}


def imports_of_modules():
    """What each module imports of the others. SwiftPM lets it import any that happens to be built before it."""
    modules_by_folder = {folder: module for module, folder in FOLDERS.items()}
    imports = {module: set() for module in FOLDERS}
    for path in SOURCES.rglob("*.swift"):
        module = next(modules_by_folder[parent] for parent in path.parents if parent in modules_by_folder)
        imports[module] |= set(re.findall(r"^(?:@?\w+ )*import (?:\w+ )?(\w+)", path.read_text(), re.MULTILINE))
    return imports


ROWS = documented_rows()
LAYERS = documented_layers()
FOLDERS = folders_of_modules()
IMPORTS = imports_of_modules()


def capability_of(module):
    """The capability that a module is, or whose settings it has; None for any other module."""
    name = module.removesuffix("Settings")
    return name if LAYERS.get(name) == "Capabilities" else None


def depth_of(module):
    return list(dict.fromkeys(LAYERS.values())).index(LAYERS[capability_of(module) or module])


def reached_from(module, imports):
    """All that a module imports, also by way of others."""
    reached = set()
    pending = [module]
    while pending:
        new = imports.get(pending.pop(), set()) - reached
        reached |= new
        pending += new
    return reached


def forbidden_to(module):
    """The modules that one must not reach, although they are not in a layer above it."""
    if module == "Selection":
        return {"Transport"}
    if LAYERS.get(module) == "Commands":
        return set() if module == "DiagnosticCommands" else REQUEST_PATH
    if module == "Configuration":
        return REQUEST_PATH
    if capability := capability_of(module):
        others = {other for other in FOLDERS if capability_of(other) not in (None, capability)}
        return others if module == capability else others | REQUEST_PATH
    return set()


def violations(imports):
    """Pairs of a module and one that it must not use."""
    found = set()
    for module in FOLDERS:
        above = {other for other in FOLDERS if depth_of(other) < depth_of(module)}
        found |= {(module, other) for other in reached_from(module, imports) & (above | forbidden_to(module))}
    return found


def test_the_manual_lists_every_module_in_the_layer_of_its_folder():
    assert set(LAYERS) == {module for module in FOLDERS if capability_of(module) in (None, module)}
    for module in LAYERS.keys() - AT_THE_TOP:
        assert FOLDERS[module].parent.name == LAYERS[module], module


def test_every_module_keeps_to_its_layer():
    assert violations(IMPORTS) == set()


@pytest.mark.parametrize(("module", "imported"), [
    ("Schedulers", "Backends"),
    ("Usage", "BatchesSettings"),
    ("Batches", "ClientCommands"),
    ("NodeCore", "Schedulers"),
    ("Simulation", "Routing"),
    ("Transport", "Gossip"),
    ("Selection", "Transport"),
    ("Configuration", "API"),
    ("ModelCommands", "LocalModels"),
    ("QuotasSettings", "Routing"),
])
def test_a_planted_import_is_found(module, imported):
    assert (module, imported) in violations(IMPORTS | {module: IMPORTS[module] | {imported}})


def test_a_command_cannot_reach_routing_by_way_of_another_module():
    assert ("ClientCommands", "Routing") in violations(IMPORTS | {"Findings": {"Routing"}})


def test_selection_makes_no_system_call():
    assert not IMPORTS["Selection"] & {"Glibc", "CLinux"}


def test_the_manual_lists_every_folder_of_routing():
    assert set(ROWS) == {path.name for path in ROUTING.iterdir()}


@pytest.mark.parametrize("folder", ROWS)
def test_a_folder_of_routing_names_only_what_is_below_it(folder):
    used = find(r"(?<![\w.])\w+", ROUTING / folder)
    for other, row in ROWS.items():
        if other != folder and row <= ROWS[folder]:
            assert not used & find(DECLARATION, ROUTING / other), f"{folder} uses {other}"


@pytest.mark.parametrize("folder", [
    ROUTING, FOLDERS["Selection"], FOLDERS["LocalModels"], FOLDERS["Dialects"], FOLDERS["Backends"] / "Servers",
], ids=lambda folder: folder.name)
def test_only_profiles_name_a_kind_of_server(folder):
    kinds = r"(?i)vllm|sglang|llama|litellm|tensorrt|lm ?studio|first ?gateway"
    paths = list(folder.rglob("*.swift"))
    assert paths, f"{folder} has no Swift code"
    for path in paths:
        assert not re.findall(kinds, re.sub(r"//.*", "", path.read_text())), path


def test_the_mesh_port_has_nothing_that_sends_to_other_nodes():
    assert not find(r"\b(?:Forwarder|PeerClient)\b", ROUTING / "MeshPort")


@pytest.mark.parametrize("name", ["Router", "Forwarder", "LocalRunner", "MeshState", "RequestRecorder"])
def test_a_central_type_is_extended_only_in_files_of_its_name(name):
    extending = [path for path in SOURCES.rglob("*.swift") if re.search(rf"\nextension {name}\b", path.read_text())]
    assert [path for path in extending if path.stem.split("+")[0] != name] == []
