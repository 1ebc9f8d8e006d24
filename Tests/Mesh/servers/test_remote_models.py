"""Ollama passes the requests for some models on to another host. Only it knows which."""

import json
from collections.abc import Iterator

import pytest

from testkit.processes import wait_for
from testkit.rigs.lone_node import SECONDS, LoneNode, lone_node
from testkit.rigs.nodes import TOKENS

USER = TOKENS["user"]
DATA = {"classes": {"phi": {"paths": ["onSite"]}}}
LABEL = {"Mesh-Data-Class": "phi"}


@pytest.fixture
def node(tmp_path) -> Iterator[LoneNode]:
    with lone_node(tmp_path, "ollama", data=DATA, models=[]) as node:
        node.server.cards = [{"id": "word-cloud:latest"}, {"id": "coder:latest"}]
        yield node


def entry(node: LoneNode, **name: str) -> dict:
    return {**name, "backend": {"kind": "openai", "url": node.server.url}, "dataClasses": ["phi"]}


def await_paths(node: LoneNode, expected: dict[str, list[str]]) -> None:
    def paths() -> dict[str, list[str]]:
        sites = {model["id"]: model["sites"][0] for model in node.read("/v1/models")["data"]}
        return {name: site["data_paths"] for name, site in sites.items() if site["state"] != "unknown"}

    wait_for(f"the paths are {expected}", lambda: paths() == expected, SECONDS)


@pytest.mark.parametrize("failing", [set(), {"/api/tags"}], ids=["listed", "shown"])
def test_it_is_not_discovered(node: LoneNode, failing: set[str]):
    node.server.failing = failing
    node.server.remote = {"coder"}
    node.configure(models=[entry(node, discover="*")])
    await_paths(node, {"word-cloud:latest": ["onSite"]})
    node.server.remote = {"word-cloud"}
    await_paths(node, {"coder:latest": ["onSite"]})
    assert node.chat(USER, "coder", LABEL).status_code == 200


def test_an_entry_has_the_path_that_the_server_reports(node: LoneNode):
    node.server.failing = {"/api/tags", "/api/show"}
    node.configure(models=[entry(node, id="coder")])
    await_paths(node, {"coder": []})
    assert node.chat(USER, "coder", LABEL).status_code == 403
    node.server.remote = {"coder"}
    node.server.failing = set()
    await_paths(node, {"coder": ["peer"]})
    assert node.chat(USER, "coder", LABEL).status_code == 403 and node.server.generated == []
    assert node.chat(USER, "coder").status_code == 200
    assert node.log.count("requests for coder on to another host") == 1
    node.server.remote = set()
    await_paths(node, {"coder": ["onSite"]})
    assert node.chat(USER, "coder", LABEL).status_code == 200


def test_a_model_that_is_replaced_between_two_polls(node: LoneNode):
    settings = {"models": [entry(node, id="coder")], "health": {"intervalSeconds": 300}}
    node.server.loads = ["coder:latest"]
    node.path.write_text(json.dumps(json.loads(node.path.read_text()) | settings))
    node.restart()
    assert node.chat(USER, "coder", LABEL).status_code == 200
    node.server.remote = {"coder"}
    assert node.chat(USER, "coder", LABEL).json()["error"]["code"] == "data_policy_refused"
    node.server.failing = {"/api/show"}
    assert node.chat(USER, "coder", LABEL).status_code == 502
    assert len(node.server.generated) == 1
