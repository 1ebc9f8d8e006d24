"""The part of `write_state.py` that links `heritage` with another federation, for `test_stored_link.py`."""

import json
import pathlib
import shutil

from heritage import MESH_ADDRESSES, SECONDS, TOKEN_HOLDERS, Node, backend, command, extend_certificate

from testkit.processes import free_port, wait_for

#: The folder of the other federation's only node. It is in the archive too.
FOLDER = pathlib.Path("linked")
#: The model that each side offers over the link.
OWN_MODEL, LINKED_MODEL = "northern", "southern"


def link(federation: str, gateway: str, offered: str) -> dict:
    return {"federation": federation, "caFile": f"{federation}.pem", "gateways": [gateway], "takes": ["*"],
            "offers": {"models": [offered]}}


def found(node_folder: pathlib.Path, server: str) -> dict:
    """Founds `south`, and exchanges the roots. Returns the entry for the `links` of the node in `node_folder`."""
    listen = {"api": f"127.0.0.1:{free_port()}", "mesh": MESH_ADDRESSES["delta"]}
    command("federation", "create", "south", "--site", "delta", "--node", "d1", "--node-directory", FOLDER,
            "--listen-api", listen["api"], "--listen-mesh", listen["mesh"], "--server", f"http://{server}/v1")
    extend_certificate(FOLDER, "south")
    shutil.copy(FOLDER / "ca.pem", node_folder / "south.pem")
    shutil.copy(node_folder / "ca.pem", FOLDER / "heritage.pem")
    (FOLDER / "node.json5").write_text(json.dumps({
        "federation": "south", "site": "delta", "node": "d1", "stateDirectory": "state", "listen": listen,
        "trust": {"caFile": "ca.pem", "certificateFile": "node.pem", "keyFile": "node.key"},
        "tokens": TOKEN_HOLDERS, "accounts": {"reconcileSeconds": 0.5},
        "models": [{"id": model, "backend": backend(server)} for model in (LINKED_MODEL, "unoffered")],
        "links": [link("heritage", MESH_ADDRESSES["site-a"], LINKED_MODEL)]}, indent=2))
    return link("south", listen["mesh"], OWN_MODEL)


def write_requests(node: Node, linked: Node) -> dict:
    """One request in each direction. Returns its part of made.json."""
    return {"linkRequests": {
        "entered": wait_for("south answers", lambda: node.request_id("bob", LINKED_MODEL), SECONDS),
        "served": wait_for("south is answered", lambda: linked.request_id("bob", OWN_MODEL), SECONDS)}}
