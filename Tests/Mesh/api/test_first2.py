"""FIRST's version 2: its inference routes at a node, and its gateway as a backend."""

import contextlib
import json
import threading
from http.server import ThreadingHTTPServer

import anthropic
import openai
import pytest

from testkit.inference.chat_server import ChatServer
from testkit.inference.server_stand_in import StandIn, completion
from testkit.inference.task_server import TaskServer
from testkit.processes import free_port, wait_for
from testkit.rigs.job_sites import SECONDS, Federation
from testkit.rigs.lone_node import entry as stand_in_entry
from testkit.rigs.lone_node import lone_node
from testkit.rigs.nodes import TOKENS
from testkit.stand_ins.first_gateway import TOO_LONG
from testkit.stand_ins.servers import JSONHandler

MODEL = "lab/chat"
QUESTION = {"model": MODEL, "messages": [{"role": "user", "content": "Hi."}], "max_tokens": 8}


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    with contextlib.closing(ChatServer()) as chat, contextlib.closing(TaskServer("a")) as tasks:
        backend = {"kind": "openai", "url": f"http://127.0.0.1:{chat.port}/v1", "upstreamModel": "chat"}
        running = {"id": MODEL, "backend": backend, "reasoningLevels": ["high", "low"], "defaultReasoningLevel": "low"}
        absent = {"kind": "openai", "url": f"http://127.0.0.1:{free_port()}/v1"}
        cold = {"id": "cold", "backend": absent, "start": {"command": ["true"], "sites": ["*"], "expectedSeconds": 900}}
        models = [running, tasks.entry(), cold, {"id": "off", "backend": absent}], [running], []
        with Federation(tmp_path_factory.mktemp("first2"), None, *models) as federation:
            for name in (MODEL, "sam"):
                wait_for(
                    f"{name} runs everywhere",
                    lambda name=name: all(site["state"] == "running" for site in offers(federation.c, name)),
                    SECONDS,
                )
            federation.c.await_state("stopped", "cold")
            yield federation


def offers(node, name):
    return next(entry["sites"] for entry in node.read("/mesh/catalog")["models"] if entry["id"] == name)


@pytest.mark.parametrize("prefix", ["/federated", "/deployments/b~lab~chat"])
def test_both_sdks_work_below_each_prefix(sites, prefix):
    options = {"api_key": TOKENS["user"], "_strict_response_validation": True}
    first = openai.OpenAI(base_url=f"{sites.c.api}{prefix}/v1", **options)
    assert "Hi." in first.chat.completions.create(**QUESTION).choices[0].message.content
    assert "Hi." in first.responses.create(model=MODEL, input="Hi.").output_text
    assert MODEL in [card.id for card in first.models.list()]
    second = anthropic.Anthropic(base_url=sites.c.api + prefix, **options)
    with second.messages.stream(**QUESTION) as stream:
        assert "Hi." in stream.get_final_text()
    assert second.messages.count_tokens(model=MODEL, messages=QUESTION["messages"]).input_tokens > 0


def test_the_list_has_firsts_fields(sites):
    cards = {card["id"]: card for card in sites.c.client.get("/federated/v1/models").json()["data"]}
    card = cards[MODEL]
    assert (card["display_name"], card["max_tokens"]) == (MODEL, 4096) and card["created_at"]
    reasoning = {"supported": True, "separate_output": True, "effort_levels": ["low", "high"], "default_effort": "low"}
    assert card["capabilities"]["reasoning"] == reasoning
    assert cards["sam"]["capabilities"]["endpoints"] == ["segment"] and "cold" in cards
    assert [card["id"] for card in sites.c.client.get("/deployments/a~sam/v1/models").json()["data"]] == ["sam"]
    assert sites.c.client.get("/deployments/b~sam/v1/models").json()["data"] == []


def test_a_deployment_is_one_model_at_one_site(sites):
    for site in "abab":
        answer = sites.a.client.post(f"/deployments/{site}~lab~chat/v1/chat/completions", json=QUESTION)
        assert answer.headers["X-Mesh-Site"] == site
    for slug in ("c~lab~chat", "a~sam", "nothing"):
        answer = sites.a.client.post(f"/deployments/{slug}/v1/chat/completions", json=QUESTION)
        assert (answer.status_code, answer.json()["error"]["code"]) == (404, "not_found")


def test_tasks(sites):
    task = {"model": "sam", "endpoint": "segment", "n": 1}
    assert sites.c.client.post("/federated/v1/tasks", json=task).json()["got"] == {"model": "sam", "n": 1}
    refused = sites.c.client.post("/deployments/a~sam/v1/tasks", json=task | {"endpoint": "admin"})
    assert (refused.status_code, refused.json()["error"]["code"]) == (400, "resource_spec_invalid")


def test_only_a_cold_start_has_the_key_for_which_firsts_client_waits(sites):
    starting = sites.c.client.post("/federated/v1/chat/completions", json=QUESTION | {"model": "cold"})
    error = starting.json()["error"]
    assert (starting.status_code, error["code"]) == (503, "service_unavailable") and starting.headers["Retry-After"]
    assert 0 < error["info"]["startup_eta_sec"] <= error["info"]["typical_startup_sec"] == 900
    off = sites.c.client.post(
        "/federated/v1/chat/completions", json=QUESTION | {"model": "off"}, headers={"Mesh-Deadline": "1"}
    )
    assert off.status_code == 503 and "startup_eta_sec" not in off.json()["error"]["info"]


def test_errors_have_firsts_codes(sites):
    def code(method, path, **more):
        answer = sites.c.client.request(method, path, **more)
        return answer.status_code, answer.json()["error"]["code"]

    assert code("GET", "/federated/v1/models", headers={"Authorization": "Bearer wrong"}) == (401, "unauthorized")
    assert code("POST", "/federated/v1/chat/completions", json=QUESTION | {"model": "x"}) == (404, "not_found")
    assert code("POST", "/federated/v1/batches", json={}) == (404, "not_found")


class Gateway(JSONHandler):
    """A stand-in for a gateway of version 2, written from its source."""

    def fail(self, status, code, message, **info):
        self.answer(status, {"error": {"code": code, "message": message, "info": info}})

    def do_GET(self):
        if self.headers["Authorization"] != "Bearer of-the-site":
            return self.fail(401, "unauthorized", "Token is not active.")
        cards = [{"id": name, "max_tokens": 8192, "capabilities": {}} for name in ("openai/gpt-oss", "sam3")]
        self.answer(*((200, {"data": cards}) if self.path.endswith("/v1/models") else (404, {"detail": "Not Found"})))

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append((self.path, body))
        if self.server.refusal:
            self.server.refusal(self)
        elif self.server.is_cold:
            self.fail(503, "service_unavailable", "No replica is ready.", startup_eta_sec=600, typical_startup_sec=900)
        elif body.get("max_tokens") == 8000:
            self.fail(400, "internal_error", json.dumps(TOO_LONG))
        else:
            self.answer(200, completion(model=body["model"]))

    def end_headers(self):
        self.send_header("Retry-After", "1")
        super().end_headers()


@pytest.fixture
def gateway():
    with ThreadingHTTPServer(("127.0.0.1", free_port()), Gateway) as server:
        server.daemon_threads, server.requests, server.is_cold = True, [], False
        server.refusal = None
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.shutdown()


def behind(url, folder, token="of-the-site", **more):
    file = folder / "token"
    file.write_text(token)
    file.chmod(0o600)
    return {"kind": "first", "version": 2, "url": url, "tokenFile": str(file), **more}


@pytest.fixture
def node(gateway, tmp_path):
    url = f"http://127.0.0.1:{gateway.server_address[1]}"
    models = [
        {"id": "m", "backend": behind(url, tmp_path, upstreamModel="openai/gpt-oss")},
        {"id": "sam3", "endpoints": ["segment"], "backend": behind(url, tmp_path, deployment="sophia/sam3")},
        {"id": "absent", "backend": behind(url, tmp_path)},
    ]
    with lone_node(tmp_path, models=models) as running:
        running.await_state("running")
        running.await_state("running", "sam3")
        yield running


def test_a_gateways_models_are_served(node, gateway):
    assert node.ask().json()["model"] == "m"
    task = {"model": "sam3", "endpoint": "segment", "n": 1}
    assert node.client.post("/v1/tasks", json=task).status_code == 200
    [(chat_path, chat), sent_task] = gateway.requests
    assert (chat_path, chat["model"]) == ("/federated/v1/chat/completions", "openai/gpt-oss")
    assert sent_task == ("/deployments/sophia~sam3/v1/tasks", task)
    assert node.client.get("/v1/models/m").json()["context_tokens"] == 8192
    assert node.offer("absent")["state"] == "failed"


def test_a_servers_rejection_is_unwrapped(node):
    answer = node.ask(max_tokens=8000)
    assert answer.status_code == 400 and answer.json()["error"]["message"].startswith("This model's maximum context")


def test_a_cold_start_at_the_gateway_is_shown_and_its_end_is_found(node, gateway):
    gateway.is_cold = True
    answer = node.ask(headers={"Mesh-Deadline": "5"})
    assert answer.status_code == 503 and 500 < answer.json()["error"]["eta_seconds"] <= 600
    assert node.offer()["state"] == "starting"
    gateway.is_cold = False
    node.await_state("running")
    assert node.ask().status_code == 200


def test_maintenance_at_the_gateway_is_shown_with_its_notice(node, gateway):
    info = {"startup_eta_sec": None, "typical_startup_sec": None, "maintenance_notices": {"sophia": "until Friday"}}
    gateway.refusal = lambda handler: handler.fail(503, "service_unavailable", "It is unavailable.", **info)
    assert "until Friday" in node.ask().text
    assert "until Friday" in node.await_state("maintenance")["stateReason"]
    info["typical_startup_sec"] = 900
    assert 0 < node.await_state("starting")["etaSeconds"] <= 900


def test_a_request_above_the_limit_of_the_sites_account_goes_to_another_site(gateway, tmp_path):
    gateway.refusal = lambda handler: handler.fail(413, "too_large", "Too many.", reject_reason="request_too_large")
    backend = behind(f"http://127.0.0.1:{gateway.server_address[1]}", tmp_path, upstreamModel="sam3")
    with contextlib.closing(StandIn()) as server:
        models = [{"id": "m", "backend": backend}], [stand_in_entry(server)], []
        with Federation(tmp_path, None, *models, routing={"policy": "home"}) as sites:
            wait_for("both run", lambda: {site["state"] for site in offers(sites.a, "m")} == {"running"}, SECONDS)
            assert sites.a.ask().headers["x-mesh-site"] == "b" and len(gateway.requests) == 1
            assert sites.a.ask(name="m@a").status_code == 413


def test_a_node_can_stand_for_such_a_gateway(sites, tmp_path):
    backend = behind(sites.c.api, tmp_path, TOKENS["user"])
    with lone_node(tmp_path, models=[{"id": name, "backend": backend} for name in (MODEL, "cold")]) as node:
        node.await_state("running", MODEL)
        assert node.ask(name=MODEL, stream=True).text.endswith("data: [DONE]\n\n")
        assert "Hi." in node.client.post("/v1/messages", json=QUESTION).json()["content"][0]["text"]
        assert node.ask(name="cold").json()["error"]["starting"]


def test_each_version_refuses_the_others_settings(node, tmp_path):
    for changes, words in [
        ({"cluster": "sophia"}, "cluster: is set for a gateway of version 2"),
        ({"version": 1}, "cluster"),
        ({"version": 3}, "version"),
        ({"deployment": "../admin"}, "deployment"),
    ]:
        refused = node.configure(models=[{"id": "m", "backend": behind("https://first.test", tmp_path, **changes)}])
        assert refused.returncode != 0 and words in refused.stderr
