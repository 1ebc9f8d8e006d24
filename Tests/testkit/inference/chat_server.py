"""Inference servers: one that has chat completions and nothing else, as many have, and one that has the responses route beside them.

The first calls the first tool that it is given, answers a schema with what fits it, and otherwise says how many messages it got and the last
one's text: what a client put in can be told from what comes out. `chat_cut` in a request breaks its stream in the midst.
"""

import json
import threading
from http.server import ThreadingHTTPServer

from testkit.stand_ins.servers import JSONHandler

MODEL, NATIVE_MODEL = "chat", "native"
ARGUMENTS = '{"city":"Paris"}'
USAGE = {"prompt_tokens": 11, "completion_tokens": 7, "total_tokens": 18, "prompt_tokens_details": {"cached_tokens": 4}}


class ChatServer:
    def __init__(self, model: str = MODEL):
        self.model = model
        self.bodies: list[dict] = []
        self.server = ThreadingHTTPServer(("127.0.0.1", 0), type("Bound", (Handler,), {"chat": self}))
        self.server.daemon_threads = True
        self.port = self.server.server_address[1]
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()


def text(content: object) -> str:
    return content if isinstance(content, str) else " ".join(part.get("text", part["type"]) for part in content or [])


def reply(body: dict) -> tuple[dict, str]:
    """The message, and why it ends."""
    last = body["messages"][-1]
    if body.get("tools") and last["role"] != "tool":
        function = {"name": body["tools"][0]["function"]["name"], "arguments": ARGUMENTS}
        return {"content": None, "tool_calls": [{"id": "call_1", "type": "function", "function": function}]}, "tool_calls"
    if body.get("response_format"):
        return {"content": ARGUMENTS}, "stop"
    message = {"content": f"{len(body['messages'])} messages, the last: {text(last['content'])}"}
    if body.get("reasoning_effort"):
        message["reasoning_content"] = "Let me see."
    return message, "length" if body.get("max_tokens") == 1 else "stop"


def deltas(message: dict) -> list[dict]:
    """A message in pieces, as servers stream it."""
    found = [{"role": "assistant", "content": None}]
    for key in ("reasoning_content", "content"):
        words = (message.get(key) or "").split(" ")
        found += [{key: word if index == 0 else f" {word}"} for index, word in enumerate(words) if word]
    for call in message.get("tool_calls", []):
        name, arguments = call["function"]["name"], call["function"]["arguments"]
        found.append({"tool_calls": [{**call, "index": 0, "function": {"name": name, "arguments": ""}}]})
        found += [{"tool_calls": [{"index": 0, "function": {"arguments": part}}]} for part in (arguments[:5], arguments[5:])]
    return found


class Handler(JSONHandler):
    chat: ChatServer

    def do_GET(self):
        if self.path == "/v1/models":
            self.answer(200, {"object": "list", "data": [{"id": self.chat.model, "object": "model", "max_model_len": 4096}]})
        else:
            self.answer(200 if self.path == "/health" else 404, {})

    def do_POST(self):
        length = int(self.headers.get("Content-Length", 0))
        body = json.loads(self.rfile.read(length))
        if self.path == "/v1/responses" and self.chat.model == NATIVE_MODEL:
            return self.respond(body)
        if self.path != "/v1/chat/completions":
            return self.answer(404, {"error": {"message": "no such path", "type": "not_found", "param": None, "code": None}})
        self.chat.bodies.append(body)
        message, reason = reply(body)
        if not body.get("stream"):
            choice = {"index": 0, "message": {"role": "assistant", **message}, "finish_reason": reason}
            return self.answer(200, {"id": "x", "object": "chat.completion", "created": 1, "model": body["model"],
                                     "choices": [choice], "usage": USAGE})
        self.stream(body, deltas(message), reason)

    def respond(self, body: dict) -> None:
        """Says how many items it got; an object with what all servers have in it, and nothing more."""
        if "model" not in body:
            return self.answer(400, {"error": {"message": "no model", "type": "BadRequestError", "param": None, "code": 400}})
        self.chat.bodies.append(body)
        items = body["input"] if isinstance(body["input"], list) else [body["input"]]
        part = {"type": "output_text", "text": f"{len(items)} items", "annotations": []}
        message = {"id": "msg_1", "type": "message", "role": "assistant", "status": "completed", "content": [part]}
        response = {"id": "resp_native", "object": "response", "created_at": 1, "model": body["model"], "output": [message],
                    "parallel_tool_calls": True, "tool_choice": "auto", "tools": [], "status": "completed"}
        if not body.get("stream"):
            return self.answer(200, response)
        self.begin_stream()
        begun = {**response, "output": [], "status": "in_progress"}
        for number, (kind, value) in enumerate([("created", begun), ("completed", response)]):
            event = {"response": value, "sequence_number": number, "type": f"response.{kind}"}
            self.wfile.write(f"event: response.{kind}\ndata: {json.dumps(event)}\n\n".encode())

    def begin_stream(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Connection", "close")
        self.end_headers()
        self.close_connection = True

    def stream(self, body: dict, parts: list[dict], reason: str) -> None:
        self.begin_stream()
        base = {"id": "x", "object": "chat.completion.chunk", "created": 1, "model": body["model"]}
        for index, part in enumerate(parts):
            if body.get("chat_cut") and index == 3:
                return
            self.event({**base, "choices": [{"index": 0, "delta": part, "finish_reason": None}]})
        self.event({**base, "choices": [{"index": 0, "delta": {}, "finish_reason": reason}]})
        if (body.get("stream_options") or {}).get("include_usage"):
            self.event({**base, "choices": [], "usage": USAGE})
        self.wfile.write(b"data: [DONE]\n\n")

    def event(self, value: dict) -> None:
        self.wfile.write(f"data: {json.dumps(value)}\n\n".encode())
