"""What `meshnode jobs` makes of a node's listing."""

import contextlib
import json

from testkit.rigs.harness import run
from testkit.stand_ins.servers import JSONHandler, LoopbackServer


def test_a_wait_that_has_just_begun_has_a_duration():
    waiting = [{"model": "a", "waitedSeconds": 12, "reason": "it is next"}, {"model": "b", "waitedSeconds": 0}]
    shared = {"name": "gpus", "scheduler": "local", "wanted": 1, "max": 1, "gpus": 1, "pausedSeconds": 0, "jobs": [],
              "problems": [], "turns": [], "waiting": waiting}

    class Node(JSONHandler):
        def do_GET(self):
            self.send("application/json", json.dumps({"models": [], "sharedJobs": [shared]}).encode())

    with contextlib.closing(LoopbackServer(Node)) as node:
        lines = run("jobs", "--node", f"http://127.0.0.1:{node.port}", token="any").stdout.splitlines()
    assert lines[1:] == ["  a has waited 12 s: it is next", "  b has waited less than 1 s"]
