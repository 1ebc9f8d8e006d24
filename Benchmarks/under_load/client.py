"""Sends requests, each on a connection of its own, and times their answers."""

from __future__ import annotations

import asyncio
import dataclasses
import hashlib
import json
import re
import time

from testkit.inference.caching_server import CHAT, MODEL

BATCH_POLL_SECONDS = 0.5
#: User 0 has the batches and bursts, and the next forty chat. Only a team needs more.
CHAT_USERS = 40
USER_TOKENS = [hashlib.sha256(f"user{number}".encode()).hexdigest() for number in range(200)]


@dataclasses.dataclass
class Answer:
    """Times are those of the monotonic clock."""

    asked_at: float
    tokens: int
    first_token_at: float | None = None
    ended_at: float | None = None
    failure: str | None = None


def chat_body(texts: list[str], tokens: int, is_stream: bool) -> dict[str, object]:
    """The texts are the instructions, and then the user's and the assistant's in turn."""
    roles = ["system"] + ["user", "assistant"] * len(texts)
    messages = [{"role": role, "content": text} for role, text in zip(roles, texts)]
    return {"model": MODEL, "stream": is_stream, "max_tokens": tokens, "messages": messages}


async def call(port: int, path: str, data: bytes, user: int = 0, media_type: str = "application/json",
               answer: Answer | None = None, method: str = "POST") -> tuple[int, bytes]:
    """Returns the status and the body."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(f"{method} {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n"
                     f"Authorization: Bearer {USER_TOKENS[user]}\r\n"
                     f"Content-Type: {media_type}\r\nContent-Length: {len(data)}\r\n\r\n".encode() + data)
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        status = int(head.split()[1])
        if length := re.search(rb"content-length: *(\d+)", head):
            return status, await reader.readexactly(int(length[1]))
        body = b""
        while size := int(await reader.readline(), 16):
            body += (await reader.readexactly(size + 2))[:-2]
            if answer and answer.first_token_at is None and b'"content"' in body:
                answer.first_token_at = time.monotonic()
        return status, body
    finally:
        writer.transport.abort()


async def ask(port: int, user: int, body: dict[str, object], answer: Answer) -> None:
    try:
        status, text = await call(port, CHAT, json.dumps(body).encode(), user, answer=answer)
    except (OSError, EOFError, ValueError) as error:
        answer.failure = type(error).__name__
        return
    if status != 200:
        answer.failure = f"status {status}"
    elif b'"error"' in text or body["stream"] and b"[DONE]" not in text:
        answer.failure = "broken stream"
    else:
        answer.ended_at = time.monotonic()
        answer.first_token_at = answer.first_token_at or answer.ended_at


async def upload_rows(port: int, rows: list[dict[str, object]]) -> bytes:
    """Returns the request that starts them as a batch."""
    lines = "".join(json.dumps({"custom_id": str(number), "method": "POST", "url": CHAT, "body": row}) + "\n"
                    for number, row in enumerate(rows))
    form = ('--B\r\nContent-Disposition: form-data; name="purpose"\r\n\r\nbatch\r\n'
            f'--B\r\nContent-Disposition: form-data; name="file"; filename="rows.jsonl"\r\n\r\n{lines}\r\n--B--\r\n')
    _, file = await call(port, "/v1/files", form.encode(), media_type="multipart/form-data; boundary=B")
    return json.dumps({"input_file_id": json.loads(file)["id"], "endpoint": CHAT, "completion_window": "24h"}).encode()


async def run_batch(port: int, rows: list[dict[str, object]]) -> int:
    """Returns how many of the rows were answered."""
    _, text = await call(port, "/v1/batches", await upload_rows(port, rows))
    path = f"/v1/batches/{json.loads(text)['id']}"
    while json.loads(text)["status"] in ("validating", "in_progress", "finalizing"):
        await asyncio.sleep(BATCH_POLL_SECONDS)
        _, text = await call(port, path, b"", method="GET")
    return int(json.loads(text)["request_counts"]["completed"])
