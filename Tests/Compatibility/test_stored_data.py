"""The state directory that a released program left opens in this one, whole.

One node is started on a copy of it. The archive holds some of everything that a node stores; `made.json` in it has the
names and values to look for.
"""

import dataclasses
import json
import pathlib
import tarfile
import time
from collections.abc import Iterator

import httpx
import pytest
from harness import run
from nodes import serving
from processes import free_port, wait_for
from sites import COMPILER, Clock

HERE = pathlib.Path(__file__).parent
READY_SECONDS = 60
DAY_SECONDS = 86400
BLOCK_ENDS_AT = 2057262048


@dataclasses.dataclass
class Restored:
    """A node that runs on the old state."""

    folder: pathlib.Path
    client: httpx.Client
    made: dict
    now: float
    environment: dict[str, str]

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


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Restored]:
    folder = tmp_path_factory.mktemp("stored")
    with tarfile.open(HERE / "ce80511/state.tar.gz") as archive:
        archive.extractall(folder, filter="data")
    directory = folder / "state-ce80511/node"
    made = json.loads((directory / "made.json").read_text())
    configuration = directory / "node.json5"
    text = configuration.read_text()
    api = f"127.0.0.1:{free_port()}"
    for old, new in (("127.0.0.1:18401", api), ("127.0.0.1:18402", f"127.0.0.1:{free_port()}")):
        assert text.count(old) == 1
        text = text.replace(old, new)
    configuration.write_text(text)
    # Invitations, keys and quotas of that day have expired by the real clock.
    now = made["madeAt"] + 30
    environment = shifted_clock(folder, now)
    with (httpx.Client(base_url=f"http://{api}", timeout=60) as client,
          serving(configuration, environment) as (process, log)):
        restored = Restored(directory, client, made, now if environment else time.time(), environment)
        wait_for("the node is ready or ended", lambda: process.poll() is not None or restored.get("/readyz").is_success,
                 READY_SECONDS)
        assert process.poll() is None, f"the node does not start on the old state:\n{log.read_text()}"
        yield restored


def one(items: list[dict], **fields: object) -> dict:
    """The one item that has these fields."""
    found = [item for item in items if all(item.get(name) == value for name, value in fields.items())]
    assert len(found) == 1, f"{len(found)} items with {fields} in {json.dumps(items, indent=1)}"
    return found[0]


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
    node.expect_until(BLOCK_ENDS_AT)
    one(node.read("/mesh/blocks")["blocks"], kind="model", subject="far")


def test_audit_log(node: Restored):
    entries = node.read("/mesh/audit?after=0&limit=1000")["entries"]
    one(entries, sequence=1, detail="the audit log begins")
    one(entries, kind="join", subject="site-b/b1")
    one(entries, kind="block", subject="user mallory")
    assert {entry["sequence"] for entry in entries} >= set(range(1, 19))


def test_audit_log_is_verified(node: Restored):
    assert "is intact" in node.run("audit", "verify", "--config", node.folder / "node.json5")


def test_accounts(node: Restored):
    found = node.read("/mesh/usage?by=user,model,project")["rows"]
    for row in node.made["usage"]:
        one(found, **row)
    assert len(found) == len(node.made["usage"])


def test_statement_of_accounts(node: Restored):
    assert one(node.read("/mesh/usage/statements")["statements"], peer="site-b/b1", requests=1)["jws"]


def test_response(node: Restored):
    found = node.read(f"/v1/responses/{node.made['response']}", "alice")
    assert found["output"][0]["content"][0]["text"] == node.made["responseText"]


def test_response_input(node: Restored):
    found = node.read(f"/v1/responses/{node.made['response']}/input_items", "alice")
    assert found["data"][0]["content"][0]["text"] == "My name is Ada."


def test_file(node: Restored):
    assert node.read(f"/v1/files/{node.made['file']}", "alice")["filename"] == "notes ä.txt"
    assert node.get(f"/v1/files/{node.made['file']}/content", "alice").content == b"heritage of ce80511"


def test_batch(node: Restored):
    batch = node.read(f"/v1/batches/{node.made['batch']}", "alice")
    assert batch["status"] == "completed" and batch["metadata"] == {"what": "heritage"}
    output = node.get(f"/v1/files/{batch['output_file_id']}/content", "alice")
    answers = [json.loads(line) for line in output.text.splitlines()]
    assert sorted(answer["custom_id"] for answer in answers) == [f"line-{number}" for number in range(1, 6)]
    assert {answer["response"]["status_code"] for answer in answers} == {200}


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
    assert one(node.read("/mesh/quotas")["quotas"], rule="daily", subject="user:static:alice")["taken"] == 187


def test_no_file_was_set_aside(node: Restored):
    assert not list((node.folder / "state").rglob("*.damaged-*"))
