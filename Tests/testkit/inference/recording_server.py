"""A server that answers every request, and keeps each as it arrived."""

import dataclasses
import json

import httpx

from testkit.inference.server_stand_in import USAGE, Handler, StandIn, chunk, completion
from testkit.stand_ins.servers import is_probe

#: Settings of a model that may get any request unchanged.
MODEL = {"promptCache": "all", "contextTokens": 100_000, "capabilities": [
    "chat", "completions", "embeddings", "tools", "images", "audio", "structuredOutput", "reasoning", "logprobs",
    "rerank", "score", "tokenization", "transcription", "speech", "imageGeneration", "pooling"]}
NATIVE_ROUTES = ("/v1/messages", "/v1/messages/count_tokens", "/v1/responses")


@dataclasses.dataclass
class Received:
    path: str
    content_types: list[str]
    raw: bytes
    header_names: set[str]

    @property
    def body(self) -> dict:
        return json.loads(self.raw)


class RecordingServer(StandIn):
    def __init__(self, has_native_routes: bool):
        super().__init__()
        self.cards[0]["max_model_len"] = MODEL["contextTokens"]
        self.has_native_routes = has_native_routes
        self.requests: dict[str | None, Received] = {}
        self.set_handler(RecordingHandler)

    def received(self, answer: httpx.Response) -> Received:
        """The request that led to a node's answer."""
        assert answer.status_code == 200, answer.text
        return self.requests[answer.headers["x-request-id"]]


class RecordingHandler(Handler):
    owner: RecordingServer

    def do_POST(self) -> None:
        raw = self.read_body()
        if self.path in NATIVE_ROUTES and not self.owner.has_native_routes:
            return self.answer(404, {"detail": "Not Found"})
        if raw == b"{}" or is_probe(raw):
            return self.refuse(400, "Field required: model")
        received = Received(self.path, self.headers.get_all("Content-Type", []), raw, set(map(str.lower, self.headers)))
        self.owner.requests[self.headers["X-Request-Id"]] = received
        if raw.startswith(b"{") and received.body.get("stream"):
            return self.events([chunk("One", "stop"), {"choices": [], "usage": USAGE}, "[DONE]"])
        self.answer(200, completion(input_tokens=USAGE["prompt_tokens"]))
