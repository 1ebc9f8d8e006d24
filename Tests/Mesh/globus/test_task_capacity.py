"""What a node learns from an endpoint for Globus tasks: how many it takes, and whether their answers can stream."""

import contextlib

import pytest

from testkit.inference.caching_server import CachingServer
from testkit.inference.engine_costs import Costs
from testkit.processes import free_port, wait_for
from testkit.rigs.job_sites import SECONDS, Sites
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation

FAST = Costs(prompt_tokens_per_second=1e9, token_seconds=1e-6)


@contextlib.contextmanager
def task_site(folder, endpoint, **compute):
    secret = folder / "secret"
    secret.touch(0o600)
    secret.write_text(SECRET)
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(contextlib.closing(CachingServer(FAST)))
        globus = stack.enter_context(emulation(folder, endpoints=[{"id": ENDPOINT, **endpoint}]))
        services = dict.fromkeys(("auth", "groups", "compute"), globus.url)
        node = stack.enter_context(Sites(folder, [])).gpu
        backend = {"kind": "globusCompute", "endpoint": ENDPOINT, "server": {"url": server.url.removesuffix("/v1")}}
        node.restart(models=[{"id": "m", "backend": backend}],
                     globusCompute={"clientId": CLIENT, "secretFile": str(secret), "services": services, **compute})
        wait_for("an answer", lambda: node.ask().status_code == 200, SECONDS)
        yield node


@pytest.mark.parametrize("endpoint", [
    {"workers": 101}, {"multiUser": True, "environment": {"PARSL_WORKER_COUNT": "101"}}],
    ids=["reported", "with a template"])
def test_slots_follow_the_endpoints_workers(tmp_path, endpoint):
    with task_site(tmp_path, endpoint) as node:
        def slots():
            return [model["slots"] for site in node.read("/mesh/load")["sites"] for model in site["models"]]

        wait_for("a slot for each worker but one", lambda: slots() == [100], SECONDS)
        assert "cannot reach" not in node.command("status").stdout


def test_a_function_that_cannot_reach_the_node_is_a_finding(tmp_path):
    with task_site(tmp_path, {"workers": 2}, callbackURL=f"http://127.0.0.1:{free_port()}") as node:
        status = " ".join(node.command("status").stdout.split())
        assert "so no answer streams and none can be cancelled" in status


def test_only_the_sites_own_users_start_a_job_at_an_endpoint_with_a_template(tmp_path):
    with task_site(tmp_path, {"multiUser": True}) as node:
        assert node.offer("m")["startsFor"] == []
