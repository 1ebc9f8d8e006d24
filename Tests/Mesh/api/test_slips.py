"""Small slips in a request are forgiven; what cannot be is named."""

import gzip
import json
import zlib

import anthropic
import httpx
import openai
import pytest

from testkit.inference.stub import MEDIA_MODEL
from testkit.rigs.harness import REQUEST_SECONDS, Mesh

CHAT = {"model": "common", "messages": [{"role": "user", "content": "Hello."}], "max_tokens": 4}


@pytest.mark.parametrize("path", [
    "/v1/chat/completions/", "//v1/chat/completions", "/v1//chat/completions", "/chat/completions",
    "/v1/v1/chat/completions", "/messages", "/v1/messages/"])
def test_slips_in_the_path(mesh: Mesh, path: str):
    answer = mesh.post(mesh.nodes[0], path, json=CHAT)
    assert answer.status_code == 200, answer.text


def test_things_of_the_user(mesh: Mesh):
    for path in ("/v1/models/", "/v1/models/common/", "/v1/models//common", "/models/common"):
        answer = mesh.get(path, role="user")
        assert answer.status_code == 200, (path, answer.text)
        assert "common" in answer.text


@pytest.mark.parametrize("path", ["//mesh/topology", "/mesh/topology/", "/v1/mesh/topology", "//metrics"])
def test_operators_paths_are_exact(mesh: Mesh, path: str):
    """A proxy in front of a node may keep users from them by the path."""
    answer = mesh.get(path, role="operator")
    assert answer.status_code == 404, answer.text


@pytest.mark.parametrize("base", ["", "/", "/v1", "/v1/", "/v1/v1"])
def test_base_urls_of_the_sdks(mesh: Mesh, base: str):
    url, token = mesh.nodes[0].api + base, mesh.tokens["user"]
    client = openai.OpenAI(base_url=url, api_key=token, timeout=REQUEST_SECONDS, max_retries=0)
    assert client.chat.completions.create(**CHAT).choices[0].message.content
    assert "common" in [model.id for model in client.models.list()]
    client = anthropic.Anthropic(base_url=url, api_key=token, timeout=REQUEST_SECONDS, max_retries=0)
    assert client.messages.create(**CHAT).content


@pytest.mark.parametrize("path", ["/v1/chat/completions", "/v1/messages"])
def test_byte_order_mark(mesh: Mesh, path: str):
    answer = mesh.post(mesh.nodes[0], path, content=b"\xef\xbb\xbf" + json.dumps(CHAT).encode(),
                       headers={"Content-Type": "application/json", "Idempotency-Key": f"mark-{path}"})
    assert answer.status_code == 200, answer.text


@pytest.mark.parametrize("name", ["api-key", "Api-Key", "x-api-key"])
def test_keys_in_fields_of_their_own(mesh: Mesh, name: str):
    for token, status in ((mesh.tokens["user"], 200), ("wrong", 401)):
        answer = httpx.get(f"{mesh.nodes[0].api}/v1/models", headers={name: token})
        assert answer.status_code == status, answer.text


@pytest.mark.parametrize("coding, compress", [
    ("gzip", gzip.compress), ("deflate", zlib.compress), ("zstd", lambda body: body)])
def test_compressed_bodies_are_named(mesh: Mesh, coding: str, compress):
    answer = mesh.post(mesh.nodes[0], "/v1/chat/completions", content=compress(json.dumps(CHAT).encode()),
                       headers={"Content-Type": "application/json", "Content-Encoding": coding})
    assert answer.status_code == 415, answer.text
    assert answer.headers["accept-encoding"] == "identity"
    assert coding in answer.json()["error"]["message"]
    plain = mesh.post(mesh.nodes[0], "/v1/chat/completions", json=CHAT, headers={"Content-Encoding": "identity"})
    assert plain.status_code == 200, plain.text


@pytest.mark.parametrize("name", ["media", MEDIA_MODEL])
def test_a_key_is_good_for_all_names_of_its_model(mesh: Mesh, name: str):
    node = mesh.node("alpha")
    made = mesh.post(node, "/v1/keys", json={"name": "alias", "models": [name]})
    assert made.status_code == 201, made.text
    key = {"Authorization": f"Bearer {made.json()['key']}"}
    for asked, status in (("media", 200), (MEDIA_MODEL, 200), ("common", 403)):
        answer = httpx.post(f"{node.api}/v1/score", headers=key, json={"model": asked}, timeout=REQUEST_SECONDS)
        assert answer.status_code == status, (asked, answer.text)
    assert [model["id"] for model in httpx.get(f"{node.api}/v1/models", headers=key).json()["data"]] == [MEDIA_MODEL]


def test_a_key_is_for_no_single_site(mesh: Mesh):
    """It would be good for nothing."""
    answer = mesh.post(mesh.node("alpha"), "/v1/keys", json={"name": "site", "models": ["media@gamma"]})
    assert answer.status_code == 400, answer.text
    assert MEDIA_MODEL in answer.json()["error"]["message"]
