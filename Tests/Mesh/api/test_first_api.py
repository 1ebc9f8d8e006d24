"""FIRST's own routes on a node: what its users' scripts call, with the base URL changed and nothing else."""

import concurrent.futures
import json
import pathlib
import threading
import uuid
from http.server import ThreadingHTTPServer

import httpx
import openai
import pytest

from testkit.certificates import Authority
from testkit.clients.answers import Streamed
from testkit.inference.stub import Stub
from testkit.processes import wait_for
from testkit.rigs.harness import REQUEST_SECONDS, Mesh, write_topology
from testkit.rigs.nodes import TOKENS, serving, write_configuration
from testkit.stand_ins.servers import JSONHandler

LLAMA = "meta-llama/Meta-Llama-3.1-8B-Instruct"
STOPPED = "mistralai/Mixtral-8x22B-Instruct-v0.1"
HELLO = [{"role": "user", "content": "Hello."}]


class MessagesServer(JSONHandler):
    """An inference server that has Anthropic's route itself. `broken` ends a stream before its end."""

    def do_GET(self):
        self.answer(200, {"data": [{"id": "claude-like"}]} if self.path == "/v1/models" else {})

    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path != "/v1/messages" or "model" not in body:
            self.answer(400 if self.path == "/v1/messages" else 404, {})
        elif not body.get("stream"):
            self.answer(200, {"type": "message", "content": [{"type": "text", "text": "Hi."}],
                              "usage": {"input_tokens": 3, "output_tokens": 2}})
        else:
            self.send_response(200)
            self.send_header("Content-Type", "text/event-stream")
            self.send_header("Connection", "close")
            self.end_headers()
            for kind in ["message_start", "content_block_delta"] + ([] if body.get("broken") else ["message_stop"]):
                text = {"delta": {"type": "text_delta", "text": "Hi."}} if kind == "content_block_delta" else {}
                self.wfile.write(f"event: {kind}\ndata: {json.dumps({'type': kind, **text})}\n\n".encode())


class Gateway:
    """One node, as a FIRST gateway is called."""

    def __init__(self, mesh: Mesh, site: str = "metis"):
        self.url = f"{mesh.node(site).api}/resource_server"
        self.headers = mesh.headers("user")

    def get(self, path: str, headers: dict | None = None, **parameters: str) -> httpx.Response:
        return httpx.get(f"{self.url}{path}", headers=self.headers if headers is None else headers, params=parameters,
                         timeout=REQUEST_SECONDS)

    def post(self, path: str, **body: object) -> httpx.Response:
        return httpx.post(f"{self.url}{path}", headers=self.headers, json=body, timeout=REQUEST_SECONDS)

    def chat_at(self, cluster: str = "sophia", model: str = LLAMA, framework: str = "vllm", **fields: object) -> httpx.Response:
        return self.post(f"/{cluster}/{framework}/v1/chat/completions",
                         **{"model": model, "messages": HELLO, "max_tokens": 8, **fields})

    def client(self, cluster: str = "sophia", framework: str = "vllm") -> openai.OpenAI:
        return openai.OpenAI(base_url=f"{self.url}/{cluster}/{framework}/v1", max_retries=0, timeout=REQUEST_SECONDS,
                             api_key=self.headers["Authorization"].removeprefix("Bearer "))


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory, stub: Stub):
    folder: pathlib.Path = tmp_path_factory.mktemp("first-api")
    messages = ThreadingHTTPServer(("127.0.0.1", 0), MessagesServer)
    threading.Thread(target=messages.serve_forever, daemon=True).start()
    ports = {"STUB_PORT": stub.port, "MESSAGES_PORT": messages.server_address[1]}
    with Mesh(write_topology("first-api.json5", folder, **ports), folder) as mesh:
        yield mesh
    messages.shutdown()
    messages.server_close()


@pytest.fixture(scope="module")
def gateway(running: Mesh) -> Gateway:
    """metis, which has to ask the other sites for most."""
    return Gateway(running)


def error(answer: httpx.Response, status: int, code: str) -> str:
    """The message of an error in FIRST's shape."""
    assert answer.status_code == status, answer.text
    told = answer.json()
    assert set(told) == {"error"} and set(told["error"]) == {"code", "message", "info"}
    assert told["error"]["code"] == code, answer.text
    return told["error"]["message"]


# Without a token, and with a bad one


def test_health_and_status_need_no_token(gateway: Gateway):
    assert gateway.get("/health", {}).json() == {"status": "ok"}
    assert gateway.get("/health/", {}).json() == {"status": "ok"}
    # minerva is not for everyone, so nobody without a name sees it.
    assert gateway.get("/status", {}).json() == {"metis": True, "sophia": True, "tara": False}


@pytest.mark.parametrize("path", ["/whoami", "/list-endpoints", "/sophia/jobs", "/sophia/models", "/v1/batches"])
def test_all_else_does(gateway: Gateway, path: str):
    answer = gateway.get(path, {})
    assert answer.status_code == 401
    assert answer.json() == {"detail": "Error: Missing ('Authorization': 'Bearer <your-access-token>') in request headers."}
    message = error(gateway.get(path, {"Authorization": "Basic a b"}), 401, "unauthorized")
    assert message == "Auth only allows header type Authorization: Bearer <token>."
    error(gateway.get(path, {"Authorization": "Bearer nobodys"}), 401, "unauthorized")


def test_whoami(gateway: Gateway):
    told = gateway.get("/whoami").json()
    assert list(told) == ["id", "name", "username", "user_group_uuids", "idp_id", "idp_name", "auth_service"]
    assert told["username"] == "user" and told["user_group_uuids"] == []


# What there is


def test_endpoints_that_the_caller_may_use(gateway: Gateway):
    clusters = gateway.get("/list-endpoints").json()["clusters"]
    assert set(clusters) == {"sophia", "metis", "tara"}
    assert clusters["sophia"]["base_url"] == "/resource_server/sophia"
    vllm = clusters["sophia"]["frameworks"]["vllm"]
    assert vllm["models"] == [LLAMA, STOPPED]
    assert vllm["endpoints"] == [
        "/v1/chat/completions", "/v1/completions", "/v1/embeddings", "/v1/responses", "/v1/messages"]
    assert clusters["metis"]["frameworks"]["api"]["endpoints"] == ["/v1/chat/completions", "/v1/responses", "/v1/messages"]


def test_jobs_list_stopped_models_too(gateway: Gateway):
    jobs = gateway.get("/sophia/jobs").json()
    assert jobs["stopped"] == [{"Models": STOPPED, "Framework": "vllm", "Cluster": "sophia"}]
    assert {"Models": LLAMA, "Framework": "vllm", "Cluster": "sophia", "Model Status": "running"} in jobs["running"]
    assert jobs["queued"] == jobs["others"] == jobs["private_batch_running"] == jobs["private_batch_queued"] == []
    assert jobs["cluster_status"]["stopped_models"] == 1
    # By the site's own name too.
    assert gateway.get("/argonne/jobs/").json()["stopped"][0]["Cluster"] == "argonne"


def test_details_of_models(gateway: Gateway):
    models = {model["id"]: model for model in gateway.get("/sophia/models").json()}
    assert {LLAMA, STOPPED, "a/b-1.5", "a/b-15", "ab/-15"} <= set(models)
    assert gateway.get("/sophia/models", model_id=LLAMA).json() == [models[LLAMA]]
    assert models[LLAMA]["object"] == "model" and models[LLAMA]["framework"] == "vllm"
    error(gateway.get("/sophia/models", model_id="zz"), 404, "endpoint_not_found")


# Answers


@pytest.mark.parametrize("framework", ["vllm", "api"])
@pytest.mark.parametrize("cluster", ["sophia", "argonne"])
def test_a_chat_runs_at_its_cluster_with_first_s_two_members(gateway: Gateway, cluster: str, framework: str):
    answer = gateway.chat_at(cluster, "llama", framework)
    assert answer.status_code == 200, answer.text
    assert answer.headers["x-mesh-site"] == "argonne"
    told = answer.json()
    assert list(told)[-2:] == ["response_time", "throughput_tokens_per_second"]
    assert told["response_time"] > 0
    assert told["throughput_tokens_per_second"] == pytest.approx(told["usage"]["total_tokens"] / told["response_time"], 0.01)


def test_the_cluster_in_the_url_decides_and_nothing_else(gateway: Gateway):
    for cluster, site in [("sophia", "argonne"), ("metis", "metis")] * 3:
        assert gateway.chat_at(cluster, "both").headers["x-mesh-site"] == site


def test_messages_with_their_own_events(gateway: Gateway):
    path = "/sophia/api/v1/messages"
    body = {"model": "claude-like", "messages": HELLO, "max_tokens": 8}
    whole = gateway.post(path, **body).json()
    assert whole["throughput_tokens_per_second"] == pytest.approx(5 / whole["response_time"], 0.01)
    events = gateway.post(path, stream=True, **body).text.split("\n\n")
    assert [event.split("\n")[0] for event in events[:-1]] == [
        "event: message_start", "event: content_block_delta", "event: message_stop"]
    broken = gateway.post(path, stream=True, broken=True, **body).text
    assert "message_stop" not in broken and "event: error\n" in broken


def test_a_slash_at_the_end_and_no_cluster_at_all(gateway: Gateway):
    body = {"model": LLAMA, "messages": HELLO, "max_tokens": 4}
    assert gateway.post("/sophia/vllm/v1/chat/completions/", **body).status_code == 200
    assert gateway.post("/v1/chat/completions", **body).headers["x-mesh-site"] == "argonne"


def test_openai_s_client_as_first_s_users_have_it(gateway: Gateway):
    client = gateway.client()
    completion = client.completions.create(model=LLAMA, prompt="Once", max_tokens=4)
    assert completion.usage.completion_tokens == 4 and completion.response_time > 0
    chunks = list(client.chat.completions.create(model=LLAMA, messages=HELLO, max_tokens=6, stream=True))
    assert "".join(chunk.choices[0].delta.content or "" for chunk in chunks if chunk.choices)
    with pytest.raises(openai.NotFoundError, match="does not exist"):
        client.chat.completions.create(model="zz", messages=HELLO)


def test_models_of_like_names_are_kept_apart(gateway: Gateway):
    for model in ("a/b-1.5", "a/b-15", "ab/-15"):
        assert gateway.chat_at(model=model).json()["model"] == model


def test_the_body_passes_as_it_is(gateway: Gateway, stub: Stub):
    marker = str(uuid.uuid4())
    fields = {"top_k": 5, "chat_template_kwargs": {"thinking": False, "api_port": marker}}
    assert gateway.chat_at(model="stub-chat", **fields).status_code == 200
    sent = stub.request_with(marker)
    assert sent["path"] == "/v1/chat/completions" and b'"top_k":5' in sent["body"].replace(b" ", b"")


# Streams


def streamed(answer: httpx.Response) -> Streamed:
    assert answer.status_code == 200 and answer.headers["content-type"].startswith("text/event-stream"), answer.text
    return Streamed(answer.status_code, answer.headers, answer.text)


def test_a_stream_that_pauses_keeps_all_its_tokens(gateway: Gateway):
    answer = streamed(gateway.chat_at(model="stub-chat", stream=True, stub_events=4, stub_pause_seconds=0.2))
    assert answer.contents == [f"é{index} " for index in range(4)] and answer.is_done


def test_a_stream_that_breaks_never_looks_whole(gateway: Gateway):
    answer = streamed(gateway.chat_at(model="stub-chat", stream=True, stub_events=6, stub_cut_after=3))
    assert not answer.is_done and len(answer.contents) == 3
    assert answer.error["tokensDelivered"] == 3


# Errors


@pytest.mark.parametrize("stream", [False, True])
def test_the_server_s_own_400_stays_one_with_its_words(gateway: Gateway, stream: bool):
    message = error(gateway.chat_at(model="stub-chat", stream=stream, stub_prompt_tokens=9000), 400, "internal_endpoint_error")
    assert message.startswith("This model's maximum context length is 4096 tokens. However, your request has 9000")


@pytest.mark.parametrize("path, model, status, code, message", [
    ("/nope/vllm/v1/chat/completions", LLAMA, 404, "cluster_not_found", "The requested cluster 'nope' does not exist."),
    ("/sophia/zzz/v1/chat/completions", LLAMA, 400, "unsupported_framework", "framework zzz not available on cluster sophia."),
    ("/sophia/vllm/v1/chat/completions", "zz", 404, "endpoint_not_found",
     "The requested endpoint 'sophia-vllm-zz' does not exist."),
    ("/metis/api/v1/chat/completions", LLAMA, 404, "endpoint_not_found",
     f"The requested endpoint 'metis-api-{LLAMA}' does not exist. It is on argonne."),
    ("/metis/api/v1/completions", "gpt-oss-120b", 400, "unsupported_endpoint", "'completions' not available on cluster 'metis'"),
    ("/sophia/vllm/v1/moderations", LLAMA, 400, "unsupported_endpoint", "'moderations' not available on cluster 'sophia'"),
    ("/tara/vllm/v1/chat/completions", "asleep", 503, "cluster_under_maintenance", "tara is under maintenance"),
])
def test_errors_are_first_s(gateway: Gateway, path: str, model: str, status: int, code: str, message: str):
    assert error(gateway.post(path, model=model, messages=HELLO, prompt="Once"), status, code) == message


def test_a_model_that_does_not_run_says_so_at_once(gateway: Gateway):
    answer = gateway.chat_at(model=STOPPED)
    assert "stopped" in error(answer, 503, "internal_endpoint_error") and int(answer.headers["retry-after"]) > 0
    assert answer.json()["error"]["info"]["reason"] == "model_not_running"


def test_bodies_that_first_refuses(gateway: Gateway):
    path = "/sophia/vllm/v1/chat/completions"
    answer = gateway.post(path, model=LLAMA)
    assert error(answer, 422, "invalid_request") == "Invalid FIRST control fields."
    assert answer.json()["error"]["info"] == {
        "errors": [{"field": "messages", "message": "Field required", "type": "missing"}]}
    # The body is looked at before the cluster.
    error(gateway.post("/nope/vllm/v1/chat/completions", model=LLAMA), 422, "invalid_request")
    error(gateway.post(path, model=LLAMA, messages=HELLO, api_port=1), 422, "invalid_request")


@pytest.mark.parametrize("entry", ["metis", "minerva"])
def test_a_cluster_s_rules_hold_for_requests_too(running: Mesh, entry: str):
    gateway = Gateway(running, entry)
    message = error(gateway.chat_at("minerva", "closed", "api"), 401, "unauthorized")
    assert "site minerva" in message
    error(gateway.get("/minerva/jobs"), 401, "unauthorized")
    error(gateway.get("/minerva/models"), 401, "unauthorized")
    assert "minerva" not in gateway.get("/list-endpoints").text


def test_batches_are_told_to_be_none(gateway: Gateway):
    """Where no model is behind Globus Compute."""
    assert gateway.get("/v1/batches").json() == []
    refused = gateway.post("/sophia/vllm/v1/batches", input_file="/in.jsonl", model=LLAMA)
    assert error(refused, 400, "batch_unavailable") == "Batch is unavailable on cluster 'sophia'."
    for path in ("/v1/batches/no-uuid", f"/v1/batches/{uuid.uuid4()}", f"/v1/batches/{uuid.uuid4()}/result"):
        error(gateway.get(path), 404, "batch_not_found")


def test_other_methods_and_paths(gateway: Gateway):
    answer = gateway.get("/sophia/vllm/v1/chat/completions")
    assert answer.status_code == 405 and answer.headers["allow"] == "POST"
    error(gateway.get("/sophia/nothing"), 404, "unknown_route")


def test_a_node_behind_a_node(gateway: Gateway, tmp_path: pathlib.Path):
    """Another federation's node, to which ours is the FIRST gateway of its site."""
    token = tmp_path / "token"
    token.touch(0o600)
    token.write_text(gateway.headers["Authorization"].removeprefix("Bearer "))
    backend = {"kind": "first", "url": gateway.url, "cluster": "sophia", "framework": "vllm", "tokenFile": str(token)}
    configuration = write_configuration(
        tmp_path, Authority("outer", tmp_path / "trust").issue("outer", "o1"), "outer", site="outer", node="o1",
        health={"intervalSeconds": 0.2}, models=[{"id": "llama", "backend": {**backend, "upstreamModel": LLAMA}},
                                                 {"id": "cold", "backend": {**backend, "upstreamModel": STOPPED}}])
    api = f"http://{json.loads(configuration.read_text())['listen']['api']}/v1"
    headers = {"Authorization": f"Bearer {TOKENS['user']}"}
    with serving(configuration):
        def states() -> dict:
            try:
                models = httpx.get(f"{api}/models", headers=headers, timeout=REQUEST_SECONDS).json()["data"]
            except httpx.TransportError:
                return {}
            return {model["id"]: model["state"] for model in models}

        wait_for("the states are known", lambda: states() == {"llama": "running", "cold": "stopped"}, REQUEST_SECONDS)
        answer = httpx.post(f"{api}/chat/completions", headers=headers, timeout=REQUEST_SECONDS,
                            json={"model": "llama", "messages": HELLO, "max_tokens": 4})
    assert answer.status_code == 200, answer.text
    assert answer.text.count("response_time") == 1


def test_one_client_s_time_out_leaves_others_alone(gateway: Gateway):
    def status_within(seconds: float) -> int:
        body = {"model": "stub-chat", "messages": HELLO, "stub_pause_seconds": 0.5}
        try:
            return httpx.post(f"{gateway.url}/sophia/vllm/v1/chat/completions", headers=gateway.headers, json=body,
                              timeout=seconds).status_code
        except httpx.ReadTimeout:
            return 0

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        answers = list(pool.map(status_within, [0.1, REQUEST_SECONDS] * 4))
    assert answers == [0, 200] * 4
