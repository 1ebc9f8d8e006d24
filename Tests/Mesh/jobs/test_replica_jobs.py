"""Jobs and Globus tasks at a site's replicas, with stand-ins. Tests/Cluster has real Slurm."""

import concurrent.futures
import contextlib
import json
import os
import sys

import pytest
from globus.test_globus_jobs import MODEL, RECIPE

from jobs.test_pbs import pbs  # noqa: F401
from testkit.clients.chat import CHAT, chat_body
from testkit.inference.server_stand_in import NAME, StandIn
from testkit.processes import free_port, wait_for, wait_until_gone
from testkit.rigs.job_sites import SECONDS, Node, Traffic, model
from testkit.rigs.replicas import Replicas, await_own_answer, nginx, stop
from testkit.rigs.shared_sites import PATIENT, tenant
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation

KINDS = ["pbs", "shared", "globus"]


@contextlib.contextmanager
def globus(folder, **endpoint):
    """Yields the section `globusCompute`."""
    (folder / "secret").touch(0o600)
    (folder / "secret").write_text(SECRET)
    with emulation(folder, endpoints=[{"id": ENDPOINT, **endpoint}]) as emulated:
        services = dict.fromkeys(("auth", "groups", "compute"), emulated.url)
        yield {"clientId": CLIENT, "secretFile": str(folder / "secret"), "services": services}


@contextlib.contextmanager
def site_with_jobs(folder, queue, kind="pbs", count=2, idle_seconds=600):
    environment = {"PATH": f"{queue}:{os.environ['PATH']}", "HOME": str(folder)}
    start = {"idleSeconds": idle_seconds}
    with contextlib.ExitStack() as stack:
        if kind == "pbs":
            settings = {"models": [model(scheduler="pbs", start=start, walltimeSeconds=5400)]}
        elif kind == "shared":
            job = {"name": "gpus", "scheduler": "pbs", "gpus": 2, "walltimeSeconds": 5400}
            settings = {"models": [tenant(folder, "m", start=start), tenant(folder, "other")], "sharedJobs": [job]}
        else:
            (folder / "m.json").write_text(json.dumps(RECIPE).replace("org/m", "m"))
            worker = environment | {"MESHNODE_JOBS": str(folder), "MESHNODE_SCHEDULER": "pbs"}
            settings = {
                "models": [MODEL | {"id": "m", "start": MODEL["start"] | start}],
                "globusCompute": stack.enter_context(globus(folder, environment=worker)),
            }
        yield stack.enter_context(Replicas(folder, count, environment, **settings))


def submitted(queue):
    return len(list(queue.glob("*.sh")))


@pytest.mark.parametrize("end", [stop, Node.kill], ids=["stop", "kill"])
@pytest.mark.parametrize("kind", KINDS)
def test_a_job_outlasts_its_owner(tmp_path, pbs, kind, end):  # noqa: F811
    group = "@gpus" if kind == "shared" else "m"
    with site_with_jobs(tmp_path, pbs, kind) as site, concurrent.futures.ThreadPoolExecutor() as users:
        assert [answer.status_code for answer in users.map(lambda node: node.ask(headers=PATIENT), site.nodes)] == [
            200
        ] * 2
        for node in site.nodes:
            await_own_answer(node)
        owner = site.owner(group)
        [other] = [node for node in site.nodes if node is not owner]
        with Traffic(other, tokens=4).clients(2) as traffic:
            end(owner)
            assert site.owner(group) is other
            other.await_jobs("serving")
            if kind == "shared":
                assert other.ask(name="other", headers=PATIENT).status_code == 200
            owner.start()
            await_own_answer(owner)
        assert traffic.failures == [] and traffic.served
        assert submitted(pbs) == 1


def test_requests_at_a_follower_start_and_keep_the_job(tmp_path, pbs):  # noqa: F811
    with site_with_jobs(tmp_path, pbs, idle_seconds=3) as site:
        owner = site.owner()
        [other] = [node for node in site.nodes if node is not owner]
        assert other.ask(headers=PATIENT).status_code == 200
        await_own_answer(other)
        assert other.ask("sleep 8").status_code == 200
        assert other.ask().status_code == 200
        for node in site.nodes:
            wait_for(
                "it is released", lambda node=node: node.jobs("ended")[0]["detail"] == "no request for 3 s", SECONDS
            )
        assert submitted(pbs) == 1


def test_a_job_attaches_to_a_later_replica_and_is_cancelled_there(tmp_path, pbs):  # noqa: F811
    with site_with_jobs(tmp_path, pbs, count=1) as site:
        assert site.nodes[0].ask(headers=PATIENT).status_code == 200
        later = site.add_replica()
        await_own_answer(later)
        assert submitted(pbs) == 1
        assert later.command("jobs", "cancel", "1").returncode == 0
        wait_until_gone([json.loads((pbs / "1.json").read_text())["pid"]], SECONDS)


def test_a_pin_holds_at_every_replica(tmp_path, pbs):  # noqa: F811
    with site_with_jobs(tmp_path, pbs, idle_seconds=1) as site:
        owner = site.owner()
        [other] = [node for node in site.nodes if node is not owner]
        assert other.command("pin", "m").returncode == 0
        owner.await_jobs("serving")
        assert owner.command("pin", "m", "--off").returncode == 0
        for node in site.nodes:
            node.await_jobs("ended")


@pytest.mark.parametrize("stream", [False, True])
def test_tasks_are_answered_behind_one_name(tmp_path, stream):
    port = free_port()
    with contextlib.closing(StandIn()) as server, globus(tmp_path, python=sys.executable) as compute:
        backend = {"kind": "globusCompute", "endpoint": ENDPOINT, "server": {"url": server.url.removesuffix("/v1")}}
        backend["upstreamModel"] = NAME
        settings = {"models": [{"id": "m", "backend": backend}], "globusCompute": compute}
        with (
            Replicas(tmp_path, 3, advertise={"api": f"http://127.0.0.1:{port}"}, **settings) as site,
            nginx(tmp_path, site.nodes, port) as balancer,
        ):
            for _ in range(12):
                answer = balancer.ask(stream=stream)
                assert answer.status_code == 200 and '"error"' not in answer.text, answer.text


def test_a_file_of_the_cluster_has_one_batch_at_a_time(tmp_path):
    """The functions report to the first replica, which has no model."""
    def begin(node, name):
        body = {"input_file": str(tmp_path / f"{name}.jsonl"), "model": "m"}
        return node.client.post("/resource_server/gpu/vllm/v1/batches", json=body)

    line = json.dumps({"custom_id": "ID", "method": "POST", "url": CHAT, "body": chat_body("m")})
    for name in "abc":
        (tmp_path / f"{name}.jsonl").write_text("".join(line.replace("ID", str(n)) + "\n" for n in range(100_000)))
    with (
        contextlib.closing(StandIn()) as server,
        globus(tmp_path, python=sys.executable, workers=2) as compute,
        Replicas(tmp_path, 1) as site,
        concurrent.futures.ThreadPoolExecutor() as clients,
    ):
        backend = {"kind": "globusCompute", "endpoint": ENDPOINT, "server": {"url": server.url.removesuffix("/v1")}}
        backend |= {"upstreamModel": NAME, "batch": {"directories": [str(tmp_path)], "perUser": 2}}
        [public] = site.nodes
        settings = {"models": [{"id": "m", "backend": backend}], "globusCompute": compute | {"callbackURL": public.api}}
        nodes = [site.add_replica(**settings) for _ in range(2)]
        site.await_agreement()
        wait_for("the function is registered", lambda: begin(nodes[0], "a").is_success, SECONDS)
        wait_for("the second knows", lambda: begin(nodes[1], "a").json()["error"]["code"] == "batch_ongoing", SECONDS)
        answers = list(clients.map(begin, nodes, "bc"))
        assert sorted(answer.json().get("error", {}).get("code", "") for answer in answers) == ["", "quota_exceeded"]

        def has_progress():
            return any(batch["progress"] for batch in public.client.get("/resource_server/v1/batches").json())

        wait_for("a report has been passed on", has_progress, SECONDS)
