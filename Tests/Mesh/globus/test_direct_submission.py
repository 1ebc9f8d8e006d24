"""An entry node submits to the endpoint of a site whose node is down, by that site's settings."""

import contextlib
import sys

from testkit.certificates import Authority
from testkit.inference.stub import CHAT_MODEL
from testkit.processes import free_port, wait_for
from testkit.rigs.job_sites import SECONDS, Node
from testkit.rigs.nodes import tell, write_configuration
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation

#: By default a node gives up after `startSeconds` (5) for the task, as long for a probe, and `connectSeconds`.
WORKER_START_SECONDS = 14


def test_it_waits_for_a_worker_as_long_as_the_site_says(tmp_path, stub):
    authority = Authority("tests", tmp_path / "ca")
    secret = tmp_path / "secret"
    secret.touch(0o600)
    secret.write_text(SECRET)
    backend = {
        "kind": "globusCompute",
        "endpoint": ENDPOINT,
        "server": {"url": f"http://127.0.0.1:{stub.port}"},
        "upstreamModel": CHAT_MODEL,
        "startSeconds": SECONDS,
        "direct": {"entrySites": ["home"]},
    }
    endpoint = {"id": ENDPOINT, "workers": 2, "python": sys.executable, "startSeconds": WORKER_START_SECONDS}
    with emulation(tmp_path, endpoints=[endpoint]) as globus, contextlib.ExitStack() as stack:

        def start(site, seeds, direct, models):
            services = dict.fromkeys(("auth", "groups", "compute"), globus.url)
            path = write_configuration(
                tmp_path,
                authority.issue(site, "n1"),
                "tests",
                site,
                "n1",
                seeds,
                listen={"api": f"127.0.0.1:{free_port()}", "mesh": f"127.0.0.1:{free_port()}"},
                globusCompute={"clientId": CLIENT, "secretFile": str(secret), "services": services, "direct": direct},
                health={"intervalSeconds": 0.2},
                timeouts={"connectSeconds": 2},
                models=models,
            )
            tell(path, [authority.admission(name) for name in ("gone", "home")])
            node = Node(path, None)
            stack.enter_context(node.client)
            stack.enter_context(node.running)
            node.start()
            return node

        gone = start("gone", [], [], [{"id": "m", "backend": backend}])
        home = start("home", [gone.settings["listen"]["mesh"]], [{"site": "gone", "endpoints": [ENDPOINT]}], [])

        def may_submit():
            links = home.read("/mesh/topology")["links"]
            has_spoken = any(link["exchangedSecondsAgo"] is not None for link in links if link["to"] == "gone/n1")
            return has_spoken and any(
                site["directFor"] for m in home.read("/mesh/catalog")["models"] for site in m["sites"]
            )

        wait_for("home has the offer from the site itself", may_submit, SECONDS)
        home.await_state("running")
        gone.kill()
        answer = home.ask()
        assert answer.status_code == 200, answer.text
        assert "reason=direct" in answer.headers["x-mesh-route"]
