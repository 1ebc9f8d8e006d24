"""As much of vLLM's HTTP API as routers need, before the stand-in of `stepping_engine.py`."""

from __future__ import annotations

import asyncio
import json
import re

from testkit.inference.caching_server import CHAT, DEFAULT_OUTPUT_TOKENS, MODEL, PAGES, WORD, prompt_text
from testkit.inference.stepping_engine import BLOCK_TOKENS, Engine, Hardware, Sequence
from testkit.stand_ins.servers import encode_event, is_probe

LISTEN_BACKLOG = 4096
END_OF_HEAD = b"\r\n\r\n"


class SteppingServer:
    """Serves on the running event loop."""

    def __init__(self, hardware: Hardware = Hardware()):
        self.engine = Engine(hardware)
        self.memory_blocks = hardware.memory_tokens // BLOCK_TOKENS
        #: The answers that were not streamed.
        self.whole_answers = 0
        self.port = 0

    async def start(self) -> asyncio.Server:
        listener = await asyncio.get_running_loop().create_server(
            lambda: Connection(self), "127.0.0.1", backlog=LISTEN_BACKLOG)
        self.port = listener.sockets[0].getsockname()[1]
        return listener

    def metrics(self) -> str:
        engine = self.engine
        values = {"num_requests_running": len(engine.running), "num_requests_waiting": engine.reported_waiting,
                  "kv_cache_usage_perc": engine.memory.used_share, "generation_tokens_total": engine.written_tokens}
        lines = [f'vllm:{name}{{engine="0",model_name="{MODEL}"}} {value}\n' for name, value in values.items()]
        memory = f'block_size="{BLOCK_TOKENS}",engine="0",num_gpu_blocks="{self.memory_blocks}"'
        return "".join(lines) + f"vllm:cache_config_info{{{memory}}} 1.0\n"


def completion(sequence: Sequence, is_event: bool) -> dict:
    choice = {"index": 0, "finish_reason": "stop" if sequence.is_over else None,
              "delta" if is_event else "message": {"role": "assistant", "content": WORD}}
    kind = "chat.completion.chunk" if is_event else "chat.completion"
    return {"id": "stand-in", "object": kind, "created": 1, "model": MODEL, "choices": [choice]}


def usage(sequence: Sequence) -> dict:
    return {"prompt_tokens": sequence.prompt_tokens, "completion_tokens": sequence.written,
            "total_tokens": sequence.length}


class Connection(asyncio.Protocol):
    """A client that leaves aborts its request."""

    def __init__(self, server: SteppingServer):
        self.server = server
        self.input = bytearray()
        self.sequence: Sequence | None = None
        self.reports_usage = False

    def connection_made(self, transport: asyncio.Transport) -> None:
        self.transport = transport

    def connection_lost(self, _: Exception | None) -> None:
        if self.sequence:
            self.server.engine.abort(self.sequence)

    def data_received(self, data: bytes) -> None:
        self.input += data
        head, separator, rest = self.input.partition(END_OF_HEAD)
        announced = re.search(rb"content-length: *(\d+)", head.lower())
        length = int(announced[1]) if announced else 0
        if separator and len(rest) >= length:
            self.input = rest[length:]
            self.route(head.split()[1].decode(), bytes(rest[:length]))

    def route(self, path: str, data: bytes) -> None:
        if path == "/metrics":
            self.respond(200, self.server.metrics(), "text/plain")
        elif path in PAGES:
            self.respond(200, json.dumps(PAGES[path]))
        elif path != CHAT or is_probe(data):
            self.respond(404, json.dumps({"detail": "Not Found"}))
        elif (body := json.loads(data))["model"] != MODEL:
            self.respond(404, json.dumps({"error": {"message": f"The model `{body['model']}` does not exist."}}))
        else:
            self.generate(body)

    def respond(self, status: int, text: str, media_type: str = "application/json") -> None:
        head = f"HTTP/1.1 {status} \r\nContent-Type: {media_type}\r\nContent-Length: {len(text)}\r\n\r\n"
        self.transport.write((head + text).encode())

    def generate(self, body: dict) -> None:
        on_token = self.send_whole
        if body.get("stream"):
            on_token = self.send_event
            self.reports_usage = bool((body.get("stream_options") or {}).get("include_usage"))
            self.transport.write(
                b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n")
        tokens = body.get("max_tokens") or DEFAULT_OUTPUT_TOKENS
        self.sequence = Sequence(prompt_text(body), body.get("cache_salt"), tokens, on_token)
        self.server.engine.add(self.sequence)

    def send_whole(self, sequence: Sequence) -> None:
        if sequence.is_over:
            self.server.whole_answers += 1
            self.respond(200, json.dumps({**completion(sequence, is_event=False), "usage": usage(sequence)}))

    def send_event(self, sequence: Sequence) -> None:
        """To save CPU time, only the first token and the last have an event."""
        if sequence.written > 1 and not sequence.is_over:
            return
        event = completion(sequence, is_event=True)
        data = encode_event(event)
        if sequence.is_over:
            if self.reports_usage:
                data += encode_event({**event, "choices": [], "usage": usage(sequence)})
            data += encode_event("[DONE]")
        self.transport.write(b"%x\r\n%s\r\n%s" % (len(data), data, b"0\r\n\r\n" if sequence.is_over else b""))
