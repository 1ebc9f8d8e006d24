"""Sites before real servers, and what they answer and record. Site `a` has no model, and no site sets `slots`."""

import dataclasses
import json
import pathlib
from collections.abc import Callable

import httpx

from testkit.processes import wait_for
from testkit.real.programs import SECONDS, UPSTREAM_MODEL
from testkit.rigs.harness import Mesh

MODEL = "public-name"
CHAT, COMPLETIONS, MESSAGES, RESPONSES = "/v1/chat/completions", "/v1/completions", "/v1/messages", "/v1/responses"
QUESTION = "Write a long story about the sea."
SCHEMA = {"type": "object", "properties": {"city": {"type": "string"}}}
TOOLS = {
    CHAT: [{"type": "function", "function": {"name": "weather", "parameters": SCHEMA}}],
    MESSAGES: [{"name": "weather", "input_schema": SCHEMA}],
    RESPONSES: [{"type": "function", "name": "weather", "parameters": SCHEMA}]}
# The model is too small to call a tool by itself, so its text is forced.
FORCED_CALL = {"choice": ['<tool_call>{"name": "weather", "arguments": {"city": "Oslo"}}</tool_call>']}
# Time for a node to notice a change of its server. Far less than any timeout of a request.
NOTICE_SECONDS = 25


def request(path: str, tokens: int = 4, text: str = QUESTION, **fields: object) -> dict:
    """The same question in the dialect of each route."""
    if path == RESPONSES:
        body = {"input": text, "max_output_tokens": tokens}
    elif path == COMPLETIONS:
        body = {"prompt": text, "max_tokens": tokens}
    else:
        body = {"messages": [{"role": "user", "content": text}], "max_tokens": tokens}
    return {"model": MODEL, "temperature": 0, **body, **fields}


def model(url: str, name: str = UPSTREAM_MODEL) -> dict:
    return {"id": MODEL, "backend": {"kind": "openai", "url": f"{url}/v1", "upstreamModel": name}}


def events(text: str) -> list[dict]:
    return [json.loads(line[6:]) for line in text.splitlines() if line.startswith("data: {")]


def streamed_text(text: str) -> str:
    """The generated text in a stream of any dialect."""
    parts = []
    for event in events(text):
        parts += [choice.get("text") or choice.get("delta", {}).get("content") for choice in event.get("choices", [])]
        if event.get("type") == "content_block_delta":
            parts.append(event["delta"].get("text"))
        if event.get("type") == "response.output_text.delta":
            parts.append(event["delta"])
    return "".join(filter(None, parts))


@dataclasses.dataclass
class Stream:
    headers: httpx.Headers
    text: str


class Federation(Mesh):
    def __init__(self, folder: pathlib.Path, probes: bool = False, **models: dict):
        """Each keyword names a site, and gives its one model. Probes would change the counts of shared servers."""
        topology = folder / "topology.json5"
        topology.write_text(json.dumps({
            "federation": "tests-servers", "timing": {"health": {"intervalSeconds": 1, "probe": probes}},
            "sites": [{"site": "a"}, *({"site": site, "models": [entry]} for site, entry in models.items())]}))
        super().__init__(topology, folder)

    def infer(self, path: str, body: dict, at: str = "a", headers: dict | None = None) -> httpx.Response:
        return httpx.post(self.node(at).api + path, json={"model": MODEL, **body}, timeout=SECONDS,
                          headers={**self.headers("user"), **(headers or {})})

    def stream(self, path: str, body: dict, after_text: Callable[[], object], at: str = "a",
               headers: dict | None = None, characters: int = 1, silent_seconds: float = SECONDS) -> Stream:
        """Reads a stream to its end, and calls `after_text` once so many characters have been generated."""
        text, is_due = "", True
        with httpx.stream("POST", self.node(at).api + path, json={**body, "stream": True}, timeout=silent_seconds,
                          headers={**self.headers("user"), **(headers or {})}) as answer:
            for line in answer.iter_lines():
                text += line + "\n"
                if is_due and len(streamed_text(text)) >= characters:
                    is_due = False
                    after_text()
        assert not is_due, text
        return Stream(answer.headers, text)

    def card(self) -> dict:
        [card] = self.get("/v1/models", "user", self.node("a")).json()["data"]
        return card

    def slots(self, site: str) -> float:
        lines = self.get("/metrics", node=self.node(site)).text.splitlines()
        [line] = [line for line in lines if line.startswith("meshnode_admission_slots{")]
        return float(line.rpartition(" ")[2])

    def logged(self, answer: httpx.Response | Stream, site: str) -> dict[str, str]:
        """The fields of a request's line in a site's log."""
        marker = f" request requestId={answer.headers['x-request-id']} "
        lines = wait_for(f"{marker} in the log of {site}", lambda: [
            line for line in self.node_log(self.node(site)).splitlines() if marker in line], NOTICE_SECONDS)
        return dict(word.split("=", 1) for word in lines[-1].split() if "=" in word)

    def record(self, answer: httpx.Response | Stream) -> dict:
        path = f"/v1/provenance/{answer.headers['x-request-id']}"
        return wait_for("the signed record", lambda: self.get(path, "user").json()["record"], NOTICE_SECONDS)

    def assert_counted(self, answer: httpx.Response, input_tokens: int, output_tokens: int) -> None:
        assert answer.status_code == 200, answer.text
        for site in ("a", "b"):
            fields = self.logged(answer, site)
            counted = int(fields["inputTokens"]), int(fields.get("outputTokens", 0))
            assert counted == (input_tokens, output_tokens), f"site {site}: {fields}"
