"""Stand-ins for vLLM and SGLang, as far as a node asks them about themselves. One server plays several, by path."""

import json
import threading
from http.server import ThreadingHTTPServer

from testkit.stand_ins.servers import JSONHandler

CONTEXT_TOKENS = 4096
KEY = "key-of-vllm"
CHAT = {"/v1/chat/completions", "/v1/completions", "/tokenize", "/detokenize"}
POOLING = {"/v1/embeddings", "/v1/rerank", "/v1/score", "/pooling", "/classify", "/tokenize", "/detokenize"}
#: The first part of a path: how that server signs its list of models, and its routes.
SERVERS = {"sglang": ("sglang", CHAT), "vllm": ("vllm", CHAT), "east": ("vllm", POOLING), "west": ("vllm", POOLING)}
SGLANG_METRICS = """sglang:num_running_reqs{model_name="m",priority=""} 3.0
sglang:num_running_reqs{model_name="m",priority="1"} 3.0
sglang:num_queue_reqs{model_name="m",priority=""} 2.0
"""


class Engines:
    def __init__(self):
        #: Paths that were asked for with GET.
        self.read: set[str] = set()
        #: Servers whose queue is full.
        self.full: set[str] = set()
        #: A request that says HOLD sets the first, and is answered after the second.
        self.holding, self.released = threading.Event(), threading.Event()
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), type("Bound", (Handler,), {"engines": self}))
        self.server.daemon_threads = True
        self.port = self.server.server_address[1]
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.released.set()
        self.server.shutdown()
        self.server.server_close()


class Handler(JSONHandler):
    engines: Engines

    def place(self) -> tuple[str, str]:
        _, name, path = self.path.split("/", 2)
        return name, f"/{path}"

    def do_GET(self):
        self.engines.read.add(self.path)
        name, path = self.place()
        if path == "/v1/models":
            card = {"id": "m", "owned_by": SERVERS[name][0], "root": f"/{name}/m", "max_model_len": CONTEXT_TOKENS}
            return self.answer(200, {"object": "list", "data": [card]})
        if self.path == "/sglang/model_info":
            return self.answer(200, {"is_generation": True, "has_image_understanding": False})
        if self.path == "/sglang/metrics":
            self.send_response(200)
            self.send_header("Content-Length", str(len(SGLANG_METRICS)))
            self.end_headers()
            return self.wfile.write(SGLANG_METRICS.encode())
        self.answer(200 if path == "/health" else 404, {})

    def do_POST(self):
        raw = self.rfile.read(int(self.headers["Content-Length"]))
        name, path = self.place()
        if path not in SERVERS[name][1]:
            return self.answer(404, {"detail": "Not Found"})
        if name == "vllm" and self.headers["Authorization"] != f"Bearer {KEY}":
            return self.answer(401, {"error": "Unauthorized"})
        body = json.loads(raw)
        if body["model"] != "m":
            return self.answer(404, {"error": {"message": f"The model `{body['model']}` does not exist."}})
        if len(body) == 1:
            return self.answer(400, {"object": "error", "message": "Field required"})
        if name in self.engines.full:
            return self.answer(503, {"object": "error", "message": "The request queue is full."})
        if b"HOLD" in raw:
            self.engines.holding.set()
            self.engines.released.wait()
        choice = {"index": 0, "finish_reason": "stop", "message": {"role": "assistant", "content": "Hello."}}
        usage = {"prompt_tokens": 7, "completion_tokens": 1, "total_tokens": 8}
        self.answer(200, {"path": path, "choices": [choice], "usage": usage})
