"""Nodes of the last release and of this program form one mesh, whichever is upgraded first.

Alpha runs the release, and beta this program. Every test asks in both directions.
"""

import contextlib
import json
import pathlib
import subprocess
from collections.abc import Iterator

import pytest
from federations import Member, federation, know_each_other, start_together

from testkit.inference.server_stand_in import NAME, StandIn
from testkit.inference.stub import CHAT_MODEL, USAGE, Stub
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM

SECONDS = 60
DAY_TOKENS = 200
QUESTION = [{"role": "user", "content": "Hello."}]


@pytest.fixture(scope="module")
def stub() -> Iterator[Stub]:
    server = Stub()
    yield server
    server.close()


@pytest.fixture(scope="module")
def mixed(released: pathlib.Path, stub: Stub, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Member]]:
    def site(name: str) -> dict:
        server = {"kind": "openai", "url": f"http://127.0.0.1:{stub.port}/v1", "upstreamModel": CHAT_MODEL}
        return {
            "models": [{"id": f"{kind}{name}", "backend": server} for kind in ("at-", "closed-at-", "quota-of-")],
            "accounts": {"reconcileSeconds": 0.5}, "receipts": {"sampledShare": 1},
            "quotas": [
                {"name": "closed", "peers": ["*"], "models": [f"closed-at-{name}"], "requestsPerMinute": 0},
                *({"name": f"day-{other}", "each": "user", "models": [f"quota-of-{other}"], "tokensPerDay": DAY_TOKENS,
                   "shared": True} for other in ("alpha", "beta"))],
        }

    with federation(tmp_path_factory.mktemp("mixed"), {name: site(name) for name in ("alpha", "beta")}) as members:
        start_together(dict(zip(members, [released, PROGRAM])))
        know_each_other(members, {"alpha": "at-alpha", "beta": "at-beta"})
        yield members


@pytest.fixture(params=["release-to-current", "current-to-release"])
def pair(request: pytest.FixtureRequest, mixed: list[Member]) -> tuple[Member, Member]:
    """The node that a request comes to, and the one that has the model."""
    alpha, beta = mixed
    return (alpha, beta) if request.param == "release-to-current" else (beta, alpha)


def test_plain(pair: tuple[Member, Member]):
    entry, server = pair
    answer = entry.chat(f"at-{server.site}")
    assert answer.status_code == 200, answer.text
    assert answer.headers["x-mesh-site"] == server.site
    assert answer.json()["choices"][0]["message"]["content"] == "from the stub"


def test_streamed(pair: tuple[Member, Member]):
    entry, server = pair
    answer = entry.chat(f"at-{server.site}", stream=True, stream_options={"include_usage": True})
    events = [line.removeprefix("data: ") for line in answer.text.splitlines() if line]
    assert answer.status_code == 200 and events[-1] == "[DONE]", answer.text
    assert json.loads(events[-2])["usage"] == USAGE
    deltas = [json.loads(event)["choices"][0]["delta"]["content"] for event in events[:-2]]
    assert deltas == [f"é{index} " for index in range(5)]


@pytest.mark.parametrize("is_streamed", [False, True])
def test_anthropic(pair: tuple[Member, Member], is_streamed: bool):
    entry, server = pair
    body = {"model": f"at-{server.site}", "max_tokens": 8, "messages": QUESTION, "stream": is_streamed}
    answer = entry.post("/v1/messages", json=body)
    assert answer.status_code == 200 and answer.headers["x-mesh-site"] == server.site, answer.text
    if is_streamed:
        events = [json.loads(line[6:]) for line in answer.text.splitlines() if line.startswith("data: ")]
        assert events[-1]["type"] == "message_stop"
        text = "".join(event["delta"]["text"] for event in events if event["type"] == "content_block_delta")
        assert text == "".join(f"é{index} " for index in range(5))
    else:
        assert answer.json()["content"] == [{"type": "text", "text": "from the stub"}]


def test_the_release_gets_a_current_part_of_a_large_catalog(released: pathlib.Path, tmp_path: pathlib.Path):
    with contextlib.closing(StandIn()) as server:
        server.cards += [{"id": f"lora-{number:04}", "parent": NAME} for number in range(1000)]
        model = {"id": "m", "adapters": "*", "backend": {"kind": "openai", "url": server.url, "upstreamModel": NAME}}
        with federation(tmp_path, {"old": {}, "new": {"models": [model]}}) as (old, new):
            start_together({old: released, new: PROGRAM})
            wait_for("the release sees adapters", lambda: old.knows("new", "lora-0040"), 60)
            assert old.chat("lora-0040").is_success and old.chat("m").is_success
            del server.cards[1:501]
            wait_for("the release sees the change",
                     lambda: old.knows("new", "lora-0540") and not old.knows("new", "lora-0040"), 60)


def test_batch(pair: tuple[Member, Member]):
    entry, server = pair
    body = {"model": f"at-{server.site}", "messages": QUESTION}
    lines = [json.dumps({"custom_id": str(number), "method": "POST", "url": "/v1/chat/completions", "body": body})
             for number in range(5)]
    file = entry.post("/v1/files", files={"file": ("input.jsonl", "\n".join(lines))}, data={"purpose": "batch"}).json()
    order = {"input_file_id": file["id"], "endpoint": "/v1/chat/completions", "completion_window": "24h"}
    batch = entry.post("/v1/batches", json=order).json()

    def ended() -> dict | None:
        found = entry.read(f"/v1/batches/{batch['id']}", "user")
        return found if found["status"] in ("completed", "failed") else None

    found = wait_for("the batch has ended", ended, SECONDS)
    assert found["request_counts"] == {"total": 5, "completed": 5, "failed": 0}, found


def test_quota_of_the_server(pair: tuple[Member, Member]):
    """The server's refusal reaches the user in the entry's answer."""
    entry, server = pair
    answer = entry.chat(f"closed-at-{server.site}")
    assert answer.status_code == 429 and answer.json()["error"]["code"] == "insufficient_quota", answer.text
    assert f"site {server.site}" in answer.json()["error"]["message"]


def test_request_as_both_nodes_know_it(pair: tuple[Member, Member]):
    entry, server = pair
    request = entry.chat(f"at-{server.site}").headers["x-request-id"]

    def is_known_to_both() -> bool:
        """Whether each node shows its own account of the request and the other's, and they are the same."""
        for member in pair:
            accounts = {part["node"]: part["accounts"] for part in member.read(f"/mesh/requests/{request}")["parts"]}
            rows = [(row["entry"], row["server"], row["outputTokens"]) for rows in accounts.values() for row in rows]
            assert set(accounts) == {"alpha/n1", "beta/n1"}
            assert rows == [(f"{entry.site}/n1", f"{server.site}/n1", USAGE["completion_tokens"])] * 2
        return True

    wait_for("both have the request", is_known_to_both, SECONDS)


def test_provenance(pair: tuple[Member, Member], released: pathlib.Path, tmp_path: pathlib.Path):
    """What one program signs the other verifies."""
    entry, server = pair
    request = entry.chat(f"at-{server.site}").headers["x-request-id"]
    record = wait_for("the record", lambda: entry.read(f"/v1/provenance/{request}", "user"), SECONDS)
    (tmp_path / "record.json").write_text(json.dumps(record))
    root = json.loads(entry.configuration.read_text())["trust"]["caFile"]
    program = released if entry.site == "alpha" else PROGRAM
    done = subprocess.run([program, "verify", tmp_path / "record.json", "--ca", root], check=False, capture_output=True,
                          text=True, timeout=SECONDS)
    assert done.returncode == 0 and f"proven: at-{server.site}" in done.stdout, done.stdout + done.stderr


def test_drain(pair: tuple[Member, Member]):
    """The other node sends nothing to a node that drains, and sends requests again when that has ended."""
    entry, server = pair

    def is_served() -> bool:
        return entry.chat(f"at-{server.site}").status_code == 200

    def is_draining() -> bool:
        sites = {site["site"]: site["nodes"] for site in entry.read("/mesh/topology")["sites"]}
        return sites[server.site][0]["draining"]

    assert server.post("/mesh/drain", "operator").status_code == 200
    try:
        wait_for("the drain is known", is_draining, SECONDS)
        assert not is_served()
    finally:
        assert server.post("/mesh/undrain", "operator").status_code == 200
    wait_for("requests go there again", is_served, SECONDS)


def test_accounts(pair: tuple[Member, Member]):
    """Both have the same requests and tokens in their books, and each has the other's signature for it."""
    entry, server = pair
    assert entry.chat(f"at-{server.site}").status_code == 200

    def book(member: Member, scope: str, peer: Member) -> dict:
        rows = member.read(f"/mesh/usage?by=peer&scope={scope}")["rows"]
        row = next(row for row in rows if row["peer"] == f"{peer.site}/n1")
        return {name: row[name] for name in ("requests", "failures", "inputTokens", "outputTokens", "cachedTokens")}

    def agree() -> bool:
        signed = [row["peer"] for row in entry.read("/mesh/usage/statements")["statements"]]
        return f"{server.site}/n1" in signed and book(entry, "entered", server) == book(server, "served", entry)

    wait_for("the books agree", agree, SECONDS)
    assert entry.read("/mesh/usage/disputes") == server.read("/mesh/usage/disputes") == {"disputes": []}


def test_shared_quota(pair: tuple[Member, Member]):
    """A node that has used its own share borrows of the other, and both say how much.

    Last, since nodes lend to each other only about a minute after they have met.
    """
    entry, lender = pair

    def stand(member: Member) -> dict:
        rows = member.read("/mesh/quotas")["quotas"]
        return next((row for row in rows if row["rule"] == f"day-{entry.site}"), {"borrowed": 0, "lent": 0, "taken": 0})

    def is_spent() -> bool:
        while (answer := entry.chat(f"quota-of-{entry.site}")).status_code == 200:
            pass
        assert answer.status_code == 429, answer.text
        own, other = stand(entry), stand(lender)
        assert own["taken"] <= DAY_TOKENS
        return own["taken"] > DAY_TOKENS / 2 and own["borrowed"] == other["lent"] > 0

    wait_for("more than its own share is used", is_spent, 2 * SECONDS)
