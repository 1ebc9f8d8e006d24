"""The part of `write_state.py` that runs a site of two replicas, for `test_stored_replicas.py`.

The second replica stops early. So it still has what the first has withdrawn since, and only tombstones say so.
"""

import contextlib
import json
import pathlib
import shutil

import write_service
from cluster import Cluster, job_model
from federations import await_replicas
from heritage import MESH_ADDRESSES, SECONDS, TOKEN_HOLDERS, Node, backend, command, extend_certificate

from testkit.inference.server_stand_in import NAME, StandIn
from testkit.inference.stub import CHAT_MODEL
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM
from testkit.rigs.replicas import write_secret
from testkit.stand_ins.issuer_stub import IssuerStub

FOLDER = pathlib.Path("replicas")
FEDERATION, SITE, NAMES = "east", "twins", ("r1", "r2")
#: The copy of a replica's settings as `federation create` or `federation join` wrote them.
WRITTEN_SETTINGS = "written.json5"
#: A name that the site's own server once had. The paid service lists it too.
FORMER_MODEL = CHAT_MODEL
PREFIX = "paid/"
#: Only the second replica has this model.
REMOTE_MODEL = "at-r2"


def options(name: str, addresses: dict[str, str]) -> list[str]:
    return ["--node", name, "--listen-api", f"127.0.0.1:{free_port()}", "--listen-mesh", MESH_ADDRESSES[name],
            "--server", f"http://{addresses['server']}/v1"]


def configured(name: str, settings: dict, cluster: Cluster) -> Node:
    folder = FOLDER / name
    extend_certificate(folder, FEDERATION)
    shutil.copy(folder / "node.json5", folder / WRITTEN_SETTINGS)
    shutil.copy("site.secret", folder)
    (folder / "service.key").touch(0o600)
    (folder / "service.key").write_text(write_service.KEY)
    trust = {"caFile": "ca.pem", "certificateFile": "node.pem", "keyFile": "node.key"}
    if (folder / "issuer.key").exists():
        trust["issuer"] = {"certificateFile": "issuer.pem", "keyFile": "issuer.key"}
    (folder / "node.json5").write_text(json.dumps({
        "federation": FEDERATION, "site": SITE, "node": name, "stateDirectory": "state", "trust": trust,
        "listen": {"api": f"127.0.0.1:{free_port()}", "mesh": MESH_ADDRESSES[name]},
        "seeds": [MESH_ADDRESSES[other] for other in NAMES if other != name], **settings}, indent=2))
    node = Node(name, folder / "node.json5")
    node.environment = cluster.environment
    return node


def shared_settings(addresses: dict[str, str], issuer: IssuerStub) -> dict:
    service = {"kind": "openai", "url": f"http://{addresses['service']}/v1", "keyFile": "service.key"}
    return {
        "siteSecretFile": "site.secret", "tokens": TOKEN_HOLDERS, "timeouts": {"drainSeconds": 1},
        "accounts": {"reconcileSeconds": 0.5},
        "authentication": {"issuers": [issuer.configuration("north")]},
        "quotas": [{"name": "daily", "each": "user", "tokensPerDay": 1_000_000}],
        "models": [{"id": "salted", "backend": backend(addresses["vllm"], NAME)}, job_model("pinned-job"),
                   {"discover": "*", "prefix": PREFIX, "backend": service}]}


def login(node: Node, person: str) -> dict:
    link = node.command("olga", "users", "link", person).partition("#link=")[2]
    token = node.client.post("/page/link", json={"secret": link}).raise_for_status().json()["token"]
    return {"usedLink": link, "login": token}


def block(node: Node, user: str) -> str:
    return node.ask("olga", "/mesh/blocks", json={"kind": "user", "subject": user, "reason": "a test"})["id"]


def write_access(first: Node, second: Node, issuer: IssuerStub) -> dict:
    """Each kind of record, and its tombstone. Stops the second replica between the two."""
    key, revoked = (second.ask("alice", "/v1/keys", json={"name": name}) for name in ("kept", "revoked"))
    erin, frank = (second.command("olga", "users", "add", name, "--key") for name in ("erin", "frank"))
    session, ended = (second.ask("bob", "/page/session", content=b"")["token"] for _ in range(2))
    erins_login = login(second, "erin")
    block(second, "mallory")
    lifted = block(second, "dave")
    name = second.ask(issuer.token(), "/v1/whoami")["username"]
    second.stop()

    first.call("alice", "DELETE", f"/v1/keys/{revoked['id']}").raise_for_status()
    first.command("olga", "users", "remove", "frank")
    first.call(ended, "DELETE", "/page/session").raise_for_status()
    first.call("olga", "DELETE", f"/mesh/blocks/{lifted}").raise_for_status()
    late = first.ask("alice", "/v1/keys", json={"name": "late"})
    return {
        "valid": {"key": key["key"], "late key": late["key"], "person": erin, "login": erins_login["login"],
                  "session": session},
        "withdrawn": {"key": revoked["key"], "person": frank, "session": ended},
        "usedLink": erins_login["usedLink"], "seenName": name}


def write_former_name(node: Node, server: str) -> None:
    """Restarts the node twice, so that only `names.json` knows who had `FORMER_MODEL`."""
    models = json.loads(node.configuration.read_text())["models"]
    node.configure(models=[*models, {"id": FORMER_MODEL, "backend": backend(server)}])
    node.start(PROGRAM)
    names = node.configuration.parent / "state/names.json"
    wait_for("the name is stored", lambda: json.loads(names.read_text())[FORMER_MODEL] == "", SECONDS)
    node.stop()
    node.configure(models=models)
    node.start(PROGRAM)


def write_lost_usage(node: Node) -> None:
    """The other replica is away, so the gap stays open."""
    node.stop()
    for path in node.configuration.parent.glob("state/usage.db*"):
        path.unlink()
    node.start(PROGRAM)
    wait_for("the gap is stored", (node.configuration.parent / "state/usage-lost.json").exists, SECONDS)


def write_site(addresses: dict[str, str], issuer: IssuerStub, vllm: StandIn) -> dict:
    """Returns its part of made.json."""
    settings = shared_settings(addresses, issuer)
    write_secret(pathlib.Path("site.secret"))
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(contextlib.closing(Cluster(pathlib.Path("cluster-of-replicas"))))
        cluster.fix_job_keys()
        command("federation", "create", FEDERATION, "--site", SITE, "--node-directory", FOLDER / "r1",
                *options("r1", addresses))
        first = stack.enter_context(contextlib.closing(configured("r1", settings, cluster)))
        write_former_name(first, addresses["server"])
        invitation = first.command("olga", "federation", "invite", SITE, "--add-nodes")
        command("federation", "join", invitation, "--offer-models", "--directory", FOLDER / "r2",
                *options("r2", addresses))
        settings["models"].append({"id": REMOTE_MODEL, "backend": backend(addresses["server"])})
        second = stack.enter_context(contextlib.closing(configured("r2", settings, cluster)))
        second.start(PROGRAM)

        await_replicas(first, second)
        second.command("olga", "pin", "pinned-job")
        files = {}
        for node in (first, second):
            wait_for("the job has attached", lambda node=node: node.own_state("pinned-job") == "running", SECONDS)
            wait_for("the model runs", lambda node=node: node.request_id("carol", "salted"), SECONDS)
            upload = {"files": {"file": ("notes.txt", f"at {node.site}")}, "data": {"purpose": "user_data"}}
            files[node.site] = node.ask("alice", "/v1/files", **upload)["id"]
        wait_for("a request goes to the other replica", lambda: first.request_id("bob", REMOTE_MODEL), SECONDS)
        made = {"files": files, "cacheSalt": vllm.generated[-1]["cache_salt"], **write_access(first, second, issuer)}
        write_lost_usage(first)
        [job] = wait_for("the job is listed", lambda: first.plan("pinned-job")["jobs"], SECONDS)
        made |= {"job": job, "clusterJobs": [cluster.export_job(job["id"])],
                 "quotas": first.ask("olga", "/mesh/quotas")["quotas"]}
        first.stop()
    return {"replicas": made}
