"""The state directory that each released program left opens in this one, whole.

One node is started on a copy of each. An archive holds some of everything that a node stores; `made.json` in it has the
names and values to look for. `write_state.py` writes the archive of a new release. Jobs and model starts are in
`test_stored_jobs.py`, background responses and the terms of batches and tables in `test_stored_batches.py`, the
link with another federation in `test_stored_link.py`, and replicas in `test_stored_replicas.py`.
"""

import contextlib
import hashlib
import json
import pathlib
import re
from collections.abc import Iterator

import pytest
import write_service
from heritage import DISCOVERED_MODEL, question
from releases import RELEASES, since
from stored_state import SECONDS, Restored, closed_port, one, restored, unpack
from write_batches import GROUP, GROUP_DEFAULTS, GROUP_MEMBER, HELD, TWIN

from testkit.clients.tables import rows_of
from testkit.processes import wait_for
from testkit.rigs.harness import ROOT, run
from testkit.stand_ins.globus_emulation import emulation

DAY_SECONDS = 86400
NODES = {"site-a": "site-a/a1", "site-b": "site-b/b1"}
# An unfinished batch, running jobs and some tests add to the accounts of these models.
MODELS_IN_USE = {"slow", "salted", "pinned-job", "guest-job", "clinic", TWIN, "rationed", GROUP_MEMBER,
                 write_service.MODEL}

since_7408211 = pytest.mark.parametrize("release", since("7408211"))
since_f4750146 = pytest.mark.parametrize("release", since("f4750146"))
since_28bc51b4 = pytest.mark.parametrize("release", since("28bc51b4"))
since_5c14c2cd = pytest.mark.parametrize("release", since("5c14c2cd"))
since_026c7072 = pytest.mark.parametrize("release", since("026c7072"))


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, Restored]]:
    """All start at once, because each waits some seconds for the peer that it knew."""
    with contextlib.ExitStack() as stack:
        yield {release: stack.enter_context(restored(release, tmp_path_factory.mktemp(release)))
               for release in RELEASES}


@pytest.fixture(params=RELEASES)
def release(request: pytest.FixtureRequest) -> str:
    """Each release's commit. A test that holds for some of them only parametrizes this name itself."""
    return request.param


@pytest.fixture
def node(nodes: dict[str, Restored], release: str) -> Restored:
    nodes[release].await_ready()
    return nodes[release]


def expect_rows(found: list[dict], expected: list[dict]) -> None:
    """The same rows in any order. They may have more fields now."""
    for row in expected:
        one(found, **row)
    assert len(found) == len(expected) > 0


def expect_whole(found: object, stored: object, path: str = "") -> None:
    """Every stored value is there, however deep. Objects may have more fields now."""
    if isinstance(stored, dict) and isinstance(found, dict):
        for name, value in stored.items():
            assert name in found, f"{path}.{name} is lost"
            expect_whole(found[name], value, f"{path}.{name}")
    elif isinstance(stored, list) and isinstance(found, list) and len(found) == len(stored):
        for index, value in enumerate(stored):
            expect_whole(found[index], value, f"{path}[{index}]")
    else:
        assert found == stored, path


def without_models_in_use(rows: list[dict]) -> list[dict]:
    return [row for row in rows if row["model"] not in MODELS_IN_USE]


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
    expect_rows(without_models_in_use(found), without_models_in_use(node.made["usage"]))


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
    expect_rows(without_models_in_use(found), without_models_in_use(node.made["usageByPeer"][scope]))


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
        directory, _ = unpack(release, tmp_path, server=nobody, nobody=nobody, vllm=nobody,
                              globus=globus.url.removeprefix("http://"))
        stored = json.loads((directory / "state/globus-functions.json").read_text())
        done = run("globus", "register", "--config", directory / "node.json5", "--json")
    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)["functions"]
    for name in ("inference", "batch"):
        text = f"meshnode_{name}\n".encode() + (ROOT / f"Sources/Platform/Globus/Functions/{name}.py").read_bytes()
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


@since_f4750146
def test_continued_response(node: Restored):
    items = node.read(f"/v1/responses/{node.made['continuedResponse']}/input_items?order=asc", "carol")["data"]
    assert [item["content"][0]["text"] for item in items] == ["First.", "from the stub", "Second."]


@since_f4750146
def test_reference_to_an_item_of_a_response(node: Restored):
    items = [{"type": "item_reference", "id": node.made["responseItem"]}, {"role": "user", "content": "Third."}]
    answer = node.post("/v1/responses", "carol", {"model": "slow", "input": items})
    assert answer.status_code == 200, answer.text
    assert b"from the stub" in node.server.request_with("Third.")["body"]


@since_f4750146
def test_cache_salt(node: Restored):
    """With another salt, the server would no longer find the user's cached prompts."""
    node.await_state("salted", "running")
    answer = node.post("/v1/chat/completions", "carol", question("salted"))
    assert answer.status_code == 200, answer.text
    assert node.vllm.generated[-1]["cache_salt"] == node.made["cacheSalt"]


@since_f4750146
def test_name_of_an_openid_user(node: Restored):
    node.expect_until(node.made["madeAt"] + 399 * DAY_SECONDS)
    assert node.post("/mesh/purge", "olga", {"user": node.made["seenName"]}).json()["removed"]["names"] == 1


@since_f4750146
def test_announced_maintenance(node: Restored):
    node.expect_until(node.made["madeAt"] + 2999 * DAY_SECONDS)
    wait_for("it is announced", lambda: node.offer("chat")["maintenance"] == node.made["maintenance"], SECONDS)


@since_28bc51b4
def test_person_with_a_key_and_a_browser(node: Restored):
    node.expect_until(node.made["madeAt"] + 29 * DAY_SECONDS)
    erin = node.made["people"]
    for token in (erin["key"], erin["login"]):
        assert node.get(f"/v1/files/{erin['file']}/content", token=token).text == "of erin"


@since_28bc51b4
def test_links_of_a_person(node: Restored):
    node.expect_until(node.made["madeAt"] + 6 * DAY_SECONDS)
    erin = node.made["people"]
    assert node.client.post("/page/link", json={"secret": erin["usedLink"]}).is_client_error
    login = node.client.post("/page/link", json={"secret": erin["link"]}).raise_for_status().json()["token"]
    assert node.read("/v1/whoami", token=login)["username"] == "erin"


@since_28bc51b4
def test_removed_person(node: Restored):
    assert [person["name"] for person in node.read("/mesh/users")["users"]] == ["erin"]
    assert node.get("/v1/models", token=node.made["people"]["removedKey"]).status_code == 401


@since_28bc51b4
def test_spent_quota_of_the_month(node: Restored):
    """Bob spent it days before the release stopped. `test_quota` has the counts, also of a shared monthly quota."""
    node.expect_until((node.made["madeAt"] // DAY_SECONDS + 1) * DAY_SECONDS - 60)
    node.await_state("rationed", "running")
    refused = node.post("/v1/chat/completions", "bob", question("rationed"))
    assert refused.status_code == 429 and "monthly" in refused.text, refused.text
    assert node.post("/v1/chat/completions", "carol", question("rationed")).status_code == 200


@since_28bc51b4
def test_discovered_model(node: Restored):
    """Its server is away, so only the stored list has it."""
    wait_for("it is offered", lambda: node.offer(DISCOVERED_MODEL), SECONDS)


@since_5c14c2cd
def test_added_service(node: Restored):
    """The service refuses every request without its key, and the entry admits only those whom `add` named."""
    node.await_state(write_service.MODEL, "running")
    answer = node.post("/v1/chat/completions", "carol", question(write_service.MODEL, "For the service."))
    assert answer.status_code == 200, answer.text
    assert node.service.request_with("For the service.")["headers"]["Authorization"] == f"Bearer {write_service.KEY}"
    assert node.post("/v1/chat/completions", "vera", question(write_service.MODEL)).status_code == 403


@since_5c14c2cd
def test_added_service_is_removed_with_its_key(release: str, tmp_path: pathlib.Path):
    with closed_port() as nobody:
        directory, _ = unpack(release, tmp_path, nobody=nobody)
        [key_file] = (directory / "added-keys").iterdir()
        done = run("remove", write_service.MODEL, "--config", directory / "node.json5")
    assert done.returncode == 0, done.stderr
    assert not key_file.exists() and key_file.name not in (directory / "node.json5").read_text()


@since_5c14c2cd
@pytest.mark.parametrize("given", [{}, {"temperature": 1}])
def test_group_with_defaults(node: Restored, given: dict):
    node.await_state(GROUP_MEMBER, "running")
    text = f"For the group, with {len(given)} fields."
    answer = node.post("/v1/chat/completions", "carol", question(GROUP, text, **given))
    assert answer.status_code == 200, answer.text
    expect_whole(json.loads(node.server.request_with(text)["body"]), GROUP_DEFAULTS | given)


@since_5c14c2cd
def test_table_from_a_ris_file(node: Restored):
    stored = node.made["references"]
    path = f"/v1/batches/{stored['batch']['id']}"
    expect_whole(node.read(path, "carol"), stored["batch"])
    expect_whole(node.read(f"{path}/summary", "carol"), stored["summary"])
    result = node.get(f"{path}/table", "carol").content
    assert result.decode() == stored["result"]
    names, first, _ = rows_of(result)
    expect_whole(dict(zip(names, first)), {
        "title": "Bees", "abstract": "On bees, and hives.", "authors": "Doe, J; Müller, R", "year": "2020",
        "doi": "10.1/b", "answer": "from the stub"})


@since_5c14c2cd
def test_unfinished_table_from_a_ris_file(node: Restored):
    """It continues with only the record that had no answer, and with the defaults of its group."""
    node.expect_until(node.made["madeAt"] + DAY_SECONDS - 600)
    path = f"/v1/batches/{node.made['references']['unfinished']}"
    wait_for("the table is completed", lambda: node.read(path, "carol")["status"] == "completed", SECONDS)
    finished = node.made["references"]["result"].replace("On ants.", HELD)
    assert node.get(f"{path}/table", "carol").content.decode() == finished
    sent = json.loads(node.server.request_with("Screen ")["body"])
    expect_whole(sent, GROUP_DEFAULTS | {"messages": [{"content": f"Screen Ants: {HELD}"}]})


@since_5c14c2cd
def test_whole_receipts(node: Restored):
    """Of a local, a forwarded and a failed request, and of one each to a service, over a link and to a group."""
    assert len(node.made["receipts"]) == 6
    for stored in node.made["receipts"]:
        expect_whole(node.read(f"/mesh/receipts/{stored['id']}"), stored)


@since_5c14c2cd
def test_receipts_are_explained_but_not_replayed(node: Restored):
    for request in (node.made["farRequest"], node.made["linkRequests"]["entered"]):
        arguments = ("receipts", request, "--node", node.client.base_url)
        assert "LOAD HEARD" in node.run(*arguments, token="heritage-token-of-olga")
        replayed = run(*arguments, "--replay", token="heritage-token-of-olga", environment=node.environment)
        assert replayed.returncode == 1 and "cannot be replayed" in replayed.stderr


@since_026c7072
def test_table_with_earlier_answers(node: Restored):
    """It has the rows of two files, and its second question was about one of them."""
    stored = node.made["questions"]
    path = f"/v1/batches/{stored['batch']['id']}"
    expect_whole(node.read(path, "carol"), stored["batch"])
    expect_whole(node.read(f"{path}/summary", "carol"), stored["summary"])
    assert node.get(f"{path}/table", "carol").content.decode() == stored["result"]


@since_026c7072
def test_unfinished_question_about_earlier_answers(node: Restored):
    node.expect_until(node.made["madeAt"] + DAY_SECONDS - 600)
    path = f"/v1/batches/{node.made['questions']['unfinished']}"
    wait_for("the table is completed", lambda: node.read(path, "carol")["status"] == "completed", SECONDS)
    answer, left_out = "from the stub", "not asked: left out by id"
    assert rows_of(node.get(f"{path}/table", "carol").content) == [
        ["id", "note", "answer_1", "error_1", "answer_2", "error_2", "answer", "error"],
        ["1", "Grüße.", answer, "", answer, "", "", left_out],
        ["2", HELD, answer, "", "", left_out, answer, ""]]
    assert node.server.request_with(f"After {answer}: {HELD}")


@since_026c7072
def test_added_job_is_submitted_with_its_options(node: Restored):
    node.run("pin", write_service.JOB_MODEL, "--node", node.client.base_url, token="heritage-token-of-olga")
    [submitted] = wait_for("its job is submitted", lambda: [
        action for action in node.cluster.actions() if write_service.JOB_MODEL in action], SECONDS)
    assert all(option in submitted for option in ("-q gpu", "-A heritage", "mem=")), submitted


def test_no_file_was_set_aside(node: Restored):
    assert not list((node.folder / "state").rglob("*.damaged-*"))
    assert "is damaged" not in node.log.read_text()
