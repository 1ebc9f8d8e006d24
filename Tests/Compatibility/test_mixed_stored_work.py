"""Tables, background responses, tasks and people work between a node of the last release and this program."""

import contextlib
import hashlib
import pathlib
import secrets
from collections.abc import Iterator

import pytest
from federations import Member, federation, know_each_other, start_together
from heritage import backend, question

from testkit.clients.tables import create, result_of, rows_of
from testkit.inference.stub import Stub
from testkit.inference.task_server import TaskServer
from testkit.processes import wait_for
from testkit.rigs.harness import PROGRAM, run
from testkit.rigs.nodes import TOKENS

SECONDS = 60
ANSWER = "from the stub"
CLASSES = {"phi": {"paths": ["onSite"]}, "internal": {"paths": ["onSite", "peer"]}}
# Only the holder of a random token has the same data at all sites.
RANDOM_TOKEN = secrets.token_hex(32)
HOLDERS = [{"name": role, "role": role, "sha256": hashlib.sha256(token.encode()).hexdigest()}
           for role, token in (TOKENS | {"user": RANDOM_TOKEN}).items()]


@pytest.fixture(scope="module")
def members(released: pathlib.Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Member]]:
    with contextlib.closing(Stub()) as stub, contextlib.closing(TaskServer("tasks")) as tasks:
        def site(name: str) -> dict:
            chat = {"id": f"at-{name}", "backend": backend(f"127.0.0.1:{stub.port}"), "dataClasses": list(CLASSES)}
            return {"models": [chat, tasks.entry(f"tasks-at-{name}")], "data": {"classes": CLASSES},
                    "responses": {"store": True}, "tokens": HOLDERS}

        with federation(tmp_path_factory.mktemp("mixed"), {name: site(name) for name in ("old", "new")}) as both:
            start_together(dict(zip(both, [released, PROGRAM])))
            for member in both:
                member.client.headers["Authorization"] = f"Bearer {RANDOM_TOKEN}"
            for kind in ("at", "tasks-at"):
                know_each_other(both, {name: f"{kind}-{name}" for name in ("old", "new")})
            yield both


@pytest.fixture(params=["release-to-current", "current-to-release"])
def pair(request: pytest.FixtureRequest, members: list[Member]) -> list[Member]:
    """The node that a request comes to, and the one that has the model or the data."""
    return members if request.param == "release-to-current" else members[::-1]


def test_a_table_is_read_and_retried_through_the_other_node(pair: list[Member]):
    entry, owner = pair
    cut = create(owner.client, "text\nHello.\n", model=f"at-{owner.site}", prompt="{text}",
                 parameters={"stub_choice": {"finish_reason": "length"}})
    [_, [_, _, error]] = rows_of(result_of(entry.client, cut))
    assert error
    retry = entry.client.post(f"/v1/batches/{cut.json()['id']}/retry", json={"parameters": {"stub_choice": {}}})
    assert rows_of(result_of(entry.client, retry)) == [["text", "answer", "error"], ["Hello.", ANSWER, ""]]


def test_a_table_is_summarized_through_the_other_node(pair: list[Member]):
    entry, owner = pair
    created = create(owner.client, "text\nHello.\n", model=f"at-{owner.site}", prompt="Greet: {text}")
    result_of(entry.client, created)
    summary = entry.client.get(f"/v1/batches/{created.json()['id']}/summary").json()
    assert (summary["prompt"], summary["answered"]) == ("Greet: {text}", 1)


def test_a_table_gets_a_second_question_through_the_other_node(pair: list[Member]):
    entry, owner = pair
    first = create(owner.client, "text\nHello.\nBye.\n", model=f"at-{owner.site}", prompt="{text}")
    result_of(entry.client, first)
    rows = entry.client.get(f"/v1/batches/{first.json()['id']}/table?preview=5&rows=answered&skip=1").json()["rows"]
    assert [row["number"] for row in rows] == [2]
    table = {"model": f"at-{entry.site}", "prompt": "{answer}", "where": {"column": "text", "values": ["Bye."]}}
    second = entry.client.post("/v1/batches", json={
        "input_file_id": first.json()["id"], "endpoint": "/v1/chat/completions", "completion_window": "24h",
        "table": table})
    assert rows_of(result_of(owner.client, second))[1:] == [
        ["Hello.", ANSWER, "", "", "not asked: left out by text"], ["Bye.", ANSWER, "", ANSWER, ""]]


def test_a_table_that_must_stay_on_site_is_not_retried_through_the_other_node(pair: list[Member]):
    entry, owner = pair
    cut = create(owner.client, "text\nHello.\n", model=f"at-{owner.site}", prompt="{text}",
                 parameters={"stub_choice": {"finish_reason": "length"}}, headers={"Mesh-Data-Class": "phi"})
    result_of(owner.client, cut)
    retry = entry.client.post(f"/v1/batches/{cut.json()['id']}/retry", json={"model": f"at-{entry.site}"})
    assert (retry.status_code, retry.json()["error"]["code"]) == (403, "data_policy_refused")


def test_a_background_response_is_read_and_continued_through_the_other_node(pair: list[Member]):
    entry, owner = pair
    body = {"model": f"at-{entry.site}", "input": "Hello."}
    response = owner.client.post("/v1/responses", json=body | {"background": True}).json()["id"]
    path = f"/v1/responses/{response}"
    wait_for("it completes", lambda: entry.client.get(path).json()["status"] == "completed", SECONDS)
    assert entry.client.get(path).json()["output"][0]["content"][0]["text"] == ANSWER
    continued = entry.client.post("/v1/responses", json=body | {"previous_response_id": response})
    assert continued.status_code == 200, continued.text


@pytest.mark.parametrize("label, status", [("internal", 200), ("phi", 403)])
def test_a_label_decides_whether_a_request_leaves_its_site(pair: list[Member], label: str, status: int):
    entry, server = pair
    answer = entry.client.post(
        "/v1/chat/completions", json=question(f"at-{server.site}"), headers={"Mesh-Data-Class": label})
    assert answer.status_code == status, answer.text


def test_task(pair: list[Member]):
    entry, server = pair
    answer = entry.client.post("/v1/tasks", json={"model": f"tasks-at-{server.site}", "endpoint": "segment"})
    assert answer.status_code == 200 and answer.headers["x-mesh-site"] == server.site, answer.text


def test_a_person_is_served_under_their_name(pair: list[Member]):
    entry, server = pair
    added = run("users", "add", "erin", "--key", "--node", entry.client.base_url, token=TOKENS["operator"])
    assert added.returncode == 0, added.stderr
    answer = entry.client.post("/v1/chat/completions", json=question(f"at-{server.site}"),
                               headers={"Authorization": f"Bearer {added.stdout.strip()}"})
    assert answer.status_code == 200, answer.text
    wait_for("the server's accounts name her", lambda: f"erin@{entry.site}" in [
        row["user"] for row in server.read("/mesh/usage?by=user&scope=served")["rows"]], SECONDS)
