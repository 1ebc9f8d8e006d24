"""The part of `write_state.py` that fills `jobs.json` and `starts.json`. Each model is there for one stored fact."""

import json

from cluster import Cluster, job_model, tenant_model
from heritage import SECONDS, STARTED_MODEL, Node, backend

from testkit.inference.server_stand_in import StandIn
from testkit.processes import wait_for

UNPINNED_MODELS = ("unpinned-job", "unpinned-start")
#: A model that its server has for a while, and no longer when the state is opened.
VANISHED_MODEL = "vanished"


def start_model(name: str, server: dict, **start: object) -> dict:
    return {"id": name, "backend": server,
            "start": {"command": ["start-server", name], "expectedSeconds": 3600, **start}}


def models(addresses: dict[str, str]) -> list[dict]:
    nobody = backend(addresses["nobody"])
    return [
        job_model("pinned-job"),
        job_model("guest-job", sites=["*"], nodeHoursPerDay=100),
        job_model("ended-job", "--load-seconds", "5", sites=["*"], nodeHoursPerDay=100, idleSeconds=3),
        job_model("queued-job"),
        job_model("unpinned-job"),
        job_model("unused-job"),
        job_model("by-hand", scheduler="none"),
        tenant_model("pinned-tenant", gpus=0.5),
        tenant_model("unused-tenant", gpus=1),
        start_model("pending-start", nobody),
        start_model("abandoned-start", nobody, expectedSeconds=1),
        start_model("finished-start", backend(addresses["vllm"], STARTED_MODEL), walltimeSeconds=7200),
        start_model("guest-start", backend(addresses["vllm"], VANISHED_MODEL), sites=["*"], nodeHours=3,
                    nodeHoursPerDay=4),
        start_model("unpinned-start", nobody),
        start_model("unused-start", nobody),
    ]


def await_state(node: Node, model: str, state: str) -> None:
    wait_for(f"{model} is {state} for {node.site}", lambda: node.offer(model)["state"] == state, SECONDS)


def request_start(entry: Node, model: str) -> None:
    await_state(entry, model, "stopped")
    answer = entry.infer("carol", model)
    assert answer.json()["error"]["code"] == "model_not_running", answer.text


def write_unpinned_models(node: Node) -> None:
    """From the node's next start on, only the operator's override prevents that these models are kept running."""
    entries = json.loads(node.configuration.read_text())["models"]
    for entry in entries:
        if entry.get("id") in UNPINNED_MODELS:
            node.command("olga", "pin", entry["id"], "--off")
            entry["start"]["keep"] = True
    node.configure(models=entries)


def write_starts(node: Node, peer: Node, vllm: StandIn) -> None:
    request_start(node, "pending-start")
    for entry, model, upstream in ((node, "finished-start", STARTED_MODEL), (peer, "guest-start", VANISHED_MODEL)):
        request_start(entry, model)
        vllm.cards.append({"id": upstream})
        await_state(node, model, "running")
    request_start(node, "abandoned-start")
    await_state(node, "abandoned-start", "stopped")


def write_jobs(node: Node, peer: Node, cluster: Cluster) -> None:
    for model in ("pinned-job", "pinned-tenant"):
        node.command("olga", "pin", model)
    for model in ("guest-job", "ended-job"):
        request_start(peer, model)
    # Without requests, it would be idle as soon as it has loaded.
    wait_for("the job answers", lambda: peer.request_id("carol", "ended-job"), SECONDS)
    wait_for("the idle job has ended", lambda: plans(node)["ended-job"]["jobs"][0]["state"] == "ended", SECONDS)
    for model in ("pinned-job", "guest-job", "pinned-tenant"):
        await_state(node, model, "running")
    cluster.queue_new_jobs()
    request_start(node, "queued-job")
    wait_for("the scheduler lists the job", lambda: plans(node)["queued-job"]["jobs"][0]["startsInSeconds"], SECONDS)


def attach_by_hand(node: Node, cluster: Cluster) -> str:
    """Returns the script."""
    script = cluster.folder / "attach.sh"
    node.command("olga", "jobs", "attach", "by-hand", "--out", script)
    cluster.run_script(script, {})
    await_state(node, "by-hand", "running")
    return script.read_text()


def plans(node: Node) -> dict[str, dict]:
    return {plan["id"]: plan for plan in node.ask("olga", "/mesh/jobs")["models"]}


def read_back(node: Node, cluster: Cluster) -> dict:
    """What the release reports of its jobs, and what the cluster has of those that have not ended."""
    found = plans(node)
    live_ids = [found[model]["jobs"][0]["id"] for model in ("pinned-job", "guest-job", "queued-job")]
    [shared] = node.ask("olga", "/mesh/jobs")["sharedJobs"][0]["jobs"]
    return {"plans": found, "sharedJob": shared,
            "clusterJobs": [cluster.export_job(job_id) for job_id in [*live_ids, shared["id"]]],
            "measuredStartSeconds": node.ask("olga", "/v1/models/ended-job")["start"]["eta_seconds"]}
