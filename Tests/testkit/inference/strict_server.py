"""A `ChatServer` that is as strict as vLLM and the chat templates of Qwen.

It calls the first tool that it is given, and otherwise says the last message's text. Words in capitals in the prompt
make it do something else: `INTERLEAVE` writes the arguments of two calls in turn, `EMPTY` says nothing, `ABORT` gives
up, `CUT` ends without a word.

Model `strict` refuses what strict templates do, `blind` also images (as llama.cpp, with 500), `plain` also efforts
above high, and `short` also answers longer than what its context has left. `lax` takes anything.
"""

import json
from collections.abc import Callable

from testkit.inference.chat_server import ChatServer, Handler, Reply
from testkit.stand_ins.servers import encode_event

MODELS = ("strict", "blind", "plain", "short", "lax")
SHORT_TOKENS = 16384


class StrictServer(ChatServer):
    def __init__(self, writes: Callable[[dict], list[dict]] | None = None):
        """`writes` replaces `deltas`."""
        super().__init__()
        self.writes = writes or deltas
        self.cards = [{"id": name, "object": "model"} for name in MODELS]
        self.routes["/v1/audio/transcriptions"] = self.transcribe

    def transcribe(self, handler: Handler, raw: bytes) -> None:
        handler.stream_and_close([encode_event({"type": "transcript.text.delta", "delta": "Hello."}),
                                  encode_event({"type": "transcript.text.done", "text": "Hello."})])

    def chat(self, handler: Handler, raw: bytes) -> None:
        body = json.loads(raw)
        self.bodies.append(body)
        if body["model"] == "blind" and b'"image_url"' in raw:
            message = "image input is not supported - hint: you may need to provide the mmproj"
            return handler.answer(500, {"error": {"code": 500, "type": "server_error", "message": message}})
        why = None if body["model"] == "lax" else refusal(body)
        if why:  # As SGLang words it.
            error = {"object": "error", "message": why, "type": "BadRequest", "param": None, "code": 400}
            return handler.answer(400, error)
        handler.complete(body, self.reply(body))

    def reply(self, body: dict) -> Reply:
        parts, prompt = self.writes(body), text(body["messages"][-1]["content"])
        reason = "abort" if "ABORT" in prompt else "tool_calls" if "tool_calls" in parts[0] else "stop"
        usage = {"prompt_tokens": len(json.dumps(body)) // 4, "completion_tokens": len(parts), "total_tokens": 99}
        message = {"content": "".join(part.get("content") or "" for part in parts)}
        if calls := [call for part in parts for call in part.get("tool_calls", [])]:
            message["tool_calls"] = calls
        streamed = [{"role": "assistant", "content": ""}, *parts]
        return Reply(message, streamed, reason, usage, cut_after=len(streamed) if "CUT" in prompt else None)


def text(content: object) -> str:
    return content if isinstance(content, str) else " ".join(part.get("text", "") for part in content or [])


def refusal(body: dict) -> str | None:
    """Why the request is not taken."""
    before = None
    for place, message in enumerate(body["messages"]):
        role = message["role"]
        if role not in ("system", "user", "assistant", "tool"):
            return f"Unexpected message role: {role}"
        if role == "system" and place:
            return "System message must be at the beginning."
        if role == before and role != "tool":
            return "Conversation roles must alternate."
        before = role
        for call in message.get("tool_calls") or []:
            try:
                if not isinstance(json.loads(call["function"]["arguments"]), dict):
                    return "arguments are not an object"
            except ValueError as problem:
                return str(problem)
    if any(tool.get("type") != "function" for tool in body.get("tools") or []):
        return "tools[0].type: Input should be 'function'"
    if body["model"] == "plain" and body.get("reasoning_effort") in ("xhigh", "max"):
        return "reasoning_effort: Input should be 'low', 'medium' or 'high'"
    asked, prompt = body.get("max_tokens") or 0, len(json.dumps(body["messages"])) // 4
    if body["model"] == "short" and prompt + asked > SHORT_TOKENS:
        return f"'max_tokens' is too large: {asked}. This model's maximum context length is {SHORT_TOKENS} tokens"
    return None


def deltas(body: dict) -> list[dict]:
    """What the model writes, in pieces."""
    said = text(body["messages"][-1]["content"])
    if "EMPTY" in said:
        return [{"content": ""}]
    if "INTERLEAVE" in said:
        function = {"name": "look", "arguments": ""}
        calls = [{"index": index, "id": f"call_{index}", "type": "function", "function": function} for index in (0, 1)]
        parts = [{"index": index, "function": {"arguments": part.replace("N", str(index))}}
                 for part in ('{"at"', ":N}") for index in (0, 1)]
        return [{"tool_calls": [call]} for call in calls + parts]
    tools = body.get("tools")
    if tools and body["messages"][-1]["role"] != "tool":
        function = tools[0]["function"]
        fields = (function.get("parameters") or {}).get("properties") or {}
        # Like many servers it writes nothing for a tool without parameters.
        arguments = json.dumps({name: "x" for name in fields}) if fields else ""
        return [{"tool_calls": [{"index": 0, "id": "call_0", "type": "function",
                                 "function": {"name": function["name"], "arguments": arguments}}]}]
    return [{"content": word} for word in said.replace(" ", " \0").split("\0")]
