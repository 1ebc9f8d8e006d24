"""Stand-ins for vLLM that record what they run, and that can hang, fail and die."""

from __future__ import annotations

import asyncio
import json
import re
from typing import Any, cast

from .history import FATAL_CAUSE, Execution, Fault, Kind, Nature, Outcome, Place, Recorder
from .labels import marks_in
from .topology import PROMPT_MARK, PROMPT_TOKENS, answer_word

TOKEN_SECONDS = 0.25
#: How long a server is away after a fatal prompt.
RESTART_SECONDS = 4
PROMPT = re.compile(rf"{PROMPT_MARK} (\S+) (\w+)")
CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)


def prompt_text(prompt: str, nature: Nature) -> str:
    return f"{PROMPT_MARK} {prompt} {nature.value}"


class Server:
    def __init__(self, recorder: Recorder, site: str, model: str, name: str, address: int | str) -> None:
        """`address` is a port of loopback, or the path of a socket."""
        self.recorder, self.site, self.model, self.name, self.address = recorder, site, model, name, address
        self.token_seconds = TOKEN_SECONDS
        self.is_failing = False
        #: Cleared while the whole server hangs, and while only its engine does.
        self.responds, self.generates = asyncio.Event(), asyncio.Event()
        self.responds.set()
        self.generates.set()
        self.connections: set[Connection] = set()
        self.listener: asyncio.AbstractServer | None = None
        self.restart: asyncio.Task[None] | None = None

    async def listen(self) -> None:
        loop = asyncio.get_running_loop()
        if isinstance(self.address, str):
            self.listener = await loop.create_unix_server(lambda: Connection(self), self.address)
        else:
            self.listener = await loop.create_server(lambda: Connection(self), "127.0.0.1", self.address)

    def close(self, cause: str) -> None:
        if self.restart:
            self.restart.cancel()
        if self.listener:
            self.listener.close()
            self.listener = None
        for connection in list(self.connections):
            connection.end_execution(Outcome.SERVER_DIED, cause)
            connection.transport.close()

    def die(self, cause: str, seconds: float) -> None:
        """Closes all connections, and listens again after `seconds`."""
        self.close(cause)
        now = self.recorder.now()
        self.recorder.history.faults.append(
            Fault(Kind.SERVER_DIES, now, now + seconds, self.site, model=self.model, server=self.name, detail=cause))
        self.restart = asyncio.create_task(self.listen_after(seconds))

    async def listen_after(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        await self.listen()


class Connection(asyncio.Protocol):
    def __init__(self, server: Server) -> None:
        self.server = server
        self.received = b""
        self.handler: asyncio.Task[None] | None = None
        self.execution: Execution | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.server.connections.add(self)
        # It was accepted just before the server died.
        if self.server.restart and not self.server.listener:
            self.transport.close()

    def connection_lost(self, _: Exception | None) -> None:
        self.server.connections.discard(self)
        self.end_execution(Outcome.ABANDONED)
        if self.handler:
            self.handler.cancel()

    def data_received(self, data: bytes) -> None:
        self.received += data
        head, separator, rest = self.received.partition(b"\r\n\r\n")
        length = int(found[1]) if (found := CONTENT_LENGTH.search(head)) else 0
        if separator and len(rest) >= length:
            self.received = rest[length:]
            self.handler = asyncio.create_task(self.handle(head, rest[:length]))

    def end_execution(self, outcome: Outcome, cause: str = "") -> None:
        if self.execution:
            self.execution.ended = self.server.recorder.now()
            self.execution.outcome = outcome
            self.execution.cause = cause
            self.execution = None

    async def handle(self, head: bytes, body: bytes) -> None:
        path = head.split()[1].decode()
        found = PROMPT.search(body.decode()) if path == "/v1/chat/completions" else None
        marks = marks_in(head + body)
        self.server.recorder.record_sightings(marks, Place.SERVER, self.server.site, self.server.name)
        if found:
            # An answer is as confidential as all that it was made from.
            prompt = "+".join([found[1], *(mark for mark in marks if mark not in found[1])])
            await self.run(prompt, Nature(found[2]), json.loads(body))
        else:
            await self.server.responds.wait()
            self.describe(path)
        if b"\r\nconnection: close" in head.lower():
            self.transport.close()

    def describe(self, path: str) -> None:
        if path == "/v1/models":
            self.reply(200, {"data": [{"id": self.server.model, "owned_by": "vllm"}]})
        elif path == "/health":
            self.reply(200, {})
        else:
            self.reply(404, {"detail": "Not Found"})

    async def run(self, prompt: str, nature: Nature, request: dict[str, Any]) -> None:
        server = self.server
        self.execution = Execution(prompt, server.site, server.model, server.name, server.recorder.now())
        server.recorder.history.executions.append(self.execution)
        await self.compute(0)
        if server.is_failing:
            self.fail(500, "InternalServerError", "Internal error.", Outcome.FAILED)
        elif nature == Nature.INVALID:
            self.fail(400, "BadRequestError", "The conversation's roles must alternate.", Outcome.REJECTED)
        elif nature == Nature.FATAL:
            await self.compute(1)
            self.fail(500, "InternalServerError", "EngineCore encountered an issue.", Outcome.KILLED_SERVER)
            server.die(FATAL_CAUSE + prompt, RESTART_SECONDS)
        else:
            await self.answer(prompt, request)

    async def compute(self, tokens: int) -> None:
        await asyncio.sleep(tokens * self.server.token_seconds)
        await self.server.responds.wait()
        await self.server.generates.wait()
        if self.transport.is_closing():
            raise asyncio.CancelledError

    async def answer(self, prompt: str, request: dict[str, Any]) -> None:
        last = request["messages"][-1]
        # A continued stream ends with the text that its client has so far.
        first = len(last["content"].split()) if last["role"] == "assistant" else 0
        words = [" " + answer_word(prompt, first + index) for index in range(request["max_tokens"])]
        envelope = {"id": f"chatcmpl-{prompt}", "created": 1, "model": self.server.model}
        if request.get("stream"):
            await self.stream(words, {**envelope, "object": "chat.completion.chunk"}, request.get("stream_options", {}))
        else:
            await self.compute(len(words))
            message = {"role": "assistant", "content": "".join(words)}
            self.reply(200, {**envelope, "object": "chat.completion", "usage": usage(len(words)),
                             "choices": [{"index": 0, "message": message, "finish_reason": "length"}]})
        self.end_execution(Outcome.ANSWERED)

    async def stream(self, words: list[str], envelope: dict[str, Any], options: dict[str, bool]) -> None:
        self.transport.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"
                             b"Transfer-Encoding: chunked\r\n\r\n")
        for count, word in enumerate(words, 1):
            await self.compute(1)
            delta = {"role": "assistant", "content": word} if count == 1 else {"content": word}
            choice = {"index": 0, "delta": delta, "finish_reason": "length" if count == len(words) else None}
            counts = {"usage": usage(count)} if options.get("continuous_usage_stats") else {}
            self.send_event(json.dumps({**envelope, "choices": [choice], **counts}))
            if self.execution and count == 1:
                self.execution.first_output = self.server.recorder.now()
        if options.get("include_usage"):
            self.send_event(json.dumps({**envelope, "choices": [], "usage": usage(len(words))}))
        self.send_event("[DONE]")
        self.send(b"0\r\n\r\n")

    def fail(self, status: int, kind: str, message: str, outcome: Outcome) -> None:
        self.reply(status, {"error": {"message": message, "type": kind, "param": None, "code": status}})
        self.end_execution(outcome)

    def reply(self, status: int, body: object) -> None:
        data = json.dumps(body).encode()
        self.send(b"HTTP/1.1 %d -\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (
            status, len(data), data))

    def send_event(self, text: str) -> None:
        data = f"data: {text}\n\n".encode()
        self.send(b"%x\r\n%s\r\n" % (len(data), data))

    def send(self, data: bytes) -> None:
        if not self.transport.is_closing():
            self.transport.write(data)


def usage(tokens: int) -> dict[str, int]:
    return {"prompt_tokens": PROMPT_TOKENS, "completion_tokens": tokens, "total_tokens": PROMPT_TOKENS + tokens}
