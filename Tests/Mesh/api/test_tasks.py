"""Models that are no language models: `POST /v1/tasks` reaches the endpoints that they list, and nothing else."""

import base64
import contextlib
import hashlib
import json
import os
from concurrent.futures import ThreadPoolExecutor

import httpx
import openai
import pytest

from testkit.inference.task_server import TaskServer
from testkit.processes import free_port, wait_for
from testkit.rigs.harness import run
from testkit.rigs.job_sites import SECONDS, Federation, Sites
from testkit.rigs.lone_node import lone_node
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins import hostile


@pytest.fixture(scope="module")
def federation(tmp_path_factory):
    """`a` and `b` have the models, and `c` has none."""
    with contextlib.closing(TaskServer("a")) as first, contextlib.closing(TaskServer("b")) as second:
        models = [
            [first.entry(endpoints=["segment", "masks/v2.1"]), first.entry("tied", tiedToSite=True)],
            [second.entry(), second.entry("tied", tiedToSite=True)],
        ]
        with Federation(tmp_path_factory.mktemp("tasks"), None, *models, []) as sites:
            sites.servers = [first, second]
            yield sites


@pytest.fixture
def sites(federation):
    for server in federation.servers:
        server.script = None
        server.tasks.clear()
    for name in ("sam@a", "sam@b", "tied@a", "tied@b"):
        wait_for(f"{name} answers", lambda name=name: task(federation.c, name).is_success, SECONDS)
    for server in federation.servers:
        server.tasks.clear()
    return federation


def task(node, model="sam", endpoint="segment", headers=None, **fields):
    return node.client.post("/v1/tasks", json={"model": model, "endpoint": endpoint, **fields}, headers=headers)


def script_both(sites, script):
    for server in sites.servers:
        server.script = script


@pytest.mark.parametrize("entry", ["a", "c"])
def test_the_server_gets_the_endpoint_as_its_path_and_the_user_in_a_header(sites, entry):
    # These would be a language model's fields.
    arguments = {"image": "cat.png", "stream": "frames", "messages": 3, "max_tokens": -1, "prompt": {"box": [1, 2]}}
    forged = {"X-First-User-Id": "someone-else", "X-Remote-User": "root"}
    answer = task(getattr(sites, entry), "sam@a", headers=forged, **arguments)
    assert answer.json() == {"server": "a", "got": {"model": "sam", **arguments}}
    [got] = sites.servers[0].tasks
    assert got.path == "/v1/segment"
    [user] = got.headers.get_all("X-First-User-Id")
    assert "user" in user and "X-Remote-User" not in got.headers and "Authorization" not in got.headers


@pytest.mark.parametrize(
    "body",
    [
        '{"endpoint":"segment","model":"sam","n":1}',
        '{ "model" : "sam" , "n" : 1 ,\n "endpoint" : "segment" }',
        '{"n":1,"endpoint":"s\\u0065gment","model":"sam"}',
    ],
)
def test_the_endpoint_may_stand_anywhere_in_the_body(sites, body):
    answer = sites.c.client.post("/v1/tasks", content=body, headers={"Content-Type": "application/json"})
    assert answer.json()["got"] == {"model": "sam", "n": 1}


def test_a_task_goes_only_to_a_site_that_lists_its_endpoint(sites):
    assert {task(sites.b, endpoint="masks/v2.1").json()["server"] for _ in range(8)} == {"a"}
    assert {got.path for got in sites.servers[0].tasks} == {"/v1/masks/v2.1"}
    assert "b: it does not list the task's path" in task(sites.c, "sam@b", "masks/v2.1").json()["error"]["message"]


@pytest.mark.parametrize(
    "endpoint",
    ["..", "../admin", "segment/../../admin", "segment?debug=1", "segment#x", "%2e%2e/admin", "segmen%74", "/segment"]
    + ["segment/", "segment\r\nX: y", "segment ", "seg\\ment", "ségment", "", "x" * 5000, None, 7, ["segment"]]
    + ["admin", "SEGMENT", "chat/completions", "models"],
    ids=lambda endpoint: repr(endpoint)[:30],
)
def test_nothing_but_a_listed_endpoint_is_reached(sites, endpoint):
    for node in (sites.a, sites.c):
        answer = task(node, endpoint=endpoint)
        assert answer.status_code == 400 and answer.json()["error"]["param"] == "endpoint", answer.text
    assert [server.tasks for server in sites.servers] == [[], []]


@pytest.mark.parametrize("name", ["endpoint", "Endpoint", "\\u0065ndpoint", "model"])
def test_a_body_that_a_server_could_read_differently_is_refused(sites, name):
    body = f'{{"model":"sam","endpoint":"segment","{name}":"admin"}}'
    assert sites.c.client.post("/v1/tasks", content=body).status_code == 400


def test_the_serving_site_checks_the_endpoint_itself(sites):
    identity = sites.authority.issue("c", "n1")

    def send(endpoint):
        body = json.dumps({"model": "sam", "endpoint": endpoint}).encode()
        fields = {"Meshnode-Model": "sam", "Meshnode-Request-Id": "req_1", "Meshnode-Admission": "queue"}
        fields["Meshnode-Identity"] = hostile.statement(identity, hostile.claims(iss="c/n1", aud="b"))
        return hostile.send(identity, f"https://{sites.b.settings['listen']['mesh']}", "/v1/tasks", body, fields).status

    assert [send(endpoint) for endpoint in ("segment", "../admin", "masks/v2.1")] == [200, 400, 400]
    assert [got.path for got in sites.servers[1].tasks] == ["/v1/segment"]


def test_the_model_is_listed_with_its_endpoints_and_does_not_chat(sites):
    listed = sites.c.client.get("/v1/models/sam").json()
    assert listed["endpoints"] == ["masks/v2.1", "segment"] and listed["capabilities"] == ["tasks"]
    assert "lacks chat" in sites.c.ask(name="sam").text
    assert [server.tasks for server in sites.servers] == [[], []]


@pytest.mark.parametrize(
    ("media_type", "data"),
    [
        ("image/png", b'{"model":"x",' + os.urandom(1000)),
        ("application/octet-stream", bytes(range(256)) * 400_000),
        ("application/json", b'{"model":"the weights","usage":{"prompt_tokens":5}}'),
        ("application/json", b"0.5"),
        ("text/event-stream", b"data: 10%\n\ndata: 100%\n\n"),
        ("text/csv", b""),
    ],
    ids=["image", "100 MB", "with a model's fields", "a number", "events", "empty"],
)
def test_an_answer_arrives_unchanged(sites, media_type, data):
    script_both(sites, lambda handler, _: handler.send(media_type, data))
    answer = task(sites.c)
    assert (answer.status_code, answer.headers["Content-Type"]) == (200, media_type)
    assert hashlib.sha256(answer.content).digest() == hashlib.sha256(data).digest()
    assert sum(len(server.tasks) for server in sites.servers) == 1


def test_a_rejection_is_passed_on_and_not_tried_elsewhere(sites):
    script_both(
        sites, lambda handler, _: handler.answer(422, {"detail": "the image is out of memory's context length"})
    )
    answer = task(sites.c)
    assert answer.status_code == 422 and "the image is out of" in answer.text
    assert sum(len(server.tasks) for server in sites.servers) == 1


def test_another_site_answers_if_a_server_fails(sites):
    sites.servers[0].script = lambda handler, _: handler.answer(500, {"detail": "CUDA error"})
    assert task(sites.a).json()["server"] == "b"
    assert len(sites.servers[0].tasks) == 1


def test_a_tied_model_needs_its_site_named_and_stays_there(sites):
    error = task(sites.a, "tied").json()["error"]
    assert error["code"] == "site_required" and "tied@a" in error["message"]
    assert task(sites.a, "tied", headers={"Mesh-Site": "b"}).json()["server"] == "b"
    sites.servers[0].script = lambda handler, _: handler.answer(500, {})
    assert task(sites.c, "tied@a").status_code >= 500
    assert len(sites.servers[1].tasks) == 1


@pytest.fixture
def server():
    with contextlib.closing(TaskServer("only")) as running:
        yield running


def test_quotas_and_usage_count_requests_and_no_tokens(tmp_path, server):
    rule = {"name": "r", "each": "user", "requestsPerMinute": 1000, "tokensPerDay": 1}
    with lone_node(tmp_path, models=[server.entry()], quotas=[rule]) as node:
        node.await_state("running", "sam")
        server.script = lambda handler, _: handler.answer(200, {"usage": {"prompt_tokens": 900}})
        assert [task(node, image="x" * 100_000).status_code for _ in range(3)] == [200] * 3
        [used] = wait_for(
            "all are counted",
            lambda: [row for row in node.client.get("/v1/usage").json()["rows"] if row["requests"] == 3],
            SECONDS,
        )
        assert used["inputTokens"] == used["outputTokens"] == 0
        assert node.configure(quotas=[rule | {"requestsPerMinute": 1}]).returncode == 0
        assert 429 in [task(node).status_code for _ in range(3)]


def test_the_state_follows_the_servers_health(tmp_path, server):
    server.health = 503
    with lone_node(tmp_path, models=[server.entry()]) as node:
        node.await_state("starting", "sam")
        server.health = 200
        node.await_state("running", "sam")
        assert run("doctor", "--config", node.path).stdout.count("does not list") == 0
        server.health = 500
        node.await_state("failed", "sam")


def test_a_batch_keeps_json_text_and_bytes(tmp_path, server):
    answers = {
        "object": ("application/json", b'{\n"area": 3}'),
        "list": ("application/json", b"[1,\n2]"),
        "text": ("text/csv", b"a,b\n"),
        "image": ("image/png", b"\x89PNG\x00\xff"),
        "huge": ("image/png", bytes(70 << 20)),
    }
    server.script = lambda handler, body: handler.send(*answers[body["want"]])
    lines = [
        {"custom_id": name, "method": "POST", "url": "/v1/tasks"}
        | {"body": {"model": "sam", "endpoint": "segment", "want": name, "stream": True}}
        for name in answers
    ]
    with lone_node(tmp_path, models=[server.entry()], batches={"store": True}) as node:
        client = openai.OpenAI(base_url=f"{node.api}/v1", api_key=TOKENS["user"], http_client=httpx.Client())
        file = client.files.create(file=("in.jsonl", "\n".join(map(json.dumps, lines))), purpose="batch")
        batch = client.batches.create(input_file_id=file.id, endpoint="/v1/tasks", completion_window="24h")
        batch = wait_for("it ends", lambda: (now := client.batches.retrieve(batch.id)).completed_at and now, SECONDS)
        results = map(json.loads, client.files.content(batch.output_file_id).text.splitlines())
        assert {result["custom_id"]: result["response"]["body"] for result in results} == {
            "object": {"area": 3},
            "list": [1, 2],
            "text": "a,b\n",
            "image": {"content_type": "image/png", "base64": base64.b64encode(answers["image"][1]).decode()},
        }
        assert json.loads(client.files.content(batch.error_file_id).text)["custom_id"] == "huge"
        assert sorted(got.body["want"] for got in server.tasks) == sorted(answers)


@pytest.mark.parametrize(
    ("changes", "words"),
    [({"endpoints": [name]}, "endpoints[0]") for name in ("../admin", "segment?x=1", "a%2Fb", "chat/completions")]
    + [
        ({"endpoints": []}, "endpoints"),
        ({"backend": {"kind": "simulated", "url": "http://h"}}, "cannot pass tasks on"),
    ],
)
def test_a_bad_entry_is_refused(tmp_path, server, changes, words):
    with lone_node(tmp_path) as node:
        refused = node.configure(models=[server.entry(**changes)])
        assert refused.returncode != 0 and words in refused.stderr


def test_a_task_of_another_site_starts_its_model(tmp_path):
    port = free_port()
    started = tmp_path / "started"
    start = {"command": ["touch", str(started)], "sites": ["*"], "expectedSeconds": 30}
    backend = {"kind": "openai", "url": f"http://127.0.0.1:{port}"}
    model = {"id": "sam", "endpoints": ["segment"], "backend": backend, "start": start}
    with Sites(tmp_path, [model]) as sites, ThreadPoolExecutor() as pool:
        sites.entry.await_state("stopped", "sam")
        answering = pool.submit(task, sites.entry)
        wait_for("it is started", started.exists, SECONDS)
        with contextlib.closing(TaskServer("started", port)):
            assert answering.result().json()["server"] == "started"
