"""Inference servers that go on with an assistant's text as vLLM does, and break off where a test says so.

All servers of one `Script` write the same text. The faults of the script come to its requests one after another, at whichever server,
or to the next request at each server:
`(kind, events)` breaks after so many events with text. Kinds: `lost` closes the connection, `clean` ends the answer as if it were
whole, `done` says `[DONE]` before the end, `error` tells of an error as vLLM does in a stream, `stall` says nothing more, `mute` does
not answer at all, `head` sends its head alone, `empty` no event, `slow` answers after seconds, `late` answers 500 after seconds,
`refuse` answers 400, `half` ends an answer in one piece in its middle as if it were whole, `finished` breaks behind the `finish_reason`, `reasoning` writes something else than text.
"""

import itertools
import json
import threading

from testkit.inference.server_stand_in import Handler, StandIn

MODELS = ("twin", "odd")
# Tokens that begin with space, that are nothing but space, that end with it, and that JSON has to escape.
TOKENS = ["The", " quick", "\n\n", "brown", " \"fox\" ", "é", "漢", "\\", "n", "\n", "\t", "jumps", " over", " 😀", ".", "\n"] + [
    f" word{number}" for number in range(24)]
TEXT = "".join(TOKENS)
PROMPT_TOKENS = 10


class Script:
    def __init__(self, servers: int = 2):
        self.faults: list[tuple[str, float]] = []
        self.own: dict[int, tuple[str, float]] = {}
        self.bodies: list[dict] = []
        self.lock = threading.Lock()
        self.number = itertools.count(1)
        self.ended = threading.Event()
        self.servers = [StandIn() for _ in range(servers)]
        self.ports = [server.port for server in self.servers]
        for server in self.servers:
            server.cards = [{"id": name, "object": "model", "created": 0, "max_model_len": 4096} for name in MODELS]
            # A node's probes for other routes must not use up a fault.
            server.routes = {"/v1/chat/completions"}
            server.pages = {"/version": {"version": "0.0.0-tests"}, "/metrics": None}
            server.script = self.respond

    def play(self, *faults: tuple[str, float]) -> None:
        """Forgets what was and breaks the next requests so."""
        self.set_out(list(faults), {})

    def play_each(self, *faults: tuple[str, float]) -> None:
        """Forgets what was and breaks the next request at the first server so, at the second so: they come in any order."""
        self.set_out([], dict(enumerate(faults)))

    def set_out(self, faults: list[tuple[str, float]], own: dict[int, tuple[str, float]]) -> None:
        with self.lock:
            self.faults, self.own = faults, own
            self.bodies.clear()

    def close(self) -> None:
        self.ended.set()
        for server in self.servers:
            server.close()

    def respond(self, handler: Handler, body: dict) -> None:
        with self.lock:
            self.bodies.append(body)
            own = self.own.pop(self.servers.index(handler.owner), None)
            fault, after = own or (self.faults.pop(0) if self.faults else ("", len(TOKENS)))
        self.infer(handler, body, fault, after)

    def infer(self, handler: Handler, body: dict, fault: str, after: int) -> None:
        if fault == "mute":
            self.ended.wait()
        if fault == "slow":
            self.ended.wait(after)
            fault, after = "", len(TOKENS)
        if fault == "late":
            self.ended.wait(after)
            return handler.answer(500, {"error": {"message": "died", "type": "InternalServerError", "param": None, "code": 500}})
        if fault == "refuse":
            return handler.answer(400, {"error": {"message": "not here", "type": "BadRequestError", "param": None, "code": 400}})
        begin = self.begin(body)
        asked = body.get("max_completion_tokens") or body.get("max_tokens") or len(TOKENS)
        tokens = TOKENS[begin:begin + asked]
        if not body.get("stream"):
            message = {"role": "assistant", "content": "".join(tokens)}
            whole = {"id": "x", "object": "chat.completion", "created": 1, "model": body["model"],
                     "choices": [{"index": 0, "message": message, "finish_reason": "stop"}]}
            if fault == "half":
                data = json.dumps(whole).encode()
                return handler.chunks("application/json", [data[:len(data) // 2]])
            return handler.answer(200, whole)
        handler.begin_chunks("text/event-stream; charset=utf-8")
        if fault == "head":
            self.ended.wait()
        if fault == "empty":
            return handler.end_chunks()
        number = next(self.number)
        base = {"id": f"chatcmpl-{number}", "object": "chat.completion.chunk", "created": number, "model": body["model"]}

        def choice(delta: dict, reason: str | None = None) -> str:
            return json.dumps({**base, "choices": [{"index": 0, "delta": delta, "logprobs": None, "finish_reason": reason}]},
                              ensure_ascii=number % 2 == 0)

        handler.write_event(choice({"role": "assistant", "content": ""}))
        for token in tokens[:after]:
            handler.write_event(choice({"content": token}))
        if fault and fault != "finished":
            return self.break_off(handler, fault, base)
        handler.write_event(choice({}, "length" if begin + asked < len(TOKENS) else "stop"))
        if fault == "finished":
            return self.break_off(handler, "lost", base)
        if (body.get("stream_options") or {}).get("include_usage"):
            prompt = PROMPT_TOKENS + begin
            handler.write_event(json.dumps({**base, "choices": [], "usage": {
                "prompt_tokens": prompt, "completion_tokens": len(tokens), "total_tokens": prompt + len(tokens)}}))
        handler.write_event("[DONE]")
        handler.end_chunks()

    def begin(self, body: dict) -> int:
        """The token that comes next. Space at the end of what was written is stripped, as many chat templates do."""
        if not body.get("continue_final_message"):
            assert "assistant" not in [message["role"] for message in body["messages"]]
            return 0
        assert body["add_generation_prompt"] is False, "vLLM refuses both"
        written = body["messages"][-1]["content"].rstrip()
        assert body["messages"][-1]["role"] == "assistant" and TEXT.startswith(written)
        ends = [len("".join(TOKENS[:count]).rstrip()) for count in range(len(TOKENS) + 1)]
        return ends.index(len(written))

    def break_off(self, handler: Handler, fault: str, base: dict) -> None:
        if fault == "stall":
            self.ended.wait()
        elif fault == "error":
            error = {"message": "EngineCore died", "type": "InternalServerError", "param": None, "code": 500}
            handler.write_event({"error": error})
            handler.write_event("[DONE]")
            handler.end_chunks()
        elif fault == "done":
            handler.write_event("[DONE]")
            handler.end_chunks()
        elif fault == "clean":
            handler.end_chunks()
        elif fault == "reasoning":
            delta = {"reasoning_content": "Let me see."}
            handler.write_event(json.dumps({**base, "choices": [{"index": 0, "delta": delta, "finish_reason": None}]}))
        handler.close_connection = True
