"""An inference server that streams tokens at a set pace to many clients. A request with tools gets a call of one.

    python3 token_server.py PORT TOKENS TOKENS_A_SECOND
"""

import asyncio
import json
import sys

MODEL = "stream"


def json_answer(value: object, status: bytes = b"200 OK") -> bytes:
    body = json.dumps(value).encode()
    return b"HTTP/1.1 %s\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body)


def chunk(event: str) -> bytes:
    text = f"data: {event}\n\n".encode()
    return b"%x\r\n%s\r\n" % (len(text), text)


def delta(number: int, tokens: int, calls_tool: bool) -> dict:
    if not calls_tool:
        return {"content": f" word{number}"}
    if number == 0:
        function = {"name": "tool0", "arguments": '{"path": "'}
        return {"tool_calls": [{"index": 0, "id": "call_bench", "type": "function", "function": function}]}
    piece = '"}' if number == tokens - 1 else f" word{number}"
    return {"tool_calls": [{"index": 0, "function": {"arguments": piece}}]}


def events(tokens: int, calls_tool: bool) -> list[bytes]:
    base = {"id": "chatcmpl-bench", "object": "chat.completion.chunk", "created": 1, "model": MODEL}
    deltas = [{**base, "choices": [{"index": 0, "delta": delta(number, tokens - 1, calls_tool), "finish_reason": None}]}
              for number in range(tokens - 1)]
    last = {**base, "choices": [{"index": 0, "delta": {}, "finish_reason": "tool_calls" if calls_tool else "stop"}]}
    usage = {**base, "choices": [],
             "usage": {"prompt_tokens": 150, "completion_tokens": tokens, "total_tokens": 150 + tokens}}
    end = chunk(json.dumps(last)) + chunk(json.dumps(usage)) + chunk("[DONE]") + b"0\r\n\r\n"
    return [*(chunk(json.dumps(event)) for event in deltas), end]


class Connection(asyncio.Protocol):
    """Takes one request at a time."""

    streaming: dict["Connection", int] = {}
    """The connections that stream, each with the index of its next event."""
    # Nodes ask what a server can do.
    unknown = json_answer({"error": {"message": "this server streams chat completions alone"}}, b"404 Not Found")
    models = json_answer({"object": "list", "data": [
        {"id": MODEL, "object": "model", "created": 1, "owned_by": "bench", "max_model_len": 1000000}]})

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        self.received = b""
        self.calls_tool = False

    def connection_lost(self, error: Exception | None) -> None:
        self.streaming.pop(self, None)

    def data_received(self, data: bytes) -> None:
        self.received += data
        head, found, body = self.received.partition(b"\r\n\r\n")
        lengths = [int(line[15:]) for line in head.lower().split(b"\r\n") if line.startswith(b"content-length:")]
        if not found or len(body) < sum(lengths):
            return
        self.received = b""
        is_stream = b'"stream": true' in body or b'"stream":true' in body
        if head.startswith(b"POST") and not (is_stream and b"/chat/completions " in head):
            self.transport.write(self.unknown)
        elif head.startswith(b"POST"):
            self.transport.write(
                b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n")
            self.calls_tool = b'"tools":' in body
            self.streaming[self] = 0
        else:
            self.transport.write(self.models)


async def serve(port: int, tokens: int, pace: float) -> None:
    loop = asyncio.get_running_loop()
    await loop.create_server(Connection, "127.0.0.1", port, backlog=1024)
    streams = {calls_tool: events(tokens, calls_tool) for calls_tool in (False, True)}
    due = loop.time()
    while True:
        # By the clock, so that a busy machine does not change the pace. What is late is not made up for in one burst.
        due = max(due + 1 / pace, loop.time() - 1 / pace)
        await asyncio.sleep(max(0, due - loop.time()))
        for connection, number in list(Connection.streaming.items()):
            connection.transport.write(streams[connection.calls_tool][number])
            if number + 1 < tokens:
                Connection.streaming[connection] = number + 1
            else:
                del Connection.streaming[connection]


if __name__ == "__main__":
    asyncio.run(serve(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3])))
