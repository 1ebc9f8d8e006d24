"""The response fields of an inference request."""

import re

import httpx
import pytest

from testkit.inference.stub import CHAT_MODEL, Stub
from testkit.rigs.harness import Mesh

ROUTE = re.compile(
    r"reason=(home|affinity|spill|only|failover|bounce|direct|continued|pinned); tries=(\d+); candidates=(\d+); "
    r"age=(\d+(?:\.\d+)?)")


@pytest.mark.parametrize("stream", [False, True])
@pytest.mark.parametrize("model", ["common", "pair", "solo", CHAT_MODEL])
def test_mesh_fields(mesh: Mesh, site: str, model: str, stream: bool):
    node = mesh.node(site)
    # A prompt that was read elsewhere would go back there.
    answer = mesh.chat(node, model, stream=stream, prompt_cache_key=f"{site} {model} {stream}")
    assert answer.status_code == 200, answer.text
    assert answer.headers["x-mesh-entry"] in (node.node, f"{site}/{node.node}")
    serving = answer.headers["x-mesh-site"]
    assert serving in mesh.states(node, model)
    route = ROUTE.fullmatch(answer.headers["x-mesh-route"])
    assert route, answer.headers["x-mesh-route"]
    reason, tries, candidates = route[1], int(route[2]), int(route[3])
    assert tries >= 1
    assert candidates >= 1
    if site in mesh.states(node, model):
        assert (serving, reason) in ((site, "home"), (site, "only"))
    elif model in ("solo", CHAT_MODEL):
        assert reason == "only"
    else:
        assert reason in ("spill", "affinity")


def test_request_ids(mesh: Mesh, site: str):
    node = mesh.node(site)
    seen = set()
    for number in range(3):
        theirs = f"theirs-{site}-{number}"
        answer = mesh.chat(node, "pair", headers={"X-Request-Id": theirs})
        assert answer.headers["x-client-request-id"] == theirs
        seen.add(answer.headers["x-request-id"])
        assert theirs not in seen
    assert len(seen) == 3
    plain = mesh.chat(node, "pair")
    assert plain.headers["x-request-id"]
    assert "x-client-request-id" not in plain.headers


@pytest.mark.parametrize("path, token, status, code", [
    ("/v1/models", "wrong", 401, "invalid_token"), ("/v1/models", None, 401, "missing_token"),
    ("/v1/nothing", None, 404, "unknown_route"), ("/mesh/topology", None, 401, "missing_token")])
def test_errors_have_a_request_id(mesh: Mesh, path: str, token: str | None, status: int, code: str):
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    answer = httpx.get(mesh.nodes[0].api + path, headers=headers)
    assert (answer.status_code, answer.json()["error"]["code"]) == (status, code)
    assert answer.headers["x-request-id"]


@pytest.mark.parametrize("length, is_echoed", [(256, True), (257, False), (2000, False)])
def test_a_long_request_id_is_not_echoed(mesh: Mesh, length: int, is_echoed: bool):
    theirs = "x" * length
    answer = mesh.chat(mesh.nodes[0], "common", headers={"X-Request-Id": theirs})
    assert answer.status_code == 200, answer.text
    assert answer.headers.get("x-client-request-id") == (theirs if is_echoed else None)


def test_hop_fields_stay_inside(mesh: Mesh, site: str):
    answer = mesh.chat(mesh.node(site), CHAT_MODEL)
    assert not [name for name in answer.headers if name.lower().startswith("meshnode-")]


def test_what_proxies_add_of_a_user_goes_no_further(mesh: Mesh, site: str, stub: Stub):
    marker = f"proxied {site}"
    withheld = ["X-Forwarded-Access-Token", "x-forwarded-user", "X-Auth-Request-Email", "X-Amzn-Oidc-Data", "X-Real-IP", "Cookie"]
    answer = mesh.post(
        mesh.node(site), "/v1/chat/completions", headers={**dict.fromkeys(withheld, "secret"), "X-Own": "1"},
        json={"model": CHAT_MODEL, "messages": [{"role": "user", "content": marker}]})
    assert answer.status_code == 200
    received = {name.lower() for name in stub.request_with(marker)["headers"]}
    assert "x-own" in received and not received & {name.lower() for name in withheld}


def test_only_known_fields_go_to_other_sites(mesh: Mesh, site: str, stub: Stub):
    """The server is gamma's: what another site's client sends is not for it, unless it is listed or configured."""
    marker = f"fields {site}"
    answer = mesh.post(
        mesh.node(site), "/v1/chat/completions", json={"model": CHAT_MODEL, "messages": [{"role": "user", "content": marker}]},
        headers={"X-Own": "1", "X-Session": "theirs", "OpenAI-Beta": "x=1", "Accept-Language": "de", "Api-Key": "theirs"})
    assert answer.status_code == 200
    received = {name.lower() for name in stub.request_with(marker)["headers"]}
    assert {"x-own", "openai-beta", "accept-language"} <= received and "api-key" not in received
    assert ("x-session" in received) == (site == "gamma")
