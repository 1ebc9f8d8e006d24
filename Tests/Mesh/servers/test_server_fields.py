"""Fields and headers that would steer a server, on each way to it. Tests/Unit/Transport has every name and spelling."""

import json
from collections.abc import Iterator

import pytest

from testkit.inference.recording_server import MODEL, RecordingServer
from testkit.processes import wait_for
from testkit.rigs.pair import CHAT, MESSAGES, RESPONSES, SECONDS, Pair, question

#: Fields for which Messages and Responses are translated, although the server has their routes.
TRANSLATING = {"seed": 1, "client_metadata": {}}
WAYS = [
    (CHAT, question(CHAT)),
    (CHAT, question(CHAT, stream=True)),
    (CHAT, question(CHAT, "word " * 30_000)),
    (MESSAGES, question(MESSAGES)),
    (MESSAGES, question(MESSAGES, stream=True, **TRANSLATING)),
    (RESPONSES, question(RESPONSES, store=False)),
    (RESPONSES, question(RESPONSES, **TRANSLATING)),
    ("/v1/messages/count_tokens", question(MESSAGES)),
    ("/v1/embeddings", {"model": "m", "input": "Hello."}),
    ("/v1/images/generations", {"model": "m", "prompt": "Hello."}),
    ("/v1/rerank", {"model": "m"}),
]


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    model = MODEL | {"promptCache": "user"}
    with Pair(tmp_path_factory.mktemp("fields"), model=model, server=RecordingServer(has_native_routes=True)) as pair:
        yield pair


@pytest.mark.parametrize("site", ["entry", "serving"])
@pytest.mark.parametrize(("path", "body"), WAYS, ids=range(len(WAYS)))
def test_on_every_route(pair: Pair, site: str, path: str, body: dict):
    node = getattr(pair, site)
    plain = pair.server.received(node.post(path, json=body))
    steering = {"priority": -9, **body, "rid": "another's", "lora_path": None}
    received = pair.server.received(node.post(path, json=steering))
    assert (received.path, received.body) == (plain.path, plain.body)
    refusal = node.post(path, json=body | {"lora_path": "private"})
    assert refusal.status_code == 400 and "`lora_path`" in refusal.text


@pytest.mark.parametrize(
    ("path", "part"),
    [
        (CHAT, {"type": "image_url", "image_url": {"url": "/weights/scan.png"}}),
        (MESSAGES, {"type": "image", "source": {"type": "url", "url": "file:///weights/scan.png"}}),
        (RESPONSES, {"type": "input_image", "image_url": "file:///weights/scan.png"}),
        (RESPONSES, {"type": "input_audio", "audio_url": "data:audio/wav;base64,file://talk.wav"}),
    ],
)
def test_a_file_of_the_server(pair: Pair, path: str, part: dict):
    turns = {"input" if path == RESPONSES else "messages": [{"role": "user", "content": [part]}]}
    answer = pair.entry.post(path, json=question(path) | turns)
    assert answer.status_code == 400 and "data: URL" in answer.text


def test_a_form(pair: Pair):
    def edit(**fields: str):
        return pair.entry.post("/v1/images/edits", data={**fields, "model": "m"}, files={"image": ("a.png", b"PNG")})

    raw = pair.server.received(edit(priority="-9")).raw
    assert b"priority" not in raw and b"PNG" in raw
    assert edit(perf_dump_path="/weights/config.json").json()["error"]["param"] == "perf_dump_path"


def test_headers(pair: Pair):
    answer = pair.serving.post(CHAT, json=question(CHAT), headers={"X-Vllm-Priority": "-9", "X-Own": "1"})
    assert pair.server.received(answer).header_names & {"x-vllm-priority", "x-own"} == {"x-own"}


def test_only_that_line_of_a_batch_fails(pair: Pair):
    lines = "\n".join(
        json.dumps({"custom_id": name, "method": "POST", "url": CHAT, "body": question(CHAT, **{name: "1"})})
        for name in ("lora_path", "priority")
    )
    file = pair.entry.post("/v1/files", data={"purpose": "batch"}, files={"file": ("a.jsonl", lines)}).json()
    order = {"input_file_id": file["id"], "endpoint": CHAT, "completion_window": "24h"}
    path = f"/v1/batches/{pair.entry.post('/v1/batches', json=order).json()['id']}"
    wait_for("it has ended", lambda: pair.entry.get(path).json()["status"] in ("completed", "failed"), SECONDS)
    batch = pair.entry.get(path).json()
    error = pair.entry.get(f"/v1/files/{batch['error_file_id']}/content").json()
    result = pair.entry.get(f"/v1/files/{batch['output_file_id']}/content").json()
    assert (error["custom_id"], error["response"]["status_code"]) == ("lora_path", 400)
    assert "priority" not in pair.server.requests[result["response"]["request_id"]].body
