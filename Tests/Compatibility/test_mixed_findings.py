"""The release records a server's words. A current node does not show them."""

import contextlib

from testkit.inference.server_stand_in import StandIn, chunk
from testkit.processes import wait_for
from testkit.rigs.job_sites import SECONDS, Federation
from testkit.rigs.lone_node import entry

SECRET = "Quokka7731"


def test_what_a_released_node_quotes_is_not_shown(released, tmp_path):
    with contextlib.closing(StandIn()) as server, Federation(tmp_path, None, [], [entry(server)], []) as sites:
        server.script = lambda handler, _: handler.events([chunk("One"), {"error": {"message": SECRET}}])
        old = sites.add("a", "n2", program=released)
        answer = wait_for("a stream", lambda: (answer := old.ask(stream=True)).is_success and answer, SECONDS)
        assert SECRET in answer.text
        request = f"/mesh/requests/{answer.headers['x-request-id']}"
        wait_for("the release has it", lambda: SECRET in str(old.read(request)), SECONDS)
        wait_for("c knows of the failure", lambda: sites.c.read("/mesh/health")["outcomes"], SECONDS)
        wait_for("b gets the receipt", lambda: any(part["receipt"] for part in sites.b.read(request)["parts"]), SECONDS)
        assert SECRET not in f"{sites.c.read('/mesh/health')} {sites.b.read(request)}"
