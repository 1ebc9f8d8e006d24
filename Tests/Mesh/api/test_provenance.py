"""Records of requests: which site answered and what it claimed to run; and what is kept of users, until it is purged."""

import copy
import hashlib
import json
import pathlib
import re
import subprocess
import sys

import httpx
import pytest
from conftest import REAL_MODEL

from testkit.contracts.shapes import assert_shape, count, instant, text, unknown_or
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, ROOT, Mesh, Node, contents, run

FACT = {"value": unknown_or(text), "provenance": lambda value: value in ("declared", "observed", "unknown")}
RECORD = {
    "version": count, "requestId": text, "at": instant, "signedAt": instant, "federation": text, "site": text, "node": text,
    "entry": text, "route": text, "model": text, "backend": text,
    "variant": {"repository": FACT, "revision": FACT, "dtype": FACT, "engine": FACT, "engineVersion": FACT},
    "parameters": {"sha256": text, "settings": lambda value: isinstance(value, dict)},
    "tokens": {"input": unknown_or(count), "output": unknown_or(count)}, "finish": unknown_or(text), "outcome": text}


def provenance(mesh: Mesh, node: Node, request: str, role: str = "user") -> httpx.Response:
    return mesh.get(f"/v1/provenance/{request}", role=role, node=node)


def verify(mesh: Mesh, folder: pathlib.Path, document: object, *arguments: object) -> subprocess.CompletedProcess:
    file = folder / "record.json"
    file.write_text(document if isinstance(document, str) else json.dumps(document))
    return run("verify", file, "--ca", mesh.ready["ca"], *arguments)


def test_a_record_proves_which_model_answered(mesh: Mesh, tmp_path: pathlib.Path):
    entry = mesh.node("alpha")
    body = {"model": "pair", "messages": [{"role": "user", "content": "Hello."}], "max_tokens": 8, "temperature": 0.7, "seed": 7}
    answer = mesh.post(entry, "/v1/chat/completions", json=body)
    request, site = answer.headers["x-request-id"], answer.headers["x-mesh-site"]
    found = provenance(mesh, entry, request)
    assert found.status_code == 200, found.text
    assert found.headers["content-type"] == "application/json" and found.headers["x-mesh-entry"] == "alpha/a1"
    record = found.json()["record"]
    assert_shape(record, RECORD)
    assert site in ("beta", "gamma") and record["site"] == site and record["entry"] == "alpha/a1"
    assert record["model"] == "pair" and record["requestId"] == request and record["outcome"] == "answered"
    usage = answer.json()["usage"]
    assert record["tokens"] == {"input": usage["prompt_tokens"], "output": usage["completion_tokens"]}
    assert record["finish"] == answer.json()["choices"][0]["finish_reason"]
    settings = {"max_tokens": 8, "temperature": 0.7, "seed": 7}
    digest = hashlib.sha256(json.dumps(settings, sort_keys=True, separators=(",", ":")).encode()).hexdigest()
    assert record["parameters"] == {"sha256": digest, "settings": settings}

    proven = verify(mesh, tmp_path, found.text)
    assert proven.returncode == 0, proven
    assert proven.stdout.startswith("proven: pair (")
    assert f") is the model claimed by the node that answered the request {request} of" in proven.stdout
    assert f"at site {site}; signed by {site}/" in proven.stdout and len(proven.stdout.splitlines()) == 1
    told = json.loads(verify(mesh, tmp_path, found.text, "--json").stdout)
    assert told["ok"] and told["proven"][0]["signer"].startswith(f"spiffe://tests/site/{site}/node/")
    sent = tmp_path / "request.json"
    sent.write_text(json.dumps(body, indent=2))
    assert verify(mesh, tmp_path, found.text, "--request", sent).returncode == 0
    sent.write_text(json.dumps({**body, "temperature": 0.8}))
    other = verify(mesh, tmp_path, found.text, "--request", sent)
    assert other.returncode == 1 and "other parameters" in other.stderr

    forged = copy.deepcopy(found.json())
    forged["record"]["model"] = "org/larger"
    refused = verify(mesh, tmp_path, forged)
    assert refused.returncode == 1 and "model was changed" in refused.stderr and not refused.stdout
    assert json.loads(verify(mesh, tmp_path, forged, "--json").stdout)["ok"] is False


def test_the_digest_is_computed_as_documented(mesh: Mesh, tmp_path: pathlib.Path):
    """By the lines of Python in the documentation, of a request that has all that they leave out."""
    _, _, rest = (ROOT / "docs/use/provenance.md").read_text().partition("```python\n")
    program = rest.partition("```")[0]
    body = {name: "x" for name in re.search('"""(.*?)"""', program, re.DOTALL)[1].split()}
    body |= {"model": "stub-chat", "messages": [{"role": "user", "content": "Hello."}], "stream": False, "tools": [],
             "functions": [], "stream_options": {}, "temperature": 1.0, "top_p": 1, "stop": ["\n", "é\U0001f600"], "own_field": {"b": 1e-7, "a": 10**19}}
    del body["tokens"], body["prompt"], body["input"]
    (tmp_path / "body.json").write_text(json.dumps(body, ensure_ascii=False))
    computed = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, check=True)
    answer = mesh.post(mesh.node("gamma"), "/v1/chat/completions", json=body)
    assert answer.status_code == 200, answer.text
    record = provenance(mesh, mesh.node("gamma"), answer.headers["x-request-id"]).json()["record"]
    assert record["parameters"] == {"sha256": computed.stdout.strip(), "settings": {"temperature": 1.0, "top_p": 1}}


def test_a_stream_and_a_request_that_runs_at_its_entry(mesh: Mesh, tmp_path: pathlib.Path):
    for site, model in (("beta", "solo"), ("alpha", "solo"), ("gamma", "stub-chat")):
        answer = mesh.chat(mesh.node(site), model, stream=True, stream_options={"include_usage": True})
        assert "[DONE]" in answer.text
        found = provenance(mesh, mesh.node(site), answer.headers["x-request-id"])
        assert found.status_code == 200, found.text
        record = found.json()["record"]
        assert record["site"] == answer.headers["x-mesh-site"] and record["outcome"] == "answered"
        assert verify(mesh, tmp_path, found.text).returncode == 0


def test_the_command_prints_what_verify_takes(mesh: Mesh):
    entry = mesh.node("alpha")
    request = mesh.chat(entry, "pair").headers["x-request-id"]
    printed = run("provenance", request, "--node", entry.api, token=mesh.tokens["user"])
    assert printed.returncode == 0, printed.stderr
    proven = subprocess.run(
        [PROGRAM, "verify", "-", "--ca", mesh.ready["ca"]], input=printed.stdout, capture_output=True, text=True, timeout=30)
    assert proven.returncode == 0 and request in proven.stdout, proven


def test_who_may_have_it(mesh: Mesh):
    entry = mesh.node("alpha")
    request = mesh.chat(entry, "pair").headers["x-request-id"]
    assert provenance(mesh, entry, request, role=None).status_code == 401
    refused = provenance(mesh, entry, request, role="viewer")
    assert refused.status_code == 403 and refused.json()["error"]["code"] == "not_your_request"
    assert provenance(mesh, entry, request, role="operator").status_code == 200
    elsewhere = provenance(mesh, mesh.node("beta"), request)
    assert elsewhere.status_code == 404 and "X-Mesh-Entry" in elsewhere.json()["error"]["message"]


def test_what_has_no_record(mesh: Mesh):
    entry = mesh.node("alpha")
    refused = mesh.chat(entry, "pair", headers={"Mesh-Require": "revision=none-such"})
    assert refused.status_code == 400
    assert provenance(mesh, entry, refused.headers["x-request-id"]).status_code == 404
    assert provenance(mesh, entry, "x" * 65).status_code == 400
    for name in ("req_none", "%27%20OR%201", "req_" + "0" * 32):
        assert provenance(mesh, entry, name).status_code == 404


@pytest.mark.parametrize(("content", "arguments", "code", "word"), [
    ("no JSON", [], 2, "expected JSON"), ("{}", [], 2, "record, jws and chain"), (None, [], 2, "none.json"),
    ("{}", ["--ca", "none.pem"], 2, "none.pem")])
def test_bad_files(mesh: Mesh, tmp_path: pathlib.Path, content: str | None, arguments: list, code: int, word: str):
    file = tmp_path / "none.json"
    if content is not None:
        file.write_text(content)
    result = run("verify", file, *(arguments or ["--ca", mesh.ready["ca"]]))
    assert result.returncode == code and word in result.stderr and len(result.stderr.strip().splitlines()) == 1, result


def test_a_record_by_its_own_word_alone_is_none(tmp_path: pathlib.Path):
    file = tmp_path / "record.json"
    file.write_text("{}")
    result = run("verify", file, environment={"MESHNODE_CA": ""})
    assert result.returncode == 2 and "--ca" in result.stderr


def test_it_outlives_a_restart_and_its_site_may_be_away(start_mesh, tmp_path: pathlib.Path):
    mesh = start_mesh("receipts.json5")
    answer = mesh.chat(mesh.node("alpha"), "pair")
    request, site = answer.headers["x-request-id"], answer.headers["x-mesh-site"]
    mesh.__exit__()
    mesh.ready_file.unlink()
    after = Mesh(mesh.topology, mesh.state.parent)
    try:
        entry = after.node("alpha")
        found = provenance(after, entry, request)
        assert found.status_code == 200 and found.json()["record"]["site"] == site, found.text
        assert verify(after, tmp_path, found.text).returncode == 0
        after.kill(after.node(site))
        away = provenance(after, entry, request)
        assert away.status_code == 503 and f"site {site}" in away.json()["error"]["message"]
        assert int(away.headers["retry-after"]) > 0
        # Who has the record needs no node at all.
        assert verify(after, tmp_path, found.text).returncode == 0
    finally:
        after.__exit__()


def kept_files(mesh: Mesh) -> dict[pathlib.Path, bytes]:
    return {mesh.log: mesh.log.read_bytes(), **contents(mesh.state)}


def test_nothing_of_what_was_said_is_kept_and_purge_forgets_the_rest(start_mesh):
    mesh = start_mesh("receipts.json5")
    entry, secret = mesh.node("alpha"), "the-users-own-words-7291"
    said = {"messages": [{"role": "system", "content": secret}, {"role": "user", "content": secret}], "user": secret,
            "tools": [{"type": "function", "function": {"name": "f", "description": secret}}], "stop": [secret]}
    answers = [mesh.chat(entry, "pair", **said), mesh.chat(entry, "common", **said), mesh.chat(entry, "pair", stream=True, **said)]
    answers.append(mesh.chat(entry, "pair", temperature="hot", **said))
    requests = [answer.headers["x-request-id"] for answer in answers if answer.status_code == 200]
    assert len(requests) >= 3
    for request in requests:
        found = provenance(mesh, entry, request)
        assert found.status_code == 200 and secret not in found.text
    database = pathlib.Path(entry.state) / "provenance.db"
    assert database.stat().st_mode & 0o777 == 0o600
    wait_for("the last request is written down", lambda: any(
        requests[-1].encode() in kept for path, kept in kept_files(mesh).items() if path.name.startswith("provenance.db")), 10)
    content = answers[0].json()["choices"][0]["message"]["content"]
    # Shorter, it could be in a file by chance.
    assert len(content) >= 12
    for path, kept in kept_files(mesh).items():
        assert secret.encode() not in kept, f"{path} holds the prompt"
        assert content.encode() not in kept, f"{path} holds the answer"

    key = mesh.post(entry, "/v1/keys", json={"name": "laptop"}).json()
    refused = run("purge", "--user", "user", "--node", entry.api, token=mesh.tokens["viewer"])
    assert refused.returncode == 1 and "role" in refused.stderr
    purged = run("purge", "--user", "user", "--node", entry.api, "--json", token=mesh.tokens["operator"])
    assert purged.returncode == 0, purged.stderr
    removed = json.loads(purged.stdout)["removed"]
    assert removed == {
        "apiKeys": 1, "receipts": len(answers), "provenance": len(requests), "accounts": len(requests), "answersForRetries": 0,
        "files": 0, "batches": 0, "names": 0, "failedRequests": 0, "cachedBodies": 0, "users": 0}
    assert provenance(mesh, entry, requests[0]).status_code == 404
    assert mesh.get("/mesh/receipts?limit=100", node=entry).json()["receipts"] == []
    gone = httpx.get(f"{entry.api}/v1/models", headers={"Authorization": f"Bearer {key['key']}"})
    assert gone.status_code == 401
    for path, kept in kept_files(mesh).items():
        if pathlib.Path(entry.state) in path.parents and path.name.startswith(("provenance.db", "receipts.db")):
            assert requests[0].encode() not in kept, f"{path} still holds it"
    entries = mesh.get("/mesh/audit", role="operator", node=entry).json()["entries"]
    assert [made["subject"] for made in entries if made["detail"].startswith("purge: ")] == ["user user"]
    again = run("purge", "--user", "user", "--node", entry.api, token=mesh.tokens["operator"])
    assert again.returncode == 0 and "WHAT" in again.stdout and "receipts           0" in again.stdout


@pytest.mark.parametrize("body, status", [
    ("", 400), ("{}", 400), ('{"user":7}', 400), ('{"user":""}', 400), ('{"user":"' + "x" * 300 + '"}', 400), ("x" * 5000, 413)])
def test_bad_orders_to_purge(mesh: Mesh, body: str, status: int):
    answer = mesh.post(mesh.node("alpha"), "/mesh/purge", role="operator", content=body)
    assert answer.status_code == status and answer.json()["error"]["message"]


def test_a_real_servers_answers(real_mesh: Mesh, tmp_path: pathlib.Path):
    """Of llama.cpp, at another site than the user's."""
    entry = real_mesh.node("alpha")
    body = {"model": REAL_MODEL, "max_tokens": 4, "seed": 1, "messages": [{"role": "user", "content": "Count to ten."}]}
    whole = real_mesh.post(entry, "/v1/chat/completions", json=body)
    streamed = real_mesh.post(
        entry, "/v1/chat/completions", json={**body, "stream": True, "stream_options": {"include_usage": True}})
    usage = whole.json()["usage"]
    records = []
    for answer in (whole, streamed):
        found = provenance(real_mesh, entry, answer.headers["x-request-id"])
        assert verify(real_mesh, tmp_path, found.text).returncode == 0
        records.append(found.json()["record"])
        assert records[-1]["tokens"] == {"input": usage["prompt_tokens"], "output": 4} and records[-1]["finish"] == "length"
        assert records[-1]["variant"]["engine"]["value"] == "llama.cpp"
    assert records[0]["parameters"] == records[1]["parameters"]
