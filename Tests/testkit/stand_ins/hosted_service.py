"""A stand-in for somebody else's service: OpenAI's routes under any path, behind a key and a rate limit."""

import email.message
import json
import threading
from collections.abc import Callable
from typing import NamedTuple

from testkit.inference.server_stand_in import completion
from testkit.stand_ins.servers import JSONHandler, LoopbackServer

KEY = "sk-made-up-key-0123456789"


class Seen(NamedTuple):
    method: str
    path: str
    headers: email.message.Message
    status: int


class HostedService(LoopbackServer):
    def __init__(self, path: str = "/v1/inference", models: tuple[str, ...] = ("chat",)):
        self.path = path
        self.models = list(models)
        #: The headers without which it answers 401, each exactly once.
        self.required = {"Authorization": f"Bearer {KEY}"}
        #: "private", "public" or "none".
        self.listing = "private"
        #: Gets a request's method, and may return the status and headers of a refusal.
        self.refuse: Callable[[str], tuple[int, dict[str, str]] | None] = lambda _: None
        self.page_size = 1000
        #: The query without which it answers 404.
        self.query = ""
        self.seen: list[Seen] = []
        self.lock = threading.Lock()
        super().__init__(Handler)
        self.url = f"http://127.0.0.1:{self.port}{path}"

    def count(self, method: str, status: int = 200) -> int:
        return sum((seen.method, seen.status) == (method, status) for seen in self.seen)

    def decide(self, method: str, path: str, headers: email.message.Message, body: dict) -> tuple[int, dict]:
        if not path.endswith(self.query):
            return 404, error("no such version")
        path, _, after = path.removesuffix(self.query).rstrip("?&").partition("?after_id=")
        is_list = (method, path) == ("GET", f"{self.path}/models") and self.listing != "none"
        if not is_list and (method, path) != ("POST", f"{self.path}/chat/completions"):
            return 404, error("no such route")
        is_admitted = all(headers.get_all(name) == [value] for name, value in self.required.items())
        if not is_admitted and not (is_list and self.listing == "public"):
            return 401, error(f"\x1b[31mwrong key: {headers['Authorization']}")
        if is_list:
            rest = self.models[self.models.index(after) + 1 :] if after else self.models
            page = rest[: self.page_size]
            return 200, {"data": [{"id": name, "context_length": 8192} for name in page], "has_more": page != rest}
        if body.get("model") not in self.models:
            return 400, error("no such model")
        return 200, completion(model=body["model"])


def error(message: str) -> dict:
    return {"error": {"message": message}}


class Handler(JSONHandler):
    owner: HostedService

    def do_GET(self):
        self.respond({})

    def do_POST(self):
        self.respond(json.loads(self.read_body()))

    def respond(self, body: dict) -> None:
        with self.owner.lock:
            status, answer = self.owner.decide(self.command, self.path, self.headers, body)
            headers = {"Alt-Svc": "clear"}
            if refusal := self.owner.refuse(self.command):
                status, headers = refusal
                answer = error(f"not now, {self.headers['Authorization']} at {self.path}")
            self.owner.seen.append(Seen(self.command, self.path, self.headers, status))
        data = json.dumps(answer).encode()
        self.send_response(status)
        for name, value in {"Content-Type": "application/json", "Content-Length": str(len(data)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)
