"""A link that a release has set up and used carries requests again, whichever federation is upgraded first."""

import contextlib
import json
import pathlib
from collections.abc import Iterator

import pytest
from heritage import Node, question
from releases import LAST_RELEASE, since
from stored_state import SECONDS, Restored, listening_address, one, restored
from write_link import FOLDER, LINKED_MODEL, OWN_MODEL

from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM


@pytest.fixture
def node(release: str, tmp_path: pathlib.Path) -> Iterator[Restored]:
    with restored(release, tmp_path) as running:
        yield running


@pytest.fixture
def south(node: Restored) -> Iterator[Node]:
    """The other federation's node on its own old state, not started. Only its addresses are new."""
    configuration = node.folder.parent / FOLDER / "node.json5"
    settings = json.loads(configuration.read_text())
    settings["listen"] = {"api": f"127.0.0.1:{free_port()}", "mesh": node.gateway}
    settings["links"][0]["gateways"] = [listening_address(node.folder / "node.json5", "mesh")]
    for model in settings["models"]:
        model["backend"]["url"] = f"http://127.0.0.1:{node.server.port}/v1"
    configuration.write_text(json.dumps(settings))
    with contextlib.closing(Node("delta", configuration)) as member:
        member.environment = node.environment
        yield member


def expect_working_link(node: Restored, south: Node) -> None:
    node.await_ready()
    answer = wait_for("south answers", lambda: node.post(
        "/v1/chat/completions", "bob", question(LINKED_MODEL)).raise_for_status(), SECONDS)
    assert answer.headers["x-mesh-site"] == "south:delta"
    answer = wait_for("south is answered", lambda: south.infer("bob", OWN_MODEL).raise_for_status(), SECONDS)
    assert answer.headers["x-mesh-site"] == "heritage:site-a"

    # Both have more models than they offer.
    assert "unoffered" not in [model["id"] for model in node.read("/mesh/catalog")["models"]]
    assert {model["id"] for model in south.ask("olga", "/mesh/catalog")["models"]} == {
        OWN_MODEL, LINKED_MODEL, "unoffered"}

    def expect_old_and_new_request(scope: str, model: str) -> dict:
        rows = node.read(f"/mesh/usage?by=peer,model&scope={scope}")["rows"]
        stored = one(node.made["usageByPeer"][scope], peer="south:delta/d1", model=model)
        return one(rows, peer=stored["peer"], model=model, requests=stored["requests"] + 1)

    wait_for("the accounts go on", lambda: expect_old_and_new_request("entered", LINKED_MODEL), SECONDS)
    wait_for("the accounts go on", lambda: expect_old_and_new_request("served", OWN_MODEL), SECONDS)


@pytest.mark.parametrize("release", since("5c14c2cd"))
def test_both_federations_are_upgraded(node: Restored, south: Node):
    south.start(PROGRAM)
    expect_working_link(node, south)


@pytest.mark.parametrize("release", [LAST_RELEASE])
def test_the_other_federation_still_runs_the_release(released: pathlib.Path, node: Restored, south: Node):
    south.start(released)
    expect_working_link(node, south)
