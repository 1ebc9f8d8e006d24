"""Routes that few servers have: bodies arrive as they were sent but for the model's name, answers come back whole."""

import os

import openai
import pytest

from testkit.clients.rawhttp import exchange, status_of
from testkit.inference.stub import CHAT_MODEL, MEDIA, MEDIA_MODEL, SOUND
from testkit.rigs.harness import Mesh

JSON_ROUTES = ["/v1/rerank", "/v1/score", "/tokenize", "/detokenize", "/v1/images/generations", "/v1/audio/speech"]
FORM_ROUTES = ["/v1/audio/transcriptions", "/v1/audio/translations", "/v1/images/edits", "/v1/images/variations"]
# What servers want of each, of which this node knows what no server can do without.
NEEDS = b'"input":"x","prompt":"x"'


def form(model: str, marker: str, boundary: bytes = b"x-boundary") -> bytes:
    """A form with a file of a megabyte in which there is nearly a boundary."""
    part = b"--" + boundary + b'\r\nContent-Disposition: form-data; name="%s"%s\r\n\r\n%s\r\n'
    file = marker.encode() + os.urandom(500_000).replace(b"\r\n--", b"") + b"\r\n--x-bound" + bytes(range(256)) * 2000
    return (part % (b"file", b'; filename="a b;c.wav"\r\nContent-Type: audio/wav', file)
            + part % (b"model", b"", model.encode()) + part % (b"timestamp_granularities[]", b"", b"word")
            + b"--" + boundary + b"--\r\n")


@pytest.mark.parametrize("asked", [MEDIA_MODEL, "media", f"{MEDIA_MODEL}@gamma"])
@pytest.mark.parametrize("path", JSON_ROUTES)
def test_json(mesh: Mesh, site: str, stub, path: str, asked: str):
    marker = f"marker-{path}-{site}-{asked}-end"
    raw = b'{ "x" : "%s", "model":"%s", %s ,"y":1.0}' % (marker.encode(), asked.encode(), NEEDS)
    answer = mesh.post(mesh.node(site), path, content=raw, headers={"Content-Type": "application/json"})
    assert answer.status_code == 200, answer.text
    received = stub.request_with(marker)
    assert received["path"] == path
    assert received["body"] == raw.replace(b'"%s"' % asked.encode(), b'"%s"' % MEDIA_MODEL.encode())
    if path == "/v1/audio/speech":
        assert answer.content == SOUND
        assert answer.headers["content-type"] == "audio/mpeg"
    else:
        assert answer.json() == MEDIA[path][0]


@pytest.mark.parametrize("asked", [MEDIA_MODEL, "media"])
@pytest.mark.parametrize("path", FORM_ROUTES)
def test_forms(mesh: Mesh, site: str, stub, path: str, asked: str):
    marker = f"marker-{path}-{site}-{asked}-end"
    raw = form(asked, marker)
    answer = mesh.post(
        mesh.node(site), path, content=raw, headers={"Content-Type": "multipart/form-data; boundary=x-boundary"})
    assert answer.status_code == 200, answer.text
    assert answer.json() == MEDIA[path][0]
    received = stub.request_with(marker)
    assert received["path"] == path
    field = b'name="model"\r\n\r\n%s\r\n'
    arrived_whole = received["body"] == raw.replace(field % asked.encode(), field % MEDIA_MODEL.encode())
    assert arrived_whole, "the form was changed"  # without the two, which pytest would print


def test_the_sdk(mesh: Mesh, site: str):
    client = mesh.client(mesh.node(site))
    assert client.audio.transcriptions.create(model="media", file=("a.wav", b"RIFF" * 1000)).text == "heard"
    assert client.audio.speech.create(model=MEDIA_MODEL, voice="alloy", input="Hello.").content == SOUND
    assert client.images.generate(model=MEDIA_MODEL, prompt="a lighthouse").data[0].b64_json == "iVBORw0KGgo="


def test_short_paths(mesh: Mesh, stub):
    for path in ("/rerank", "/score"):
        answer = mesh.post(mesh.node("alpha"), path, json={"model": MEDIA_MODEL, "marker": f"short{path}-"})
        assert answer.status_code == 200, answer.text
        assert stub.request_with(f"short{path}-")["path"] == f"/v1{path}"


@pytest.mark.parametrize("path", JSON_ROUTES + FORM_ROUTES)
@pytest.mark.parametrize("model", ["common", CHAT_MODEL])
def test_a_model_that_cannot(mesh: Mesh, path: str, model: str):
    if path in FORM_ROUTES:
        sent = {"data": {"model": model}, "files": {"file": b"x"}}
    else:
        sent = {"json": {"model": model, "input": "x", "prompt": "x"}}
    answer = mesh.post(mesh.nodes[0], path, **sent)
    assert answer.status_code == 400, answer.text
    error = answer.json()["error"]
    assert error["code"] == "unsupported_by_model"
    assert error["param"] == "model"
    assert model in error["message"]


def test_two_types_of_one_form(mesh: Mesh):
    """Each would find another model in it."""
    body = form("media", "two-types") + form("other", "two-types", b"y-boundary")
    head = [b"POST /v1/audio/transcriptions HTTP/1.1", b"Host: x", b"Authorization: Bearer " + mesh.tokens["user"].encode(),
            b"Content-Type: multipart/form-data; boundary=x-boundary",
            b"Content-Type: multipart/form-data; boundary=y-boundary", b"Content-Length: %d" % len(body), b"Connection: close"]
    assert status_of(exchange(mesh.nodes[0].api, b"\r\n".join(head) + b"\r\n\r\n" + body)) == 400
