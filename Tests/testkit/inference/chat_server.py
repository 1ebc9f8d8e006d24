"""An inference server whose answer follows from the conversation, for tests of translation and of real clients.

It calls the first tool that it is given, and answers a schema with JSON that fits it. Otherwise it says how many
messages it got, and the text of the last. `chat_cut` in a request ends its stream early. With `NATIVE_MODEL` it also
has the responses route. Its streams are not chunked: they end when the connection closes.
"""

import dataclasses
import json
from collections.abc import Iterable

from testkit.stand_ins.servers import JSONHandler, LoopbackServer, encode_event

MODEL, NATIVE_MODEL = "chat", "native"
ARGUMENTS = '{"city":"Paris"}'
USAGE = {"prompt_tokens": 11, "completion_tokens": 7, "total_tokens": 18, "prompt_tokens_details": {"cached_tokens": 4}}


@dataclasses.dataclass
class Reply:
    """What a model writes, both as a whole message and as the deltas of a stream."""

    message: dict
    deltas: list[dict]
    finish_reason: str
    usage: dict
    streams_usage: bool = True
    #: The stream ends after this many deltas, without a finish reason.
    cut_after: int | None = None


class ChatServer(LoopbackServer):
    """A subclass plays another model by overriding `chat`."""

    def __init__(self, model: str = MODEL):
        self.cards = [{"id": model, "object": "model", "max_model_len": 4096}]
        self.bodies: list[dict] = []
        self.routes = {"/v1/chat/completions": self.chat}
        if model == NATIVE_MODEL:
            self.routes["/v1/responses"] = self.respond
        super().__init__(Handler)

    def chat(self, handler: "Handler", raw: bytes) -> None:
        body = json.loads(raw)
        self.bodies.append(body)
        message, reason = reply(body)
        handler.complete(body, Reply(
            message, deltas(message), reason, USAGE, cut_after=3 if body.get("chat_cut") else None,
            streams_usage=bool((body.get("stream_options") or {}).get("include_usage"))))

    def respond(self, handler: "Handler", raw: bytes) -> None:
        """Says how many items it got. The response has only the fields that all servers send."""
        body = json.loads(raw)
        if "model" not in body:
            error = {"message": "no model", "type": "BadRequestError", "param": None, "code": 400}
            return handler.answer(400, {"error": error})
        self.bodies.append(body)
        items = body["input"] if isinstance(body["input"], list) else [body["input"]]
        part = {"type": "output_text", "text": f"{len(items)} items", "annotations": []}
        message = {"id": "msg_1", "type": "message", "role": "assistant", "status": "completed", "content": [part]}
        response = {"id": "resp_native", "object": "response", "created_at": 1, "model": body["model"],
                    "output": [message], "parallel_tool_calls": True, "tool_choice": "auto", "tools": [],
                    "status": "completed"}
        if not body.get("stream"):
            return handler.answer(200, response)
        begun = {**response, "output": [], "status": "in_progress"}
        events = [{"response": begun, "sequence_number": 0, "type": "response.created"},
                  {"response": response, "sequence_number": 1, "type": "response.completed"}]
        handler.stream_and_close(f"event: {event['type']}\n".encode() + encode_event(event) for event in events)


def text(content: object) -> str:
    if isinstance(content, str):
        return content
    return " ".join(part.get("text", part["type"]) for part in content or [])


def reply(body: dict) -> tuple[dict, str]:
    """The message, and why it ends."""
    last = body["messages"][-1]
    if body.get("tools") and last["role"] != "tool":
        function = {"name": body["tools"][0]["function"]["name"], "arguments": ARGUMENTS}
        call = {"id": "call_1", "type": "function", "function": function}
        return {"content": None, "tool_calls": [call]}, "tool_calls"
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
        found += [{"tool_calls": [{"index": 0, "function": {"arguments": part}}]}
                  for part in (arguments[:5], arguments[5:])]
    return found


class Handler(JSONHandler):
    owner: ChatServer

    def do_GET(self) -> None:
        if self.path == "/v1/models":
            self.answer(200, {"object": "list", "data": self.owner.cards})
        else:
            self.answer(200 if self.path == "/health" else 404, {})

    def do_POST(self) -> None:
        raw = self.read_body()
        if route := self.owner.routes.get(self.path):
            route(self, raw)
        else:
            self.answer(404, {"error": {"message": "no such path", "type": "not_found", "param": None, "code": None}})

    def complete(self, body: dict, reply: Reply) -> None:
        """Sends a chat completion, as a stream if the request asks for one."""
        base = {"id": "x", "object": "chat.completion.chunk", "created": 1, "model": body["model"]}
        if not body.get("stream"):
            message = {"role": "assistant", **reply.message}
            choice = {"index": 0, "message": message, "finish_reason": reply.finish_reason}
            return self.answer(200, {**base, "object": "chat.completion", "choices": [choice], "usage": reply.usage})
        events = [{**base, "choices": [{"index": 0, "delta": delta, "finish_reason": None}]} for delta in reply.deltas]
        events.append({**base, "choices": [{"index": 0, "delta": {}, "finish_reason": reply.finish_reason}]})
        if reply.streams_usage:
            events.append({**base, "choices": [], "usage": reply.usage})
        self.stream_and_close(map(encode_event, [*events, "[DONE]"][:reply.cut_after]))

    def stream_and_close(self, events: Iterable[bytes]) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.send_header("Connection", "close")
        self.end_headers()
        for event in events:
            self.wfile.write(event)
