"""Quotas that nodes keep together: they count one another over the mesh port, and say how limits stand."""

import json
import pathlib

from testkit.contracts.shapes import assert_shape, count, duration, flag, instant, text
from testkit.processes import wait_for
from testkit.rigs.harness import Mesh, Node

QUOTAS = {"at": instant, "quotas": [{
    "rule": text, "subject": text, "unit": text, "window": text, "limit": count, "remaining": count, "taken": count,
    "borrowed": count, "lent": count, "resetSeconds": duration, "shared": flag}]}
SECONDS = 20


def is_counted_by_all(mesh: Mesh, node: Node) -> bool:
    """Whether all other nodes have told this one that they count it. Before that it has no share of any limit."""
    file = pathlib.Path(node.state) / "quotas.json"
    members = json.loads(file.read_text())["members"] if file.exists() else []
    counting = {(member["node"]["site"], member["node"]["node"]) for member in members if member["countsUs"]}
    return counting == {(other.site, other.node) for other in mesh.nodes} - {(node.site, node.node)}


def test_every_node_is_counted_by_all_others(mesh: Mesh):
    for node in mesh.nodes:
        wait_for(f"all count {node.site}", lambda node=node: is_counted_by_all(mesh, node), SECONDS)
        assert (pathlib.Path(node.state) / "quotas.json").stat().st_mode & 0o077 == 0


def test_how_limits_stand(mesh: Mesh):
    for node in mesh.nodes:
        answer = mesh.get("/mesh/quotas", node=node)
        assert answer.status_code == 200, answer.text
        assert_shape(answer.json(), QUOTAS)
