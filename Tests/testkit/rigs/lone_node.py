"""One node on loopback, before a stand-in for a server."""

import contextlib
import json
import pathlib
import subprocess
from collections.abc import Iterator

import httpx

from testkit.certificates import Authority
from testkit.clients.chat import bearer
from testkit.inference.server_stand_in import NAME, StandIn
from testkit.rigs.harness import run
from testkit.rigs.job_sites import Node
from testkit.rigs.lab import question
from testkit.rigs.nodes import TOKENS, write_configuration

SECONDS = 60


class LoneNode(Node):
    server: StandIn

    def attempt(self, *arguments: object, token: str = TOKENS["operator"]) -> subprocess.CompletedProcess:
        return run(*arguments, "--node", str(self.client.base_url), token=token)

    def run(self, *arguments: object, token: str = TOKENS["operator"]) -> str:
        result = self.attempt(*arguments, token=token)
        assert result.returncode == 0, result.stderr
        return result.stdout.strip()

    def configure(self, **changes: object) -> subprocess.CompletedProcess:
        self.path.write_text(json.dumps(json.loads(self.path.read_text()) | changes))
        return self.attempt("reload")

    def call(
        self, token: str, path: str, method: str | None = None, headers: dict | None = None, **more: object
    ) -> httpx.Response:
        return self.client.request(
            method or ("POST" if more else "GET"), path, headers=bearer(token) | (headers or {}), **more
        )

    def chat(self, token: str, model: str = "m", headers: dict | None = None, **fields: object) -> httpx.Response:
        return self.call(token, "/v1/chat/completions", json=question(model, **fields), headers=headers)

    def restart(self) -> None:
        self.process.terminate()
        self.process.wait(SECONDS)
        self.start()

    def metrics(self) -> str:
        return self.call(TOKENS["operator"], "/metrics").raise_for_status().text


def entry(server: StandIn, name: str = "m", **settings: object) -> dict:
    return {"id": name, "backend": {"kind": "openai", "url": server.url, "upstreamModel": NAME}, **settings}


@contextlib.contextmanager
def lone_node(
    folder: pathlib.Path,
    make: str = "vllm",
    environment: dict[str, str] | None = None,
    site_name: str = "other",
    **settings: object,
) -> Iterator[LoneNode]:
    with contextlib.closing(StandIn(make)) as server:
        identity = Authority("tests", folder / "ca").issue(site_name, "o1")
        settings = {"models": [entry(server)], "loops": 2, "health": {"intervalSeconds": 0.1}} | settings
        node = LoneNode(write_configuration(folder, identity, "tests", site_name, **settings), environment)
        node.server = server
        try:
            node.start()
            yield node
        finally:
            node.kill()
