"""A stand-in with vLLM's costs. It runs no model: it waits as long as `engine_costs.py` says, and repeats one word."""

import json
import threading
import time

from testkit.inference.engine_costs import BYTES_PER_TOKEN, Costs, Decoder, PrefixCache
from testkit.stand_ins.servers import JSONHandler, LoopbackServer, is_probe

MODEL = "m"
WORD = "stand-in "
CHAT = "/v1/chat/completions"
COMPLETIONS = "/v1/completions"
DEFAULT_OUTPUT_TOKENS = 16
# Routers recognize the engine by `owned_by`.
CARD = {"id": MODEL, "object": "model", "owned_by": "vllm", "root": "stand-in", "max_model_len": 262_144}
PAGES = {"/health": {}, "/version": {"version": "0.32.0+stand-in"}, "/v1/models": {"object": "list", "data": [CARD]}}


class CachingServer(LoopbackServer):
    def __init__(self, costs: Costs = Costs(), reports_cached_tokens: bool = True):
        self.costs = costs
        #: As vLLM with --enable-prompt-tokens-details.
        self.reports_cached_tokens = reports_cached_tokens
        self.decoder = Decoder(costs)
        #: A request counts when it arrives, and its tokens when its prompt has been read.
        self.requests = 0
        self.prompt_tokens = 0
        self.cached_tokens = 0
        #: The requests that have no first token yet.
        self.waiting = 0
        self._cache = PrefixCache(costs.cache_tokens)
        self._reads_until = 0.0
        self._lock = threading.Lock()
        super().__init__(Handler)
        self.url = f"http://127.0.0.1:{self.port}/v1"

    @property
    def read_tokens(self) -> int:
        return self.prompt_tokens - self.cached_tokens

    def clear_cache(self) -> None:
        with self._lock:
            self._cache = PrefixCache(self.costs.cache_tokens)

    def read_prompt(self, text: str, salt: str | None) -> dict:
        """Blocks until the first token, and returns the prompt's part of `usage`."""
        tokens = max(len(text) // BYTES_PER_TOKEN, 1)
        with self._lock:
            self.requests += 1
            self.waiting += 1
            cached = self._cache.insert(text, salt)
            now = time.monotonic()
            self._reads_until = max(self._reads_until, now) + (tokens - cached) / self.costs.prompt_tokens_per_second
            wait_seconds = self._reads_until - now
        time.sleep(wait_seconds)
        with self._lock:
            self.waiting -= 1
            self.prompt_tokens += tokens
            self.cached_tokens += cached
        details = {"cached_tokens": cached} if self.reports_cached_tokens else None
        return {"prompt_tokens": tokens, "prompt_tokens_details": details}

    def metrics(self) -> str:
        values = {"num_requests_running": self.decoder.running, "num_requests_waiting": self.waiting,
                  "generation_tokens_total": self.decoder.generated_tokens, "prompt_tokens_total": self.prompt_tokens,
                  "prefix_cache_queries_total": self.prompt_tokens, "prefix_cache_hits_total": self.cached_tokens}
        return "".join(f'vllm:{name}{{engine="0",model_name="{MODEL}"}} {value}\n' for name, value in values.items())


def prompt_text(body: dict) -> str:
    parts = [body.get("tools"), body.get("prompt")]
    for message in body.get("messages", []):
        parts += [message.get("content"), message.get("tool_calls")]
    return "".join(part if isinstance(part, str) else json.dumps(part) for part in parts if part)


class Handler(JSONHandler):
    owner: CachingServer
    server_version = "stand-in"

    def do_GET(self) -> None:
        if self.path == "/metrics":
            self.send("text/plain", self.owner.metrics().encode())
        elif self.path in PAGES:
            self.answer(200, PAGES[self.path])
        else:
            self.answer(404, {"detail": "Not Found"})

    def do_POST(self) -> None:
        data = self.read_body()
        if self.path not in (CHAT, COMPLETIONS) or is_probe(data):
            self.answer(404, {"detail": "Not Found"})
            return
        body = json.loads(data)
        tokens = body.get("max_completion_tokens") or body.get("max_tokens") or DEFAULT_OUTPUT_TOKENS
        if body["model"] != MODEL:
            self.answer(404, {"error": {"message": f"The model `{body['model']}` does not exist.", "code": 404}})
        elif body.get("stream"):
            self.stream(body, tokens)
        else:
            usage = self.read_prompt(body, tokens)
            self.owner.decoder.generate(tokens)
            self.answer(200, {**self.completion(WORD * tokens, "stop", is_event=False), "usage": usage})

    def stream(self, body: dict, tokens: int) -> None:
        """Sends the head at once, as vLLM does. To save CPU time, all tokens but the first come in one event."""
        self.begin_chunks("text/event-stream")
        usage = self.read_prompt(body, tokens)
        self.write_event(self.completion(WORD, None, is_event=True))
        self.owner.decoder.generate(tokens)
        last = self.completion(WORD * (tokens - 1), "stop", is_event=True)
        self.write_event(last)
        if (body.get("stream_options") or {}).get("include_usage"):
            usage = {name: value for name, value in usage.items() if value is not None}
            self.write_event({**last, "choices": [], "usage": usage})
        self.write_event("[DONE]")
        self.end_chunks()

    def read_prompt(self, body: dict, output_tokens: int) -> dict:
        """Blocks until the first token, and returns the request's `usage`."""
        usage = self.owner.read_prompt(prompt_text(body), body.get("cache_salt"))
        return {**usage, "completion_tokens": output_tokens, "total_tokens": usage["prompt_tokens"] + output_tokens}

    def completion(self, text: str, finish_reason: str | None, is_event: bool) -> dict:
        choice: dict = {"index": 0, "finish_reason": finish_reason}
        if self.path == COMPLETIONS:
            kind = "text_completion"
            choice["text"] = text
        else:
            kind = "chat.completion.chunk" if is_event else "chat.completion"
            choice["delta" if is_event else "message"] = {"role": "assistant", "content": text}
        return {"id": "stand-in", "object": kind, "created": 1, "model": MODEL, "choices": [choice]}
