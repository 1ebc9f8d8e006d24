"""A restriction is obeyed or refused. Tests/Unit/Transport has every spelling of a header and of a URL."""

import contextlib
import json
from collections.abc import Iterator

import httpx
import pytest

from testkit.inference.recording_server import MODEL, RecordingServer
from testkit.inference.server_stand_in import NAME
from testkit.processes import wait_for
from testkit.rigs.pair import CHAT, MESSAGES, OTHER, RESPONSES, SECONDS, Pair, question

URL = "http://inside.invalid/scan.png"
IMAGE = {"type": "image_url", "image_url": {"url": URL}}
BLOCK = {"type": "image", "source": {"type": "url", "url": URL}}


def turn(*parts: dict) -> list[dict]:
    return [{"role": "user", "content": list(parts)}]


WITH_URLS = [
    (CHAT, question(CHAT) | {"messages": turn(IMAGE)}),
    (MESSAGES, question(MESSAGES) | {"messages": turn(BLOCK)}),
    (RESPONSES, {"model": "m", "input": turn({"type": "input_image", "image_url": URL})}),
    ("/v1/embeddings", {"model": "m", "messages": turn(IMAGE)}),
    ("/v1/rerank", {"model": "m", "query": "a scan", "documents": {"content": [IMAGE]}}),
    ("/v1/audio/speech", {"model": "m", "input": "Hello.", "ref_audio": URL}),
]


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """With default rules, apart from one forwarded header."""
    settings = {"routing": {"forwardHeaders": {"servers": ["X-Mesh-Tenant"]}}}
    server = RecordingServer(has_native_routes=False)
    with Pair(tmp_path_factory.mktemp("plain"), settings, model=MODEL, server=server) as pair:
        yield pair


@pytest.fixture(scope="module")
def hosted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    """Both sites have a hosted service, and the second user's data may go only to these sites."""
    server = RecordingServer(has_native_routes=False)
    backend = {"kind": "openai", "url": server.url, "upstreamModel": NAME, "hosted": True}
    at_entry = {
        "models": [{"id": "paid", "backend": backend}],
        "modelGroups": {"any": ["m", "paid"]},
        "data": {"residency": [{"users": ["viewer"], "sites": ["entry", "serving"]}]},
    }
    model = MODEL | {"fetchForGuests": True}
    folder = tmp_path_factory.mktemp("hosted")
    with Pair(folder, at_entry=at_entry, model=model, backend={"hosted": True}, server=server) as pair:
        wait_for("both run", lambda: {"m", "paid"} <= pair.running(), SECONDS)
        yield pair


@contextlib.contextmanager
def nothing_runs(pair: Pair) -> Iterator[None]:
    before = set(pair.server.requests) - {None}
    yield
    assert set(pair.server.requests) - {None} == before


def refusal(answer: httpx.Response, status: int = 400) -> str:
    assert answer.status_code == status, answer.text
    return answer.json()["error"]["message"]


def failure_in_batch(pair: Pair, body: dict, headers: dict | None = None) -> str:
    line = json.dumps({"custom_id": "a", "method": "POST", "url": CHAT, "body": body})
    file = pair.entry.post(
        "/v1/files", data={"purpose": "batch"}, files={"file": ("a.jsonl", line)}, headers=headers
    ).json()
    order = {"input_file_id": file["id"], "endpoint": CHAT, "completion_window": "24h"}
    path = f"/v1/batches/{pair.entry.post('/v1/batches', json=order, headers=headers).json()['id']}"
    wait_for(
        "it ends", lambda: pair.entry.get(path, headers=headers).json()["status"] in ("completed", "failed"), SECONDS
    )
    batch = pair.entry.get(path, headers=headers).json()
    if batch["error_file_id"] is None:
        return json.dumps(batch["errors"])
    return pair.entry.get(f"/v1/files/{batch['error_file_id']}/content", headers=headers).text


def test_a_misspelt_header_is_refused_with_the_right_spelling(pair: Pair):
    with nothing_runs(pair):
        for name, meant in [
            ("X-Mesh-Data-Class", "Mesh-Data-Class"),
            ("mesh_data_class", "Mesh-Data-Class"),
            ("X-Mesh-Site", "Mesh-Site"),
            ("Mesh-Sites", "Mesh-Site"),
        ]:
            for path in (CHAT, MESSAGES, "/v1/files", "/v1/batches", "/v1/messages/batches"):
                answer = pair.entry.post(path, json=question(CHAT), headers={name: "entry"})
                assert f"did you mean {meant}?" in refusal(answer)
        assert "Mesh-Require" in refusal(pair.entry.get("/v1/models", headers={"Mesh-Residency": "entry"}))
        twice = [("Mesh-Site", "serving"), ("Mesh-Site", "entry")]
        assert "twice" in refusal(pair.entry.post(CHAT, json=question(CHAT), headers=twice))


def test_a_header_that_the_operator_names_passes(pair: Pair):
    answer = pair.serving.post(CHAT, json=question(CHAT), headers={"X-Mesh-Tenant": "a"})
    assert "x-mesh-tenant" in pair.server.received(answer).header_names


@pytest.mark.parametrize("model", ["m", "paid", "any"])
def test_residency_stops_a_hosted_service(hosted: Pair, model: str):
    body = question(CHAT) | {"model": model}
    hosted.server.received(hosted.entry.post(CHAT, json=body))
    with nothing_runs(hosted):
        assert "hosted service" in refusal(hosted.entry.post(CHAT, json=body, headers=OTHER), 403)
        assert "hosted service" in failure_in_batch(hosted, body, OTHER)


@pytest.mark.parametrize("path", [CHAT, MESSAGES, RESPONSES])
def test_a_region_is_refused(pair: Pair, path: str):
    assert "inference_geo" not in pair.server.received(pair.ask(path, inference_geo="global")).body
    with nothing_runs(pair):
        assert "Mesh-Site" in refusal(pair.ask(path, inference_geo="us"))


def test_a_server_fetches_only_for_its_own_site(pair: Pair):
    for path, body in WITH_URLS:
        assert URL.encode() in pair.server.received(pair.serving.post(path, json=body)).raw
        with nothing_runs(pair):
            assert "data: URL" in refusal(pair.entry.post(path, json=body))
    with nothing_runs(pair):
        assert "data: URL" in failure_in_batch(pair, WITH_URLS[0][1])


def test_a_site_can_let_its_server_fetch_for_guests(hosted: Pair):
    for path, body in WITH_URLS:
        assert URL.encode() in hosted.server.received(hosted.entry.post(path, json=body)).raw
