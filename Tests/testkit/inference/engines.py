"""Four stand-ins for vLLM and SGLang, which differ in their routes and in what they report about themselves."""

import functools
import json
import threading

from testkit.inference.server_stand_in import Handler, StandIn

CONTEXT_TOKENS = 4096
KEY = "key-of-vllm"
CHAT = {"/v1/chat/completions", "/v1/completions", "/tokenize", "/detokenize"}
POOLING = {"/v1/embeddings", "/v1/rerank", "/v1/score", "/pooling", "/classify", "/tokenize", "/detokenize"}
#: Each server's make and routes. Its name is also the prefix of its paths.
SERVERS = {"sglang": ("sglang", CHAT), "vllm": ("vllm", CHAT), "east": ("vllm", POOLING), "west": ("vllm", POOLING)}
SGLANG_METRICS = """sglang:num_running_reqs{model_name="m",priority=""} 3.0
sglang:num_running_reqs{model_name="m",priority="1"} 3.0
sglang:num_queue_reqs{model_name="m",priority=""} 2.0
"""


class Engines:
    def __init__(self):
        #: Servers whose queue is full.
        self.full: set[str] = set()
        #: A request that says HOLD sets the first, and is answered after the second.
        self.holding, self.released = threading.Event(), threading.Event()
        self.servers = {name: self.start(name, make, routes) for name, (make, routes) in SERVERS.items()}
        self.servers["vllm"].key = KEY
        self.servers["sglang"].pages |= {
            "/metrics": SGLANG_METRICS, "/model_info": {"is_generation": True, "has_image_understanding": False}}
        #: The values for engines.json5.
        self.urls = {f"{name.upper()}_URL": server.url for name, server in self.servers.items()}

    def start(self, name: str, make: str, routes: set[str]) -> StandIn:
        server = StandIn(make, path_prefix=f"/{name}")
        server.cards = [{"id": "m", "root": f"/{name}/m", "max_model_len": CONTEXT_TOKENS}]
        server.routes = routes
        server.pages = {"/metrics": None, "/ready": None}
        server.script = functools.partial(self.respond, name)
        if routes is POOLING:
            server.answer_probe = lambda handler, _: handler.answer(200, {"data": [{"embedding": [0.6, 0.8]}]})
        return server

    def respond(self, name: str, handler: Handler, body: dict) -> None:
        if len(body) == 1:
            return handler.answer(400, {"object": "error", "message": "Field required"})
        if name in self.full:
            return handler.answer(503, {"object": "error", "message": "The request queue is full."})
        if "HOLD" in json.dumps(body):
            self.holding.set()
            self.released.wait()
        choice = {"index": 0, "finish_reason": "stop", "message": {"role": "assistant", "content": "Hello."}}
        usage = {"prompt_tokens": 7, "completion_tokens": 1, "total_tokens": 8}
        handler.answer(200, {"path": handler.path, "choices": [choice], "usage": usage})

    def close(self) -> None:
        self.released.set()
        for server in self.servers.values():
            server.close()
