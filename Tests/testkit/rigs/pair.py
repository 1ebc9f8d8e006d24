"""Two sites with any settings: `entry` has no model, and `serving` has the model `m` at a stand-in."""

import contextlib
import hashlib
import json
import pathlib
from collections.abc import Iterator

import httpx

from testkit.certificates import Authority
from testkit.clients.chat import chat_body
from testkit.inference.server_stand_in import NAME, StandIn
from testkit.processes import free_port, wait_for
from testkit.rigs.nodes import serving, tell, write_configuration

SECONDS = 90
CHAT, MESSAGES, RESPONSES = DIALECTS = "/v1/chat/completions", "/v1/messages", "/v1/responses"
#: Only a token that looks random proves at one site what it owns at the other.
TOKENS = {role: hashlib.sha256(role.encode()).hexdigest() for role in ("user", "viewer", "operator")}
OPERATOR = {"Authorization": f"Bearer {TOKENS['operator']}"}
#: The headers of a second user.
OTHER = {"Authorization": f"Bearer {TOKENS['viewer']}"}


def question(path: str, text: str = "Hello.", **fields: object) -> dict:
    if path == RESPONSES:
        return {"model": "m", "input": text, **fields}
    return chat_body("m", text, max_tokens=8) | fields


def events_of(text: str) -> list[dict]:
    return [json.loads(line[6:]) for line in text.splitlines() if line.startswith("data: {")]


class Pair(contextlib.ExitStack):
    def __init__(self, folder: pathlib.Path, settings: dict | None = None, *, at_entry: dict | None = None,
                 model: dict | None = None, backend: dict | None = None, server: StandIn | None = None):
        """`settings` are those of both nodes."""
        super().__init__()
        self.server = self.enter_context(contextlib.closing(server or StandIn()))
        self.processes, self.logs = {}, {}
        address = {} if "urls" in (backend or {}) else {"url": self.server.url}
        backend = {"kind": "openai", **address, "upstreamModel": NAME, **(backend or {})}
        own = {"entry": at_entry or {}, "serving": {"models": [{"id": "m", "backend": backend, **(model or {})}]}}
        listen = {site: {"api": f"127.0.0.1:{free_port()}", "mesh": f"127.0.0.1:{free_port()}"} for site in own}
        authority = Authority("tests", folder / "ca")
        for site in own:
            path = write_configuration(
                folder, authority.issue(site, "n1"), "tests", site, "n1",
                [addresses["mesh"] for other, addresses in listen.items() if other != site], listen=listen[site],
                tokens=[{"name": role, "role": role, "sha256": hashlib.sha256(token.encode()).hexdigest()}
                        for role, token in TOKENS.items()],
                **{"loops": 1, "health": {"intervalSeconds": 0.2}, **(settings or {}), **own[site]})
            tell(path, [authority.admission(name) for name in own])
            self.processes[site], self.logs[site] = self.enter_context(serving(path))
        self.entry, self.serving = (self.enter_context(httpx.Client(
            base_url=f"http://{listen[site]['api']}", headers={"Authorization": f"Bearer {TOKENS['user']}"},
            timeout=SECONDS)) for site in own)

    def __enter__(self) -> "Pair":
        try:
            wait_for("the model runs", lambda: self.ended() or "m" in self.running(), SECONDS)
            assert not self.ended()
            wait_for("the entry is known", lambda: len(self.read(self.serving, "/mesh/health")["nodes"]) == 2, SECONDS)
        except BaseException:
            self.close()
            raise
        return self

    def ended(self) -> list[str]:
        """The logs of the nodes that have ended."""
        return [self.logs[site].read_text() for site, process in self.processes.items() if process.poll() is not None]

    def running(self) -> set[str]:
        """The models that the entry sees running."""
        return {model["id"] for model in self.entry.get("/v1/models").json()["data"]
                if any(site["state"] == "running" for site in model["sites"])}

    def ask(self, path: str, text: str = "Hello.", **fields: object) -> httpx.Response:
        return self.entry.post(path, json=question(path, text, **fields))

    @staticmethod
    def read(node: httpx.Client, path: str) -> dict:
        return node.get(path, headers=OPERATOR).raise_for_status().json()

    @staticmethod
    def metric(node: httpx.Client, name: str) -> float:
        lines = node.get("/metrics", headers=OPERATOR).text.splitlines()
        values = [float(line.rpartition(" ")[2]) for line in lines if line.startswith((f"{name} ", f"{name}{{"))]
        assert values, name
        return sum(values)

    @contextlib.contextmanager
    def scripted(self, script: object) -> Iterator[None]:
        self.server.script = script
        try:
            yield
        finally:
            self.server.script = None
