"""An inference server that the tests command: it keeps what it was sent, and misbehaves when asked to.

A request's body steers it by fields that no real server has, which the mesh must pass on untouched:
`stub_status` answers with that status, `stub_events` streams that many events, `stub_cut_after` breaks the connection
after that many, `stub_prompt_tokens` is refused where it is over the context, `stub_pause_seconds` waits before each event or the answer, `stub_piece_bytes` writes in small pieces.
`stub_message` is the message that it answers with, `stub_deltas` are its pieces where it is streamed, `stub_choice` is what stands
beside them at the end, such as another `finish_reason`; `stub_error_after` ends a stream after that many events as vLLM does when it fails.
`stub_usage` is what it says that the request took. `stub_await_file` holds an answer back until that file exists.
"""

import base64
import json
import os
import select
import struct
import threading
import time

from testkit.stand_ins.servers import JSONHandler, LoopbackServer, encode_event, is_probe

CHAT_MODEL = "stub-chat"
EMBEDDING_MODEL = "stub-embeddings"
MEDIA_MODEL = "stub-media"
VECTOR = [0.25, -0.5, 1.0]
# As most servers have it: requests by these are put into chat completions.
LACKING = ("/v1/messages", "/v1/messages/count_tokens", "/v1/responses")
# Every byte there is, more than fits in one read, and nothing that is text.
SOUND = bytes(range(256)) * 1200
MEDIA = {
    "/v1/rerank": ({"results": [{"index": 1, "relevance_score": 0.9}]},),
    "/v1/score": ({"data": [{"index": 0, "score": 0.5}]},),
    "/tokenize": ({"tokens": [1, 2], "count": 2},),
    "/detokenize": ({"prompt": "ab"},),
    "/v1/audio/transcriptions": ({"text": "heard"},),
    "/v1/audio/translations": ({"text": "translated"},),
    "/v1/audio/speech": (SOUND, "audio/mpeg"),
    "/v1/images/generations": ({"created": 1, "data": [{"b64_json": "iVBORw0KGgo="}]},),
    "/v1/images/edits": ({"created": 2, "data": []},),
    "/v1/images/variations": ({"created": 3, "data": []},),
}
USAGE = {"prompt_tokens": 3, "completion_tokens": 5, "total_tokens": 8}


class Stub(LoopbackServer):
    def __init__(self, context: int = 4096, **steering: object):
        """`steering` is for clients that cannot send such fields: it applies to every request."""
        self.context, self.steering = context, steering
        self.requests: list[dict] = []
        self.abandoned = 0
        self.running = 0
        self.lock = threading.Lock()
        super().__init__(Handler)

    def request_with(self, marker: str) -> dict:
        """The one request whose body contains a marker."""
        found = [request for request in self.requests if marker.encode() in request["body"]]
        assert len(found) == 1, f"{len(found)} requests with {marker}"
        return found[0]


class Handler(JSONHandler):
    owner: Stub

    def do_GET(self):
        if self.path == "/health":
            self.answer(200, {"status": "ok"})
        elif self.path == "/v1/models":
            self.answer(200, {"object": "list", "data": [
                {"id": name, "object": "model", "created": 0, "owned_by": "tests", "max_model_len": self.owner.context}
                for name in (CHAT_MODEL, EMBEDDING_MODEL, MEDIA_MODEL)]})
        elif self.path == "/metrics":
            lines = [f'vllm:num_requests_{kind}{{model_name="{CHAT_MODEL}"}} {count}'
                     for kind, count in (("running", self.owner.running), ("waiting", 0))]
            self.send("text/plain; version=0.0.4", ("\n".join(lines) + "\n").encode())
        else:
            self.answer(404, {"error": {"message": "no such path", "type": "not_found", "param": None, "code": None}})

    def do_POST(self):
        raw = self.read_body()
        if self.path in LACKING or is_probe(raw):
            self.answer(404, {"error": {"message": "no such path", "type": "not_found", "param": None, "code": None}})
            return
        is_form = self.headers.get("Content-Type", "").startswith("multipart/form-data")
        body = {} if is_form else json.loads(raw)
        with self.owner.lock:
            self.owner.requests.append({"path": self.path, "headers": dict(self.headers.items()), "body": raw})
            self.owner.running += 1
        try:
            self.infer(self.owner.steering | body)
        except (BrokenPipeError, ConnectionResetError):
            self.owner.abandoned += 1
            self.close_connection = True
        finally:
            with self.owner.lock:
                self.owner.running -= 1

    def read_body(self) -> bytes:
        if "chunked" not in self.headers.get("Transfer-Encoding", ""):
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        parts = []
        while size := int(self.rfile.readline().split(b";")[0], 16):
            parts.append(self.rfile.read(size))
            self.rfile.readline()
        while self.rfile.readline() not in (b"\r\n", b""):
            pass
        return b"".join(parts)

    def pause(self, seconds: float) -> None:
        """Waits, but notices at once when the other side has gone."""
        watch = select.poll()
        watch.register(self.connection, select.POLLIN)
        readable = watch.poll(seconds * 1000)
        if readable:
            raise ConnectionResetError("the client has gone")

    def infer(self, body: dict) -> None:
        if "model" not in body and self.path not in MEDIA:
            # Nodes find out by an empty request which routes there are.
            self.answer(400, {"error": {"message": "no model", "type": "BadRequestError", "param": "model", "code": 400}})
        elif status := body.get("stub_status"):
            self.answer(status, {"error": {"message": f"stub says {status}", "type": "stub_error", "param": "stub_status",
                                           "code": "stub_code"}})
        elif body.get("stub_prompt_tokens", 0) > self.owner.context:
            # As vLLM says it.
            self.answer(400, {"error": {
                "message": f"This model's maximum context length is {self.owner.context} tokens. However, your request has "
                           f"{body['stub_prompt_tokens']} input tokens. Please reduce the length of the input messages.",
                "type": "BadRequestError", "param": "input_tokens", "code": 400}})
        elif self.path == "/v1/embeddings":
            packed = base64.b64encode(struct.pack(f"<{len(VECTOR)}f", *VECTOR)).decode()
            vector = packed if body.get("encoding_format") == "base64" else VECTOR
            self.answer(200, {"object": "list", "model": body["model"], "usage": {"prompt_tokens": 1, "total_tokens": 1},
                              "data": [{"object": "embedding", "index": 0, "embedding": vector}]})
        elif self.path in MEDIA:
            self.send_media(*MEDIA[self.path])
        elif body.get("stream"):
            self.stream(body)
        else:
            self.pause(body.get("stub_pause_seconds", 0))
            while "stub_await_file" in body and not os.path.exists(body["stub_await_file"]):
                self.pause(0.05)
            message = body.get("stub_message", {"role": "assistant", "content": "from the stub"})
            choice = {"index": 0, "message": message, "finish_reason": "stop", **body.get("stub_choice", {})}
            self.answer(200, {"id": "chatcmpl-stub", "object": "chat.completion", "created": int(time.time()),
                              "model": body["model"], "usage": body.get("stub_usage", USAGE),
                              "choices": [choice]})

    def send_media(self, body: dict | bytes, media_type: str = "application/json") -> None:
        self.send(media_type, body if isinstance(body, bytes) else json.dumps(body).encode())

    def stream(self, body: dict) -> None:
        self.begin_chunks("text/event-stream")
        base = {"id": "chatcmpl-stub", "object": "chat.completion.chunk", "created": 0, "model": body["model"]}
        deltas = body.get("stub_deltas")
        count = len(deltas) if deltas else body.get("stub_events", 5)
        for index in range(count):
            if index == body.get("stub_cut_after", -1):
                self.close_connection = True
                return
            if index == body.get("stub_error_after", -1):
                self.event(body, json.dumps({"error": {"message": "out of memory", "type": "InternalServerError", "code": 500}}))
                break
            self.pause(body.get("stub_pause_seconds", 0))
            delta = deltas[index] if deltas else {"content": f"é{index} "}
            end = {"finish_reason": "stop", **body.get("stub_choice", {})} if index == count - 1 else {"finish_reason": None}
            choice = {"index": 0, "delta": delta, **end}
            self.event(body, json.dumps({**base, "choices": [choice]}, ensure_ascii=False))
        if (body.get("stream_options") or {}).get("include_usage"):
            self.event(body, json.dumps({**base, "choices": [], "usage": USAGE}))
        self.event(body, "[DONE]")
        self.end_chunks()

    def event(self, body: dict, data: str) -> None:
        text = encode_event(data)
        piece = body.get("stub_piece_bytes", len(text))
        for start in range(0, len(text), piece):
            self.write_chunk(text[start:start + piece])
