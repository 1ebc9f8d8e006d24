"""What the tests of tables share: a stand-in that repeats its prompt, and the way from a file to its result."""

import contextlib
import csv
import io
import json
import pathlib
import subprocess
from collections.abc import Iterator

import httpx

from testkit.inference.server_stand_in import Handler, chunk, completion
from testkit.processes import wait_for
from testkit.rigs.lone_node import SECONDS, LoneNode, lone_node

csv.field_size_limit(1 << 24)


def answering(text: str | None, finish: str = "stop", **more: object) -> dict:
    return completion(
        choices=[{"index": 0, "message": {"role": "assistant", "content": text, **more}, "finish_reason": finish}]
    )


def repeat(handler: Handler, body: dict) -> None:
    """Answers with the first paragraph of the prompt. Some prompts have other effects."""
    text = body["messages"][-1]["content"].partition("\n\nAnswer with a JSON")[0]
    finish = "length" if text.startswith("cut") and body.get("max_tokens", 0) < 100 else "stop"
    if text.startswith("refuse"):
        handler.refuse(400, "This model's maximum context length is 2048 tokens.")
    elif body.get("stream"):
        handler.events([chunk(text), chunk("", finish), "[DONE]"])
    else:
        handler.answer(200, answering(text, finish, reasoning_content="Let me think."))


@contextlib.contextmanager
def repeating_node(folder: pathlib.Path, **settings: object) -> Iterator[LoneNode]:
    with lone_node(folder, **settings) as node:
        wait_for("the model runs", lambda: node.ask().is_success, SECONDS)
        node.server.script = repeat
        yield node


def rows_of(content: bytes, separator: str = ",") -> list[list[str]]:
    assert content.startswith(b"\xef\xbb\xbf") and content.endswith(b"\r\n")
    return list(csv.reader(io.StringIO(content.decode("utf-8-sig"), newline=""), delimiter=separator, strict=True))


def csv_of(rows: list[list[str]], **dialect: object) -> str:
    text = io.StringIO()
    csv.writer(text, **dialect).writerows(rows)
    return text.getvalue()


def upload(client: httpx.Client, content: str | bytes, name: str = "t.csv") -> str:
    return client.post("/v1/files", files={"file": (name, content)}, data={"purpose": "user_data"}).json()["id"]


def create(
    client: httpx.Client, content: str | bytes, name: str = "t.csv", headers: dict | None = None, **table: object
) -> httpx.Response:
    return client.post(
        "/v1/batches",
        headers=headers,
        content=json.dumps(
            {
                "input_file_id": upload(client, content, name),
                "endpoint": "/v1/chat/completions",
                "completion_window": "24h",
                "table": {"model": "m", **table},
            }
        ),
    )


def await_end(client: httpx.Client, created: httpx.Response) -> dict:
    assert created.status_code == 200, created.text

    def ended() -> dict | None:
        batch = client.get(f"/v1/batches/{created.json()['id']}").json()
        return batch if batch["status"] in ("completed", "failed", "expired", "cancelled") else None

    return wait_for("the batch ends", ended, SECONDS)


def result_of(client: httpx.Client, created: httpx.Response) -> bytes:
    return client.get(f"/v1/batches/{await_end(client, created)['id']}/table").raise_for_status().content


def convert(path: pathlib.Path, to: str, *options: str) -> pathlib.Path:
    """Has LibreOffice open a file, and save it in another format."""
    folder = path.parent / "converted"
    subprocess.run(
        [
            "soffice",
            f"-env:UserInstallation={(path.parent / 'office').as_uri()}",
            "--headless",
            *options,
            "--convert-to",
            to,
            "--outdir",
            folder,
            path,
        ],
        check=True,
        capture_output=True,
        timeout=3 * SECONDS,
    )
    return folder / f"{path.stem}.{to.partition(':')[0]}"
