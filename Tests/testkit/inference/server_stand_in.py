"""A stand-in for one inference server, with the habits of real vLLM, Ollama, LiteLLM and llama.cpp."""

import contextlib
import json
import os
import socket
import threading
from collections.abc import Callable

from testkit.processes import free_port
from testkit.stand_ins.servers import JSONHandler, LoopbackServer, is_probe

NAME = "/weights/8b"
CONTEXT_TOKENS = 2048
USAGE = {"prompt_tokens": 36, "completion_tokens": 8}
CRASH = {"error": {"message": "EngineCore encountered an issue.", "type": "InternalServerError", "code": 500}}
MISTAKE = {"error": {"message": "logit_bias contains out-of-vocab token ids.", "type": "BadRequestError", "code": 400}}
NO_PARSER = '"auto" tool choice requires --enable-auto-tool-choice and --tool-call-parser to be set'
OWNERS = {"vllm": "vllm", "sglang": "sglang", "ollama": "library", "litellm": "openai", "llama.cpp": "llamacpp"}


def chunk(text: str, finish: str | None = None) -> dict:
    return {"id": "c", "created": 1, "model": NAME,
            "choices": [{"index": 0, "delta": {"content": text}, "finish_reason": finish}]}


def completion(**more: object) -> dict:
    choice = {"index": 0, "message": {"role": "assistant", "content": "One two"}, "finish_reason": "stop"}
    return {"id": "c", "model": NAME, "choices": [choice], "usage": USAGE, **more}


class StandIn(LoopbackServer):
    def __init__(self, make: str = "vllm", port: int | None = None, path_prefix: str = ""):
        self.make = make
        self.path_prefix = path_prefix
        #: The routes at which it runs a model, and the API key that they require, if any.
        self.routes = {"/v1/chat/completions", "/v1/audio/speech"}
        self.key: str | None = None
        #: Responses to GET that replace the defaults, by path: JSON, plain text, or None for 404.
        self.pages: dict[str, dict | str | None] = {}
        self.fetched_paths: set[str] = set()
        self.cards: list[dict] = [{"id": f"{NAME}:latest"} if make == "ollama" else {"id": NAME}]
        if make in ("vllm", "sglang"):
            self.cards[0]["max_model_len"] = CONTEXT_TOKENS
        self.has_parser = self.is_ready = self.is_awake = True
        self.running = self.waiting = 0
        #: The models that Ollama has loaded, in order. It has the last in memory, unless it keeps none.
        self.loads = [f"{NAME}:latest"]
        self.keeps_models = True
        #: The models whose requests Ollama passes on to another host, and the routes at which it fails.
        self.remote: set[str] = set()
        self.failing: set[str] = set()
        #: Answers a request instead of the defaults.
        self.script: Callable[[Handler, dict], None] | None = None
        #: The bodies of the requests for which it would have generated.
        self.generated: list[dict] = []
        #: The words of the prompts that llama.cpp has read, and for each how many of them it had cached.
        self.prompts: list[list[str]] = []
        self.reused: list[int] = []
        #: The questions of the node's probes, and what answers them. By default they are refused.
        self.probes: list[dict] = []
        self.answer_probe: Callable[[Handler, dict], None] = lambda handler, _: handler.refuse(400, "not probed")
        #: What Ollama says of each model.
        self.shown: dict = {"capabilities": ["completion", "tools"]}
        self.answer_length_check: Callable[[Handler], None] | None = None
        self.overflow_message = "the input length exceeds the context length"
        self.shown_by_model: dict[str, dict] = {}
        self.polls = 0
        #: How many of the next polls get no answer.
        self.late_polls = 0
        self.released = threading.Event()
        self.idle: set[socket.socket] = set()
        super().__init__(Handler, port or free_port())
        self.url = f"http://127.0.0.1:{self.port}{path_prefix}/v1"

    def stop_listening(self) -> None:
        """As uvicorn after SIGTERM: connections with a request stay open."""
        super().close()
        for connection in list(self.idle):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.released.set()
        self.stop_listening()

    def names(self, card: dict) -> list[str]:
        if self.make == "sglang" and "parent" in card:
            return [card["id"], f"{card['parent']}:{card['id']}"]
        return [card["id"], card["id"].removesuffix(":latest")]

    def location(self, name: str) -> dict:
        return {"remote_host": "https://cloud.invalid:443"} if name.removesuffix(":latest") in self.remote else {}

    def read_prompt(self, body: dict) -> dict:
        """As llama.cpp: it skips the longest beginning from anyone unless told not to, and reports that."""
        words = f"{body.get('prompt') or [list(message.values()) for message in body['messages']]}".split()
        earlier = self.prompts if body.get("cache_prompt") is not False else []
        cached = max((len(os.path.commonprefix([words, other])) for other in earlier), default=0)
        self.prompts.append(words)
        self.reused.append(cached)
        return {"usage": {**USAGE, "prompt_tokens_details": {"cached_tokens": cached}},
                "timings": {"cache_n": cached, "prompt_n": len(words) - cached}}

    def metrics(self) -> str:
        return (f"vllm:num_requests_running {self.running}\nvllm:num_requests_waiting {self.waiting}\n"
                f'vllm:engine_sleep_state{{sleep_state="awake"}} {int(self.is_awake)}\n'
                + "vllm:tool_call_parser_invocations_total 0\n" * self.has_parser)


class Handler(JSONHandler):
    owner: StandIn

    def handle_one_request(self) -> None:
        self.owner.idle.add(self.connection)
        super().handle_one_request()

    def parse_request(self) -> bool:
        """Removes the server's prefix from `path`. A request without the prefix gets 404."""
        if not super().parse_request():
            return False
        if not self.path.startswith(self.owner.path_prefix):
            self.send_error(404)
            return False
        self.path = self.path.removeprefix(self.owner.path_prefix)
        return True

    def send_page(self, page: dict | str | None) -> None:
        if page is None:
            self.answer(404, {"detail": "Not Found"})
        elif isinstance(page, str):
            self.send("text/plain", page.encode())
        else:
            self.answer(200, page)

    def refuse(self, status: int, message: str) -> None:
        self.answer(status, {"error": {"message": message, "type": "BadRequestError", "code": status}})

    def do_GET(self) -> None:
        owner = self.owner
        owner.fetched_paths.add(self.path)
        match owner.make, self.path:
            case _ if self.path in owner.failing:
                self.answer(500, {"error": "failed"})
            case _ if self.path in owner.pages:
                self.send_page(owner.pages[self.path])
            case _, "/v1/models":
                owner.polls += 1
                if owner.late_polls > 0:
                    owner.late_polls -= 1
                    self.rfile.read()
                    return
                self.answer(200, {"data": [{"owned_by": OWNERS[owner.make], **card} for card in owner.cards]})
            case "vllm", "/metrics":
                self.send("text/plain", owner.metrics().encode())
            case ("vllm" | "llama.cpp", "/health") | ("sglang", "/ready"):
                self.answer(200 if owner.is_ready else 503, {})
            case "sglang" | "litellm", "/health":
                owner.generated.append({})
                self.answer(200, {})
            case "litellm", "/health/liveliness":
                self.answer(200, "I'm alive!")
            case "ollama", "/api/version":
                self.answer(200, {"version": "0.24.0"})
            case "ollama", "/api/tags":
                tags = [{"name": card["id"], **owner.location(card["id"])} for card in owner.cards]
                self.answer(200, {"models": tags})
            case "ollama", "/api/ps":
                loaded = [{"name": owner.loads[-1], "context_length": CONTEXT_TOKENS}]
                self.answer(200, {"models": loaded if owner.keeps_models else []})
            case _:
                self.answer(404, {"detail": "Not Found"})

    def do_POST(self) -> None:
        owner = self.owner
        raw = self.read_body()
        if self.path in owner.failing:
            return self.answer(500, {"error": "failed"})
        if owner.make == "ollama" and self.path == "/api/show":
            model = json.loads(raw)["model"]
            return self.answer(200, {**owner.shown_by_model.get(model, owner.shown), **owner.location(model)})
        if owner.make == "ollama" and self.path == "/api/generate":
            owner.loads.append(json.loads(raw)["model"].removesuffix(":latest") + ":latest")
            return self.answer(200, {"done_reason": "load"})
        if owner.make == "ollama" and self.path == "/api/chat":
            if owner.answer_length_check:
                return owner.answer_length_check(self)
            is_too_long = len(raw.split()) > CONTEXT_TOKENS
            return self.answer(400 if is_too_long else 200, {"error": owner.overflow_message})
        if self.path not in owner.routes:
            return self.answer(404, {"detail": "Not Found"})
        if owner.key and self.headers["Authorization"] != f"Bearer {owner.key}":
            return self.answer(401, {"error": "Unauthorized"})
        body = json.loads(raw)
        if is_probe(raw):
            owner.probes.append(body)
            return owner.answer_probe(self, body)
        if not any(body["model"] in owner.names(card) for card in owner.cards):
            return self.refuse(404, f"The model `{body['model']}` does not exist.")
        if body.get("tools") and not owner.has_parser:
            return self.refuse(400, NO_PARSER)
        owner.idle.discard(self.connection)
        owner.generated.append(body)
        if owner.script:
            return owner.script(self, body)
        report = owner.read_prompt(body) if owner.make == "llama.cpp" else {"usage": USAGE}
        if body.get("stream"):
            self.events([chunk("One"), chunk(" two", "stop"), {"choices": [], **report}, "[DONE]"])
        else:
            self.answer(200, completion(**report))


def report_the_crash(handler):
    handler.owner.is_ready = False
    handler.answer(500, CRASH)
