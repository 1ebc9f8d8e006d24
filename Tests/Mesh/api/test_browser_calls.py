"""Pages call a node from a browser, if its configuration names their origin (CORS)."""

import http.server
import json
import threading
from collections.abc import Iterator

import httpx
import pytest

from testkit.clients.browser import PROGRAM, Browser, Page
from testkit.rigs.harness import Mesh, write_topology

CHAT = {"model": "common", "messages": [{"role": "user", "content": "Hello."}], "max_tokens": 4}
ASKED = {"Access-Control-Request-Method": "POST",
         "Access-Control-Request-Headers": "authorization,content-type,x-stainless-os"}


class EmptyPage(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture(scope="module")
def origin() -> Iterator[str]:
    """A page that is no node's."""
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), EmptyPage) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(scope="module")
def opened(tmp_path_factory: pytest.TempPathFactory, origin: str) -> Iterator[Mesh]:
    folder = tmp_path_factory.mktemp("cors")
    with Mesh(write_topology("cors.json5", folder, PAGE_PORT=origin.rpartition(":")[2]), folder) as running:
        yield running


def preflight(mesh: Mesh, path: str, origin: str) -> httpx.Response:
    return httpx.options(mesh.nodes[0].api + path, headers={"Origin": origin, **ASKED})


@pytest.mark.parametrize("path", [
    "/v1/chat/completions", "/v1/models", "/v1/files/file-1/content", "/v1/messages", "/nowhere"])
def test_preflight(opened: Mesh, origin: str, path: str):
    for one in (origin, "app://notes"):
        answer = preflight(opened, path, one)
        assert answer.status_code == 204, answer.text
        assert answer.headers["access-control-allow-origin"] == one
        assert answer.headers["access-control-allow-headers"] == ASKED["Access-Control-Request-Headers"]
        assert {"GET", "POST", "DELETE"} <= set(answer.headers["access-control-allow-methods"].split(", "))
        assert "access-control-allow-credentials" not in answer.headers
        assert answer.headers["vary"] == "Origin"


@pytest.mark.parametrize("other", ["http://127.0.0.1:1", "https://evil.example", "null", ""])
def test_other_origins(opened: Mesh, mesh: Mesh, other: str):
    for node in (opened, mesh):
        answer = preflight(node, "/v1/chat/completions", other)
        assert answer.status_code == 403
        assert answer.json()["error"]["code"] == "origin_not_allowed" and "cors" in answer.json()["error"]["message"]
        assert "access-control-allow-origin" not in answer.headers
        # Without a browser nothing stands in the way.
        answer = node.post(node.nodes[0], "/v1/chat/completions", json=CHAT, headers={"Origin": other})
        assert answer.status_code == 200 and "access-control-allow-origin" not in answer.headers


def test_every_answer_can_be_read(opened: Mesh, origin: str):
    """Errors, streams and repeated answers too; each page is told of its own origin."""
    def readable_answer(headers: dict, origin: str = origin, **fields: object) -> httpx.Response:
        answer = opened.post(opened.nodes[0], "/v1/chat/completions", json={**CHAT, **fields},
                             headers={"Origin": origin, **headers})
        assert answer.headers.get_list("access-control-allow-origin") == [origin]
        assert answer.headers["access-control-expose-headers"] == "*"
        return answer

    assert readable_answer({}).status_code == 200
    assert readable_answer({}, stream=True).text.endswith("data: [DONE]\n\n")
    assert readable_answer({}, model="none").status_code == 404
    assert readable_answer({"Authorization": "Bearer wrong"}).status_code == 401
    first, second = (readable_answer({"Idempotency-Key": "one"}, origin) for origin in (origin, "app://notes"))
    assert first.json() == second.json() and second.headers["idempotent-replayed"] == "true"


@pytest.mark.skipif(PROGRAM is None, reason="there is no chromium")
def test_in_a_browser(opened: Mesh, mesh: Mesh, origin: str, tmp_path):
    """What a page reads of a stream that another site answers; and that it reads nothing where it may not."""
    def fetch_in(page: Page, node: Mesh) -> str:
        options = {"method": "POST", "body": json.dumps({**CHAT, "stream": True}), "headers": {
            "Authorization": f"Bearer {node.tokens['user']}", "Content-Type": "application/json",
            "X-Stainless-OS": "Linux"}}
        return page.evaluate(
            f"fetch({json.dumps(node.nodes[0].api + '/v1/chat/completions')}, {json.dumps(options)})"
            ".then(async answer => answer.headers.get('X-Mesh-Site') + (await answer.text()).slice(-14), String)")

    with Browser(tmp_path / "chromium") as browser:
        page = Page(browser)
        page.go(origin)
        page.wait(f"location.origin === {json.dumps(origin)} && document.readyState === 'complete'")
        assert fetch_in(page, opened) == "betadata: [DONE]\n\n"
        assert "Failed to fetch" in fetch_in(page, mesh)
        page.close()
