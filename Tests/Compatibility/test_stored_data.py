"""The state directory that each released program left opens in this one, whole.

One node is started on a copy of each. An archive holds some of everything that a node stores; `made.json` in it has the
names and values to look for. `write_state.py` writes the archive of a new release.
"""

import contextlib
import dataclasses
import functools
import hashlib
import json
import pathlib
import re
import socket
import sqlite3
import tarfile
import time
from collections.abc import Callable, Iterator

import httpx
import pytest
from globus_emulation import emulation
from harness import ROOT, run
from nodes import serving
from processes import free_port, wait_for
from releases import RELEASES
from sites import COMPILER, Clock
from stub import Stub
from write_state import ISSUER_PORT

HERE = pathlib.Path(__file__).parent
SECONDS = 60
DAY_SECONDS = 86400
NODES = {"site-a": "site-a/a1", "site-b": "site-b/b1"}
# What the `made.json` of later releases has, too.
MADE_BY_CE80511 = {
    "addresses": {"server": "127.0.0.1:18451", "nobody": "127.0.0.1:18453"}, "auditHead": {"sequence": 18},
    "statements": [{"peer": "site-b/b1", "requests": 1}],
    "quotas": [{"rule": "daily", "subject": "user:static:alice", "taken": 187, "borrowed": 0}],
}

since_7408211 = pytest.mark.parametrize("release", RELEASES[1:])


@dataclasses.dataclass
class Restored:
    """A node that runs on the old state."""

    folder: pathlib.Path
    client: httpx.Client
    made: dict
    now: float
    environment: dict[str, str]
    server: Stub
    peer: socket.socket

    def get(self, path: str, user: str = "olga", token: str | None = None) -> httpx.Response:
        token = token or f"heritage-token-of-{user}"
        return self.client.get(path, headers={"Authorization": f"Bearer {token}"})

    def read(self, path: str, user: str = "olga", token: str | None = None) -> dict:
        answer = self.get(path, user, token)
        assert answer.status_code == 200, f"{path}: {answer.status_code} {answer.text[:300]}"
        return answer.json()

    def run(self, *arguments: object) -> str:
        done = run(*arguments, environment=self.environment)
        assert done.returncode == 0, f"exit {done.returncode}: {done.stdout}{done.stderr}"
        return done.stdout

    def expect_until(self, end: float) -> None:
        """Skips a test of something that was stored until `end` only."""
        if self.now >= end:
            day = time.strftime("%Y-%m-%d", time.gmtime(end))
            pytest.skip(f"expired on {day}; the node's clock can be set back only with a C compiler")


def shifted_clock(folder: pathlib.Path, now: int) -> dict[str, str]:
    """The environment in which a program sees the time `now`; empty without a C compiler."""
    if COMPILER is None:
        return {}
    return {**Clock(folder, now - int(time.time())).environment, "TZ": "UTC"}


def unpack(release: str, folder: pathlib.Path, **addresses: str) -> tuple[pathlib.Path, dict]:
    """The node's folder and its `made.json`. `addresses` replace those of the servers that the node knew."""
    with tarfile.open(HERE / release / "state.tar.gz") as archive:
        archive.extractall(folder, filter="data")
    directory = folder / f"state-{release}/node"
    made = (MADE_BY_CE80511 if release == "ce80511" else {}) | json.loads((directory / "made.json").read_text())
    configuration = directory / "node.json5"
    text = configuration.read_text()
    replacements = {old: addresses[name] for name, old in made["addresses"].items()}
    for old in re.findall(r'\b(?:api|mesh)"?: "([0-9.:]+)"', text):
        replacements[old] = f"127.0.0.1:{free_port()}"
    text = re.sub(r"127\.0\.0\.1:\d+", lambda found: replacements.get(found[0], found[0]), text)
    configuration.write_text(re.sub(r'"port": \d+', f'"port": {addresses["nobody"].partition(":")[2]}', text))
    return directory, made


@contextlib.contextmanager
def closed_port(port: int = 0) -> Iterator[str]:
    """An address at which every connection is refused: it is bound, and nobody listens."""
    with socket.socket() as closed:
        # Other test runs may hold the same fixed port.
        closed.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, bool(port))
        closed.bind(("127.0.0.1", port))
        yield f"127.0.0.1:{closed.getsockname()[1]}"


@contextlib.contextmanager
def restored(release: str, folder: pathlib.Path) -> Iterator[Restored]:
    with (contextlib.closing(Stub()) as server, closed_port() as nobody, closed_port(ISSUER_PORT),
          socket.create_server(("127.0.0.1", 0)) as peer):
        directory, made = unpack(release, folder, server=f"127.0.0.1:{server.port}", nobody=nobody, globus=nobody)
        with contextlib.closing(sqlite3.connect(directory / "state/mesh.db")) as database, database:
            database.execute("UPDATE nodes SET address = ?", [f"127.0.0.1:{peer.getsockname()[1]}"])
        configuration = directory / "node.json5"
        api = re.search(r'\bapi"?: "([0-9.:]+)"', configuration.read_text())[1]
        # Invitations, keys and quotas of that day have expired by the real clock.
        now = made["madeAt"] + 30
        environment = shifted_clock(folder, now)
        with (httpx.Client(base_url=f"http://{api}", timeout=60) as client,
              serving(configuration, environment) as (process, log)):
            node = Restored(directory, client, made, now if environment else time.time(), environment, server, peer)
            wait_for("the node is ready or ended", lambda: process.poll() is not None or node.get("/readyz").is_success,
                     SECONDS)
            assert process.poll() is None, f"the node does not start on the old state:\n{log.read_text()}"
            yield node


@pytest.fixture(scope="module")
def restore(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], Restored]]:
    """Starts each release's node once, in whatever order the tests ask for them."""
    with contextlib.ExitStack() as stack:
        yield functools.cache(lambda release: stack.enter_context(restored(release, tmp_path_factory.mktemp(release))))


@pytest.fixture
def node(restore: Callable[[str], Restored], release: str) -> Restored:
    return restore(release)


def one(items: list[dict], **fields: object) -> dict:
    """The one item that has these fields."""
    found = [item for item in items if all(item.get(name) == value for name, value in fields.items())]
    assert len(found) == 1, f"{len(found)} items with {fields} in {json.dumps(items, indent=1)}"
    return found[0]


def expect_rows(found: list[dict], expected: list[dict]) -> None:
    """The same rows in any order. They may have more fields now."""
    for row in expected:
        one(found, **row)
    assert len(found) == len(expected) > 0


def without_resumed(rows: list[dict]) -> list[dict]:
    """The unfinished batch adds to the accounts of its model while the tests run."""
    return [row for row in rows if row["model"] != "slow"]


def expect_five_answers(node: Restored, batch: dict, user: str) -> None:
    output = node.get(f"/v1/files/{batch['output_file_id']}/content", user)
    answers = [json.loads(line) for line in output.text.splitlines()]
    assert sorted(answer["custom_id"] for answer in answers) == [f"line-{number}" for number in range(1, 6)]
    assert {answer["response"]["status_code"] for answer in answers} == {200}


def test_api_key(node: Restored):
    node.expect_until(node.made["madeAt"] + 364 * DAY_SECONDS)
    keys = node.read("/v1/keys", "alice")["data"]
    one(keys, name="notebook", models=["chat"], tokensPerDay=5000, networks=["127.0.0.0/8"])
    assert node.get("/v1/models", token=node.made["key"]).status_code == 200


def test_revoked_api_key(node: Restored):
    assert node.get("/v1/models", token=node.made["revokedKey"]).status_code == 401


def test_blocked_user(node: Restored):
    blocks = node.read("/mesh/blocks")["blocks"]
    one(blocks, kind="user", subject="mallory", reason="took what was not theirs", by="olga")
    assert node.get("/v1/models", "mallory").json()["error"]["code"] == "user_blocked"


def test_blocked_model(node: Restored):
    node.expect_until(node.made["madeAt"] + 2999 * DAY_SECONDS)
    one(node.read("/mesh/blocks")["blocks"], kind="model", subject="far")


def test_audit_log(node: Restored):
    entries = node.read("/mesh/audit?after=0&limit=1000")["entries"]
    one(entries, sequence=1, detail="the audit log begins")
    one(entries, kind="join", subject="site-b/b1")
    one(entries, kind="block", subject="user mallory")
    one(entries, **node.made["auditHead"])
    assert {entry["sequence"] for entry in entries} >= set(range(1, node.made["auditHead"]["sequence"]))


def test_audit_log_is_verified(node: Restored):
    assert "is intact" in node.run("audit", "verify", "--config", node.folder / "node.json5")


def test_accounts(node: Restored):
    found = node.read("/mesh/usage?by=user,model,project")["rows"]
    expect_rows(without_resumed(found), without_resumed(node.made["usage"]))


def test_statement_of_accounts(node: Restored):
    found = node.read("/mesh/usage/statements")["statements"]
    expect_rows(found, node.made["statements"])
    assert all(statement["jws"] for statement in found)


def test_response(node: Restored):
    found = node.read(f"/v1/responses/{node.made['response']}", "alice")
    assert found["output"][0]["content"][0]["text"] == node.made["responseText"]


def test_response_input(node: Restored):
    found = node.read(f"/v1/responses/{node.made['response']}/input_items", "alice")
    assert found["data"][0]["content"][0]["text"] == "My name is Ada."


def test_file(node: Restored, release: str):
    assert node.read(f"/v1/files/{node.made['file']}", "alice")["filename"] == "notes ä.txt"
    assert node.get(f"/v1/files/{node.made['file']}/content", "alice").text == f"heritage of {release}"


def test_batch(node: Restored):
    batch = node.read(f"/v1/batches/{node.made['batch']}", "alice")
    assert batch["status"] == "completed" and batch["metadata"] == {"what": "heritage"}
    expect_five_answers(node, batch, "alice")


def test_receipt(node: Restored):
    receipt = one(node.read(f"/mesh/requests/{node.made['request']}")["parts"], node="site-a/a1")["receipt"]
    assert (receipt["model"], receipt["user"]) == ("chat", "alice")


def test_receipt_of_a_request_served_by_a_peer(node: Restored):
    receipt = one(node.read(f"/mesh/requests/{node.made['farRequest']}")["parts"], node="site-a/a1")["receipt"]
    assert receipt["site"] == "site-b"


def test_provenance(node: Restored, tmp_path: pathlib.Path):
    """The request is still known: the node signs a new record of it."""
    answer = node.get(f"/v1/provenance/{node.made['request']}", "alice")
    assert answer.status_code == 200, answer.text
    (tmp_path / "record.json").write_bytes(answer.content)
    assert "proven: chat" in node.run("verify", tmp_path / "record.json", "--ca", node.folder / "ca.pem")


def test_signed_record(node: Restored):
    """Users have records that the released program signed."""
    assert "proven: chat" in node.run("verify", node.folder / "record.json", "--ca", node.folder / "ca.pem")


def test_pinned_model(node: Restored):
    model = one(node.read("/mesh/catalog")["models"], id="late")
    assert one(model["sites"], site="site-a")["kept"] is True


def test_invitation(node: Restored):
    node.expect_until(node.made["madeAt"] + 29 * DAY_SECONDS)
    one(node.read("/mesh/federation/invites")["invites"], site="site-c", nodes=2, used=0)


def test_admission(node: Restored):
    one(node.read("/mesh/federation")["admissions"], site="site-b", domains=["b.example.org"])


def test_revocation(node: Restored):
    one(node.read("/mesh/federation")["revocations"], site="site-d", reason="left the federation")


def test_root(node: Restored):
    assert node.read("/mesh/federation")["bundle"]["roots"][0]["subject"] == "CN=heritage mesh root"


def test_quota(node: Restored):
    node.expect_until((node.made["madeAt"] // DAY_SECONDS + 1) * DAY_SECONDS - 60)
    found = node.read("/mesh/quotas")["quotas"]
    for row in node.made["quotas"]:
        # Her unfinished batch goes on using tokens.
        if row["subject"] != "user:static:carol":
            one(found, **{name: row[name] for name in ("rule", "subject", "taken", "borrowed")})


def test_known_peer(node: Restored):
    """The node has no seeds, so it has this address from its state."""
    node.peer.settimeout(SECONDS)
    node.peer.accept()[0].close()


@since_7408211
def test_api_key_of_an_openid_user(node: Restored):
    node.expect_until(node.made["madeAt"] + 29 * DAY_SECONDS)
    user = node.read("/v1/whoami", token=node.made["openIDKey"])
    assert (user["username"], user["subject"]) == ("ada@example.org", node.made["openIDSubject"])
    assert user["groups"] == [node.made["openIDSubject"].replace("#1", "#physics")]


@since_7408211
@pytest.mark.parametrize("scope", ["entered", "served"])
def test_accounts_by_peer(node: Restored, scope: str):
    found = node.read(f"/mesh/usage?by=peer,model&scope={scope}")["rows"]
    expect_rows(without_resumed(found), without_resumed(node.made["usageByPeer"][scope]))


@since_7408211
def test_single_accounts_out_of_groups(node: Restored):
    """Local requests and hops in both directions; half of the hops are not compared with the peer's records yet."""
    assert len(node.made["requests"]) == 24
    for request in node.made["requests"]:
        part = one(node.read(f"/mesh/requests/{request['id']}")["parts"], node="site-a/a1")
        user = request["user"] + ("@site-b" if request["entry"] == "site-b" else "")
        one(part["accounts"], entry=NODES[request["entry"]], server=NODES[request["server"]], user=user,
            **{name: request[name] for name in ("model", "inputTokens", "outputTokens")})


@since_7408211
def test_single_signed_records_out_of_groups(node: Restored, tmp_path: pathlib.Path):
    local = [request for request in node.made["requests"] if request["entry"] == request["server"]]
    assert len(local) == 8
    for request in local:
        record = node.read(f"/v1/provenance/{request['id']}", request["user"])
        (tmp_path / "record.json").write_text(json.dumps(record))
        said = node.run("verify", tmp_path / "record.json", "--ca", node.folder / "ca.pem", "--json")
        one(json.loads(said)["proven"], requestId=request["id"], model="chat", site="site-a")


@since_7408211
def test_failed_request(node: Restored):
    part = one(node.read(f"/mesh/requests/{node.made['failedRequest']}")["parts"], node="site-a/a1")
    one(part["accounts"], user="bob", status=400)
    assert part["receipt"]["user"] == "bob"


@since_7408211
def test_purged_user(node: Restored):
    part = one(node.read(f"/mesh/requests/{node.made['purgedRequest']}")["parts"], node="site-a/a1")
    assert one(part["accounts"], model="chat") and "dave" not in json.dumps(part)


@since_7408211
def test_message_batch(node: Restored):
    result = node.read(f"/v1/messages/batches/{node.made['messageBatch']}/results", "alice")
    assert (result["custom_id"], result["result"]["message"]["content"][0]["text"]) == ("only", "from the stub")


@since_7408211
def test_unfinished_batch(node: Restored):
    """It continues, with only those lines that had no answer."""
    node.expect_until(node.made["madeAt"] + DAY_SECONDS - 600)
    path = f"/v1/batches/{node.made['unfinishedBatch']}"
    wait_for("the batch is completed", lambda: node.read(path, "carol")["status"] == "completed", SECONDS)
    expect_five_answers(node, node.read(path, "carol"), "carol")
    sent = {line for request in node.server.requests for line in re.findall(rb"line-\d", request["body"])}
    assert sent == {b"line-3", b"line-4", b"line-5"}


@since_7408211
def test_batch_on_the_files_of_a_site(node: Restored):
    node.expect_until(node.made["madeAt"] + 89 * DAY_SECONDS)
    one(node.read("/resource_server/v1/batches", "bob"), id=node.made["siteBatch"], status="completed")
    result = node.read(f"/resource_server/v1/batches/{node.made['siteBatch']}/result", "bob")
    assert (result["num_responses"], result["total_tokens"]) == (5, 40)


@since_7408211
def test_unfinished_batch_on_the_files_of_a_site(node: Restored):
    node.expect_until(node.made["madeAt"] + DAY_SECONDS)
    batch = one(node.read("/resource_server/v1/batches", "bob"), id=node.made["unfinishedSiteBatch"], status="running")
    assert batch["input_file"].endswith("/unfinished.jsonl") and batch["progress"]["lines"] == 5


@since_7408211
def test_globus_functions(release: str, tmp_path: pathlib.Path):
    """Sites allow functions by UUID. A function gets a new one only if its text has changed."""
    with closed_port() as nobody, emulation(tmp_path) as globus:
        directory, _ = unpack(release, tmp_path, server=nobody, nobody=nobody, globus=globus.url.removeprefix("http://"))
        stored = json.loads((directory / "state/globus-functions.json").read_text())
        done = run("globus", "register", "--config", directory / "node.json5", "--json")
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)["functions"]
    for name in ("inference", "batch"):
        text = f"meshnode_{name}\n".encode() + (ROOT / f"Sources/Globus/Functions/{name}.py").read_bytes()
        kept = stored.get(hashlib.sha256(text).hexdigest())
        one(found, name=f"meshnode_{name}", **({"new": False, "id": kept} if kept else {"new": True}))


@since_7408211
def test_history(node: Restored):
    node.expect_until(node.made["madeAt"] + 3 * DAY_SECONDS)
    one(node.made["history"], node="b1", state="left")
    expect_rows(node.read("/mesh/history")["changes"][:len(node.made["history"])], node.made["history"])


@since_7408211
def test_witnessed_heads(node: Restored):
    expect_rows(node.read("/mesh/audit/witnesses?site=site-b")["heads"], node.made["witnessed"])


@since_7408211
def test_entries_that_syslog_did_not_get(node: Restored):
    """The server was never reached, so all entries of the release are missing there."""
    entries = node.read(f"/mesh/audit?after={node.made['auditHead']['sequence']}&limit=1000")["entries"]
    assert ": 1 to " in one(entries, subject="syslog")["detail"]


def test_no_file_was_set_aside(node: Restored):
    assert not list((node.folder / "state").rglob("*.damaged-*"))
