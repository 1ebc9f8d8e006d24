"""Lets a release write a state directory with some of everything that a node stores, for the tests `test_stored_*.py`.

    MESHNODE=PROGRAM python write_state.py FOLDER

scripts/add-release runs this. It writes state.tar.gz into a folder that has the commit's name. Add here what a version
is the first to store, before its release. It needs a C compiler and the loopback ports 11401 to 11406, and it uses
/tmp/heritage.
"""

import contextlib
import json
import os
import pathlib
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from unittest import mock

import httpx
import write_batches
import write_jobs
import write_link
import write_replicas
import write_service
from cluster import SHARED_JOB, Cluster
from heritage import (
    DISCOVERED_MODEL,
    ISSUER_PORT,
    MESH_ADDRESSES,
    SECONDS,
    SITE_FILES,
    TEN_YEARS_DAYS,
    TOKEN_HOLDERS,
    Node,
    backend,
    command,
    extend_certificate,
    question,
    site_files,
    write_archive,
)

from testkit.inference.server_stand_in import NAME, StandIn
from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import PROGRAM
from testkit.rigs.sites import DAY, Clock
from testkit.stand_ins.globus_emulation import CLIENT, ENDPOINT, SECRET, emulation
from testkit.stand_ins.issuer_stub import IssuerStub

SHARED_TOKENS = 200
MONTH_TOKENS = 100
#: How far the node's clock is behind during its first requests.
DAYS_BEHIND = 3
FOLDER = pathlib.Path("node")
ARCHIVED = (FOLDER, write_link.FOLDER, write_replicas.FOLDER)
#: Tells the second run of this script how far its clock is ahead of the real one, in seconds.
SHIFT_VARIABLE = "HERITAGE_SHIFT_SECONDS"

README = """\
# What a node of release {commit} left on its disk

`node/` is the folder of `site-a/a1` in the federation `heritage` after a clean stop: configuration, certificates and
state. `Tests/Compatibility/write_state.py` wrote it, and `test_stored_*.py` read it. `node/made.json` has the names
and values to look for, and the scripts of the jobs that were running. The other node, `site-b/b1`, is not kept.
`linked/` is the folder of the only node of the linked federation `south`.
`replicas/` has the two replicas of a site in a federation of its own.

All keys and tokens are for this test alone. The static token of NAME is `heritage-token-of-NAME`.

The certificates last ten years. Invitations, API keys, quotas, jobs and unfinished batches expire sooner, so the tests
set the node's clock to `madeAt`.

Not in it: `audit-FIRST-LAST.db`, which begins after 100,000 entries; disputes; jobs of Slurm or Globus Compute;
the API's own root certificate; `address.json`, which a node on loopback does not write.
"""


class FixedIssuer(IssuerStub):
    def server_bind(self) -> None:
        self.server_address = ("127.0.0.1", ISSUER_PORT)
        super().server_bind()


def count(file: str, rows: str) -> int:
    with contextlib.closing(sqlite3.connect(f"file:{FOLDER}/state/{file}?mode=ro", uri=True)) as database:
        return database.execute(f"SELECT count(*) FROM {rows}").fetchone()[0]


def batch_lines(model: str, held: int = 0) -> str:
    """Five requests. The server never answers the last `held` of them."""
    return "".join(json.dumps({
        "custom_id": f"line-{number}", "method": "POST", "url": "/v1/chat/completions",
        "body": question(model, f"line-{number}", held=number > 5 - held)}) + "\n" for number in range(1, 6))


@contextlib.contextmanager
def holding_server() -> Iterator[str]:
    """The address of an inference server that keeps requests with `held` waiting until their client goes.

    Tables and responses have no such field, so they ask for that, or for an error, by their prompt.
    """
    with contextlib.closing(Stub()) as stub:
        class Holding(stub.server.RequestHandlerClass):
            def infer(self, body: dict) -> None:
                prompt = json.dumps(body.get("messages"))
                if body.get("held") or write_batches.HELD in prompt:
                    body["stub_pause_seconds"] = 3600
                if write_batches.REFUSED in prompt:
                    body["stub_status"] = 400
                super().infer(body)

        stub.server.RequestHandlerClass = Holding
        yield f"127.0.0.1:{stub.port}"


# The two nodes

def configured(folder: pathlib.Path, site: str, name: str, **fields: object) -> Node:
    """Replaces the configuration that `join` wrote. Both nodes are registration authorities."""
    for file in ("issuer.pem", "issuer.key"):
        shutil.copy(pathlib.Path("heritage", file), folder)
    (folder / "node.json5").write_text(json.dumps({
        "federation": "heritage", "site": site, "node": name, "stateDirectory": "state",
        "listen": {"api": f"127.0.0.1:{free_port()}", "mesh": MESH_ADDRESSES[site]},
        "trust": {"caFile": "ca.pem", "certificateFile": "node.pem", "keyFile": "node.key",
                  "issuer": {"certificateFile": "issuer.pem", "keyFile": "issuer.key"}},
        "tokens": TOKEN_HOLDERS,
        "quotas": [{"name": "daily", "each": "user", "tokensPerDay": 1_000_000},
                   {"name": "shared", "each": "user", "models": ["scarce"], "tokensPerDay": SHARED_TOKENS,
                    "shared": True},
                   {"name": "monthly", "each": "user", "models": ["rationed"], "tokensPerMonth": MONTH_TOKENS},
                   {"name": "shared-monthly", "each": "user", "models": ["chat"], "tokensPerMonth": 1_000_000,
                    "shared": True}],
        "accounts": accounts(reconcile_seconds=0.5), "timeouts": {"drainSeconds": 1}, **fields}, indent=2))
    return Node(site, folder / "node.json5")


def accounts(reconcile_seconds: float) -> dict:
    return {"requestDays": TEN_YEARS_DAYS, "totalDays": 10 * TEN_YEARS_DAYS, "reconcileSeconds": reconcile_seconds}


def found(addresses: dict[str, str], issuer: IssuerStub) -> Node:
    server, globus = addresses["server"], f"http://{addresses['globus']}"
    command("federation", "create", "heritage", "--site", "site-a", "--node", "a1", "--node-directory", FOLDER,
            "--domain", "example.org", "--listen-api", f"127.0.0.1:{free_port()}",
            "--listen-mesh", MESH_ADDRESSES["site-a"], "--server", f"http://{server}/v1")
    extend_certificate(FOLDER, "heritage")
    (FOLDER / "globus.secret").touch(0o600)
    (FOLDER / "globus.secret").write_text(SECRET)
    tasks = {"kind": "globusCompute", "endpoint": ENDPOINT, "upstreamModel": CHAT_MODEL,
             "server": {"url": f"http://{server}/v1"}, "batch": {"directories": [str(SITE_FILES)]}}
    return configured(
        FOLDER, "site-a", "a1",
        models=[*({"id": model, "backend": backend(server)}
                  for model in ("chat", "slow", "scarce", "rationed", write_link.OWN_MODEL)),
                {"id": "tasks", "backend": tasks},
                {"id": "late", "backend": backend(addresses["nobody"]),
                 "start": {"command": ["/bin/true"], "expectedSeconds": 5}},
                {"id": "salted", "backend": backend(addresses["vllm"], upstream=NAME)},
                {"discover": DISCOVERED_MODEL,
                 "backend": {"kind": "openai", "url": f"http://{addresses['discovered']}/v1"}},
                *write_jobs.models(addresses), *write_batches.models(server)],
        sharedJobs=[SHARED_JOB], links=[write_link.found(FOLDER, server)], **write_batches.SETTINGS,
        globusCompute={"clientId": CLIENT, "secretFile": "globus.secret",
                       "services": {"auth": globus, "compute": globus}},
        clusters={"sophia": "site-a"},
        authentication={"issuers": [issuer.configuration("north")]},
        audit={"syslog": {"host": "127.0.0.1", "port": int(addresses["nobody"].partition(":")[2])}},
        projects={"climate": {"users": ["alice"], "default": True},
                  **dict.fromkeys(write_batches.PROJECTS, {"users": ["carol"]})},
        keys={"maximumDays": 365, "reauthenticationDays": 365, "unseenDays": 365},
        responses={"store": True, "keptDays": TEN_YEARS_DAYS}, batches={"keptDays": TEN_YEARS_DAYS},
        receipts={"sampledShare": 1, "keptDays": TEN_YEARS_DAYS, "recordDays": TEN_YEARS_DAYS})


def join(node: Node, site: str, name: str, server: str, *invitation: str) -> pathlib.Path:
    token = node.command("olga", "federation", "invite", site, *invitation)
    command("federation", "join", token, "--offer-models", "--node", name, "--directory", site,
            "--listen-api", f"127.0.0.1:{free_port()}", "--server", f"http://{server}/v1",
            "--listen-mesh", MESH_ADDRESSES.get(site, f"127.0.0.1:{free_port()}"))
    return pathlib.Path(site)


def start(node: Node, peer: Node) -> None:
    for member in (node, peer):
        if member.process is None or member.process.poll() is not None:
            member.start(PROGRAM)
    for member, model in ((node, "far"), (peer, "chat")):
        wait_for(f"{member.site} sees {model} running", lambda member=member, model=model: any(
            entry["id"] == model and entry["sites"][0]["state"] == "running"
            for entry in member.ask("olga", "/mesh/catalog")["models"]), SECONDS)


# What is stored. A function that returns a dictionary returns its part of made.json.

def write_spent_month(node: Node) -> None:
    """Takes a node whose clock is days behind, so that no count of the last day has these tokens."""
    wait_for("the model runs", lambda: node.request_id("bob", "rationed"), SECONDS)
    wait_for("the month's quota is spent", lambda: node.infer("bob", "rationed").status_code == 429, SECONDS)


def write_daily_totals(node: Node) -> None:
    """Takes a node whose clock is days behind, and restarts it. Records older than `requestDays` become totals."""
    for user in ("alice", "alice", "bob"):
        wait_for("the model runs", lambda user=user: node.request_id(user, "chat"), SECONDS)
    node.stop()
    node.configure(accounts={"requestDays": 1})
    Clock(pathlib.Path.cwd(), name="now").confirm(FOLDER / "state")
    node.start(PROGRAM)
    wait_for("the records are summed up", lambda: count("usage.db", "totals"), SECONDS)
    node.stop()
    node.configure(accounts=accounts(reconcile_seconds=0.5))
    node.start(PROGRAM)


def write_keys(node: Node, issuer: IssuerStub) -> dict:
    key = node.command("alice", "keys", "create", "notebook", "--days", 365, "--model", "chat",
                       "--tokens-per-day", 5000, "--network", "127.0.0.0/8")
    revoked = node.ask("alice", "/v1/keys", json={"name": "lost laptop"})
    node.command("alice", "keys", "revoke", revoked["id"])
    of_login = node.ask(issuer.token(groups=["physics"]), "/v1/keys", json={"name": "of a login"})
    node.request_id(key, "chat")
    node.request_id(of_login["key"], "chat")
    return {"key": key, "revokedKey": revoked["key"], "openIDKey": of_login["key"], "openIDSubject": f"{issuer.url}#1"}


def write_people(node: Node) -> dict:
    """Erin has a key, a browser, a file and an unused link. Frank is removed."""
    def link_secret() -> str:
        return node.command("olga", "users", "link", "erin").partition("#link=")[2]

    key, removed_key = (node.command("olga", "users", "add", name, "--key") for name in ("erin", "frank"))
    node.command("olga", "users", "remove", "frank")
    used_link = link_secret()
    login = httpx.post(f"{node.client.base_url}/page/link", json={"secret": used_link}).raise_for_status()
    file = node.ask(key, "/v1/files", files={"file": ("notes.txt", "of erin")}, data={"purpose": "user_data"})
    node.request_id(key, "chat")
    return {"people": {"key": key, "removedKey": removed_key, "usedLink": used_link, "link": link_secret(),
                       "login": login.json()["token"], "file": file["id"]}}


def write_requests(node: Node, peer: Node, first_tokens: int) -> list[dict]:
    """Local requests and hops in both directions. Each has its own token counts, so that none passes for another."""
    requests = []
    for entry, server, model in ((node, node, "chat"), (node, peer, "far"), (peer, node, "chat")):
        for user in ("alice", "alice", "bob", "alice"):
            tokens = first_tokens + len(requests)
            usage = {"prompt_tokens": tokens, "completion_tokens": 2 * tokens, "total_tokens": 3 * tokens}
            requests.append({
                "id": entry.request_id(user, model, stub_usage=usage), "user": user, "model": model,
                "entry": entry.site, "server": server.site, "inputTokens": tokens, "outputTokens": 2 * tokens})
    return requests


def submit(node: Node, user: str, lines: str, completed: int) -> str:
    batch = write_batches.create(node, user, lines, {}, metadata={"what": "heritage"})
    write_batches.await_counts(node, user, batch, completed=completed)
    return batch


def write_objects(node: Node, commit: str) -> dict:
    response = node.ask("alice", "/v1/responses", json={"model": "chat", "input": "My name is Ada.", "store": True})
    file = node.ask("alice", "/v1/files", files={"file": ("notes ä.txt", f"heritage of {commit}")},
                    data={"purpose": "user_data"})
    messages = node.ask("alice", "/v1/messages/batches", json={
        "requests": [{"custom_id": "only", "params": question("chat")}]})["id"]
    wait_for("the message batch has ended",
             lambda: node.ask("alice", f"/v1/messages/batches/{messages}")["processing_status"] == "ended", SECONDS)
    return {"response": response["id"], "responseText": response["output"][0]["content"][0]["text"],
            "file": file["id"], "messageBatch": messages,
            "batch": submit(node, "alice", batch_lines("chat"), completed=5)}


def write_conversation(node: Node) -> dict:
    """The second response shares its first items with the first."""
    first = node.ask("carol", "/v1/responses", json={"model": "slow", "input": "First.", "store": True})
    second = node.ask("carol", "/v1/responses", json={
        "model": "slow", "input": "Second.", "store": True, "previous_response_id": first["id"]})
    return {"continuedResponse": second["id"], "responseItem": second["output"][0]["id"]}


def write_cache_salt(node: Node, vllm: StandIn) -> dict:
    wait_for("the model runs", lambda: node.request_id("carol", "salted"), SECONDS)
    return {"cacheSalt": vllm.generated[-1]["cache_salt"]}


def write_name(node: Node, issuer: IssuerStub) -> dict:
    """This user has no key, so only `names.db` has the name."""
    return {"seenName": node.ask(issuer.token(sub="2", email="grace@example.org"), "/v1/whoami")["username"]}


def submit_at_site(node: Node, name: str, lines: str, state: str) -> str:
    source = SITE_FILES / f"{name}.jsonl"
    source.write_text(lines)
    order = {"input_file": str(source), "model": "tasks"}
    batch = wait_for("the function is registered", lambda: node.ask(
        "bob", "/resource_server/sophia/vllm/v1/batches", json=order), SECONDS)["batch_id"]
    wait_for(f"the batch is {state}", lambda: node.ask("bob", f"/resource_server/v1/batches/{batch}") == state, SECONDS)
    wait_for("its progress is stored",
             lambda: count("site-batches.db", f"batches WHERE id = '{batch}' AND progress IS NOT NULL"), SECONDS)
    return batch


def write_borrowed_quota(node: Node) -> None:
    """Nodes do not lend to each other as soon as they have met."""
    def has_borrowed() -> bool:
        while node.infer("bob", "scarce").is_success:
            pass
        return any(row["rule"] == "shared" and row["borrowed"] for row in node.ask("olga", "/mesh/quotas")["quotas"])

    wait_for("a part of the shared quota is borrowed", has_borrowed, SECONDS)


def write_purged_user(node: Node) -> dict:
    request = node.request_id("dave", "chat")
    wait_for("the receipt", lambda: node.ask("olga", f"/mesh/receipts/{request}"), SECONDS)
    node.command("olga", "purge", "--user", "dave")
    return {"purgedRequest": request}


def write_decisions(node: Node, server: str) -> dict:
    node.command("olga", "block", "user", "mallory", "--reason", "took what was not theirs")
    node.command("olga", "block", "model", "far", "--reason", "wrong weights", "--for", "3000d")
    node.command("olga", "pin", "late")
    maintenance = node.ask("olga", "/mesh/maintenance", json={"from": "3000d", "until": "3001d"})["maintenance"]
    join(node, "site-d", "d1", server)
    node.command("olga", "federation", "revoke", "site-d", "--reason", "left the federation")
    invitation = node.command("olga", "federation", "invite", "site-c", "--nodes", 2, "--expires", "30d")
    return {"invitation": invitation, "maintenance": maintenance}


def read_receipts(node: Node, requests: list[str]) -> dict:
    return {"receipts": [
        wait_for("the receipt", lambda request=request: node.ask("olga", f"/mesh/receipts/{request}"), SECONDS)
        for request in requests]}


def read_back(node: Node) -> dict:
    """What the release itself reports of its state."""
    return {
        "usage": node.ask("olga", "/mesh/usage?by=user,model,project")["rows"],
        "usageByPeer": {scope: node.ask("olga", f"/mesh/usage?by=peer,model&scope={scope}")["rows"]
                        for scope in ("entered", "served")},
        "statements": node.ask("olga", "/mesh/usage/statements")["statements"],
        "quotas": node.ask("olga", "/mesh/quotas")["quotas"],
        "history": node.ask("olga", "/mesh/history")["changes"],
        "witnessed": node.ask("olga", "/mesh/audit/witnesses?site=site-b")["heads"],
        "auditHead": node.ask("olga", "/mesh/audit")["head"],
    }


def write_everything(commit: str, stack: contextlib.ExitStack) -> dict:
    nobody = stack.enter_context(socket.socket())
    nobody.bind(("127.0.0.1", 0))  # Bound and not listening: every connection is refused.
    issuer, server = stack.enter_context(FixedIssuer("example.org")), stack.enter_context(holding_server())
    vllm = stack.enter_context(contextlib.closing(StandIn()))
    discovered = stack.enter_context(contextlib.closing(Stub()))
    service = stack.enter_context(contextlib.closing(write_service.keyed_service()))
    cluster = stack.enter_context(contextlib.closing(Cluster(pathlib.Path("cluster"))))
    cluster.fix_job_keys()
    addresses = {"server": server, "nobody": f"127.0.0.1:{nobody.getsockname()[1]}",
                 "vllm": f"127.0.0.1:{vllm.server.server_port}", "discovered": f"127.0.0.1:{discovered.port}",
                 "service": f"127.0.0.1:{service.port}", "linked": MESH_ADDRESSES["delta"],
                 "globus": stack.enter_context(emulation(pathlib.Path.cwd())).url.removeprefix("http://")}
    replicas = write_replicas.write_site(addresses, issuer, vllm)
    days_behind = Clock(pathlib.Path.cwd(), int(os.environ[SHIFT_VARIABLE]) - DAYS_BEHIND * DAY)
    with mock.patch.dict(os.environ, days_behind.environment):
        node = stack.enter_context(contextlib.closing(found(addresses, issuer)))
        node.environment = cluster.environment
        node.start(PROGRAM)
    linked = stack.enter_context(contextlib.closing(Node("delta", write_link.FOLDER / "node.json5")))
    linked.start(PROGRAM)
    write_spent_month(node)
    write_daily_totals(node)
    peer = stack.enter_context(contextlib.closing(configured(
        join(node, "site-b", "b1", server, "--domain", "b.example.org"), "site-b", "b1",
        seeds=[MESH_ADDRESSES["site-a"]],
        models=[{"id": "far", "backend": backend(server)}, write_batches.twin(server)])))
    start(node, peer)

    made = {"commit": commit, "addresses": addresses, **write_keys(node, issuer), **write_objects(node, commit)}
    made |= write_conversation(node) | write_cache_salt(node, vllm) | write_name(node, issuer) | write_people(node)
    requests = write_requests(node, peer, first_tokens=100)
    made["siteBatch"] = submit_at_site(node, "finished", batch_lines("tasks"), "completed")
    made |= write_link.write_requests(node, linked)
    write_borrowed_quota(node)
    for what, path, field in (("a statement", "/mesh/usage/statements", "statements"),
                              ("a witnessed head", "/mesh/audit/witnesses?site=site-b", "heads")):
        wait_for(what, lambda path=path, field=field: node.ask("olga", path)[field], SECONDS)
    wait_for("the accounts are compared", lambda: count("usage.db", "accountGroups WHERE open > 0") == 0, SECONDS)
    linked.stop()

    write_jobs.write_unpinned_models(node)

    # From here on the nodes do not compare their accounts, so that some records stay open.
    for member in (peer, node):
        member.stop()
        member.configure(accounts=accounts(reconcile_seconds=3600))
    write_service.add(node, addresses["service"])
    with mock.patch.dict(os.environ, cluster.environment):
        write_service.add_job(node)
    command("globus", "register", "--config", node.configuration)
    start(node, peer)
    write_jobs.write_starts(node, peer, vllm)
    write_jobs.write_jobs(node, peer, cluster)
    made["scriptByHand"] = write_jobs.attach_by_hand(node, cluster)
    requests += write_requests(node, peer, first_tokens=200)
    made |= {"requests": requests, "request": requests[0]["id"], "farRequest": requests[4]["id"],
             "failedRequest": node.infer("bob", "chat", stub_status=400).headers["x-request-id"]}
    (FOLDER / "record.json").write_text(node.command("alice", "provenance", made["request"]))
    made |= write_purged_user(node) | write_decisions(node, server)
    made["unfinishedBatch"] = submit(node, "carol", batch_lines("slow", held=3), completed=2)
    made["unfinishedSiteBatch"] = submit_at_site(node, "unfinished", batch_lines("tasks", held=3), "running")
    made |= write_batches.write_work(node) | write_batches.write_references(node) | write_batches.write_questions(node)
    hosted = wait_for("the added service answers", lambda: node.request_id("carol", write_service.MODEL), SECONDS)
    made |= read_receipts(node, [made["request"], made["farRequest"], made["failedRequest"], hosted,
                                 made["linkRequests"]["entered"], node.request_id("carol", write_batches.GROUP)])
    made |= read_back(node) | write_jobs.read_back(node, cluster)
    check_groups()
    node.stop()
    return made | replicas | {"madeAt": int(time.time())}


# The archive

def check_groups() -> None:
    """The API does not tell how a record is stored, and the tests are about each of these ways."""
    for file, rows in (
        ("usage.db", "accounts"), ("usage.db", "totals"), ("usage.db", "accountGroups WHERE peer = ''"),
        *(("usage.db", f"accountGroups WHERE peer != '' AND isServed = {is_served} AND {state}")
          for is_served in (0, 1) for state in ("open = 0", "open > 0")),
        ("provenance.db", "groups"),
    ):
        assert count(file, rows), f"{file} has no {rows}"


def writing_time(now: int) -> int:
    """The latest noon of UTC whose month began more than `DAYS_BEHIND` days before.

    The monthly quota needs those days. Near midnight, the daily quotas would end while the tests read them.
    """
    noon = (now - DAY // 2) // DAY * DAY + DAY // 2
    while time.gmtime(noon).tm_mday <= DAYS_BEHIND:
        noon -= DAY
    return noon


def run_at_writing_time() -> int:
    """Runs this script again with a shifted clock, which the stand-ins in its process need too."""
    now = int(time.time())
    shift_seconds = writing_time(now) - now
    with tempfile.TemporaryDirectory() as folder:
        environment = Clock(pathlib.Path(folder), shift_seconds).environment | {SHIFT_VARIABLE: str(shift_seconds)}
        with subprocess.Popen([sys.executable, *sys.argv], env=os.environ | environment) as process:
            # An interrupt reaches the whole process group, and the second run needs time to stop its nodes.
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            return process.wait()


def write_state(target: pathlib.Path) -> None:
    commit = target.parent.name
    with tempfile.TemporaryDirectory() as scratch:
        # The nodes get relative paths, which are the same wherever the archive is unpacked.
        os.chdir(scratch)
        with site_files(), contextlib.ExitStack() as stack:
            made = write_everything(commit, stack)
        for log in [log for folder in ARCHIVED for log in folder.rglob("node.log")]:
            log.unlink()
        (FOLDER / "made.json").write_text(json.dumps(made, indent=2))
        pathlib.Path("README.md").write_text(README.format(commit=commit))
        write_archive(target, f"state-{commit}", ["README.md", *ARCHIVED])


def main() -> None:
    if len(sys.argv) != 2 or "MESHNODE" not in os.environ or not PROGRAM.is_absolute():
        sys.exit(__doc__)
    if SHIFT_VARIABLE not in os.environ:
        sys.exit(run_at_writing_time())
    write_state(pathlib.Path(sys.argv[1]).resolve() / "state.tar.gz")


if __name__ == "__main__":
    main()
